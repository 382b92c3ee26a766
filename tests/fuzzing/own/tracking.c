/* A correct client that tracks both quorum services, and dispatches their events.
 *
 * Like most programs, it reads as many nodes as a callback announces, and passes a pointer as the context.
 */
#include <stdio.h>

#include <corosync/corotypes.h>
#include <corosync/quorum.h>
#include <corosync/votequorum.h>

static uint32_t highest(uint32_t count, const uint32_t *nodeids)
{
    uint32_t result = 0;

    for (uint32_t i = 0; i < count; i++)
        if (nodeids[i] > result)
            result = nodeids[i];
    return result;
}

static void on_votes(votequorum_handle_t handle, uint64_t context, uint32_t quorate, uint32_t count,
                     votequorum_node_t nodes[])
{
    unsigned *members = (unsigned *)(uintptr_t)context;

    *members = 0;
    for (uint32_t i = 0; i < count; i++)
        if (nodes[i].state == VOTEQUORUM_NODESTATE_MEMBER)
            *members += 1;
}

static void on_expected(votequorum_handle_t handle, uint64_t context, uint32_t expected_votes)
{
    unsigned *members = (unsigned *)(uintptr_t)context;

    printf("%u members, %u expected votes\n", *members, expected_votes);
}

static void on_ring(votequorum_handle_t handle, uint64_t context, votequorum_ring_id_t ring_id,
                    uint32_t count, uint32_t nodeids[])
{
    printf("ring up to node %u\n", highest(count, nodeids));
}

static void on_view(quorum_handle_t handle, uint32_t quorate, uint64_t ring_seq, uint32_t count,
                    uint32_t *nodeids)
{
    printf("view up to node %u\n", highest(count, nodeids));
}

int main(void)
{
    votequorum_callbacks_t votequorum_callbacks = {
        .votequorum_quorum_notify_fn = on_votes,
        .votequorum_expectedvotes_notify_fn = on_expected,
        .votequorum_nodelist_notify_fn = on_ring,
    };
    quorum_callbacks_t quorum_callbacks = {.quorum_notify_fn = on_view};
    votequorum_handle_t votequorum;
    quorum_handle_t quorum;
    uint32_t type;
    unsigned members = 0;

    if (votequorum_initialize(&votequorum, &votequorum_callbacks) != CS_OK ||
        votequorum_trackstart(votequorum, (uintptr_t)&members, CS_TRACK_CURRENT) != CS_OK ||
        votequorum_dispatch(votequorum, CS_DISPATCH_ALL) != CS_OK)
        return 1;
    if (quorum_initialize(&quorum, &quorum_callbacks, &type) != CS_OK ||
        quorum_trackstart(quorum, CS_TRACK_CURRENT) != CS_OK ||
        quorum_dispatch(quorum, CS_DISPATCH_ALL) != CS_OK)
        return 1;
    printf("%u members\n", members);
    return 0;
}
