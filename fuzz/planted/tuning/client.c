/* A one-shot cluster status tool with planted bugs.
 *
 * This file also has the bugs of ../held-out/bugs.toml. Don't tune a strategy on those.
 *
 * Usage: client BUG|none
 *
 * Prints "quorate" and exits with 0 if the node is quorate. Otherwise, prints "not quorate" or an error
 * and exits with 1. Details go to stderr.
 */
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <corosync/cmap.h>
#include <corosync/quorum.h>
#include <corosync/votequorum.h>

#define MAX_NODES 32
#define MAX_KEYS 16
#define MAX_ATTEMPTS 3
#define MAX_EVENTS 32

static const char *selected_bug;
static quorum_handle_t quorum;
static votequorum_handle_t votequorum;

static struct votequorum_info local;
static bool quorum_lost;
static bool expected_changed;
static uint32_t expected_votes;
static uint32_t view[MAX_NODES + 1]; /* terminated by 0 */
static uint32_t *ring;
static const uint32_t *own_ring_entry;

static bool bug(const char *name)
{
    return strcmp(selected_bug, name) == 0;
}

static void check(cs_error_t error, const char *action)
{
    if (error != CS_OK) {
        printf("cannot %s: error %d\n", action, error);
        exit(1);
    }
}

static cs_error_t get_info(uint32_t nodeid, struct votequorum_info *info)
{
    /* Leave spare space, in case the library copies a device name that has no NUL. */
    union {
        struct votequorum_info info;
        char space[4096];
    } buffer = {0};
    cs_error_t error = votequorum_getinfo(votequorum, nodeid, &buffer.info);

    *info = buffer.info;
    info->qdevice_name[sizeof info->qdevice_name - 1] = '\0';
    return error;
}

static bool is_quorate(void)
{
    int quorate = -1;
    cs_error_t error = CS_ERR_TRY_AGAIN;

    for (int attempt = 0; attempt < MAX_ATTEMPTS && error == CS_ERR_TRY_AGAIN; attempt++) {
        usleep(1000 * attempt);
        error = quorum_getquorate(quorum, &quorate);
    }
    if (bug("busy-is-quorate") && error == CS_ERR_TRY_AGAIN)
        return quorate != 0;
    check(error, "get the quorum state");
    return quorate == 1;
}

static void on_view(quorum_handle_t handle, uint32_t quorate, uint64_t seq, uint32_t count, uint32_t *nodes)
{
    uint32_t limit = bug("view-off-by-one") ? sizeof view / sizeof view[0] : MAX_NODES;

    if (quorate != 1)
        quorum_lost = true;
    if (count > limit)
        return;
    memcpy(view, nodes, count * sizeof view[0]);
    view[count] = 0;
}

static void on_states(votequorum_handle_t handle, uint64_t context, uint32_t quorate, uint32_t count,
                      votequorum_node_t nodes[])
{
    static const char *const names[] = {"unknown", "member", "dead", "leaving"};

    if (quorate != 1)
        quorum_lost = true;
    for (uint32_t i = 0; i < count && i < MAX_NODES; i++) {
        int64_t state = bug("signed-state") ? (int64_t)(int32_t)nodes[i].state : nodes[i].state;

        if (state > VOTEQUORUM_NODESTATE_LEAVING)
            state = 0;
        fprintf(stderr, "node %u: %s\n", nodes[i].nodeid, names[state]);
    }
}

static void on_ring(votequorum_handle_t handle, uint64_t context, votequorum_ring_id_t id, uint32_t count,
                    uint32_t nodes[])
{
    if (count > MAX_NODES)
        return;
    free(ring);
    if (!bug("stale-ring-entry"))
        own_ring_entry = NULL;
    ring = calloc(count + 1, sizeof *ring);
    if (ring == NULL)
        check(CS_ERR_NO_MEMORY, "store the ring");
    for (uint32_t i = 0; i < count; i++) {
        ring[i] = nodes[i];
        if (nodes[i] == local.node_id)
            own_ring_entry = &ring[i];
    }
}

static void on_expected(votequorum_handle_t handle, uint64_t context, uint32_t votes)
{
    expected_changed = votes != local.node_expected_votes;
    expected_votes = votes;
}

/* Handle the events that are pending or arrive within a short time. */
static void dispatch_round(void)
{
    struct pollfd fds[] = {{.events = POLLIN}, {.events = POLLIN}};

    check(quorum_fd_get(quorum, &fds[0].fd), "poll quorum");
    check(votequorum_fd_get(votequorum, &fds[1].fd), "poll votequorum");
    for (int i = 0; i < MAX_EVENTS && poll(fds, 2, 20) > 0; i++) {
        if (fds[0].revents)
            check(quorum_dispatch(quorum, CS_DISPATCH_ONE_NONBLOCKING), "read a quorum event");
        if (fds[1].revents)
            check(votequorum_dispatch(votequorum, CS_DISPATCH_ONE_NONBLOCKING), "read a votequorum event");
    }
}

static void show_votes(void)
{
    int64_t sum = 0;

    for (const uint32_t *node = view; *node != 0; node++) {
        struct votequorum_info info;

        if (get_info(*node, &info) != CS_OK)
            break;
        if (bug("vote-sum-overflow"))
            sum = (int)sum + (int)info.node_votes;
        else
            sum += info.node_votes;
    }
    fprintf(stderr, "votes of the members: %lld of %u\n", (long long)sum, expected_votes);
    if (own_ring_entry != NULL)
        fprintf(stderr, "node %u is in the ring\n", *own_ring_entry);
    if (!(local.flags & VOTEQUORUM_INFO_QDEVICE_REGISTERED) || local.qdevice_votes == 0)
        return;
    if (local.total_votes > 0 || bug("device-share"))
        fprintf(stderr, "device %s: %llu%%\n", local.qdevice_name, 100ULL * local.qdevice_votes / local.total_votes);
}

static void show_cluster_name(cmap_handle_t cmap)
{
    char value[256];
    size_t length = sizeof value;
    cmap_value_types_t type;

    if (cmap_get(cmap, "totem.cluster_name", value, &length, &type) != CS_OK)
        return;
    if (type != CMAP_VALUETYPE_STRING || length == 0 || length > sizeof value)
        return;
    char *name = malloc(length);
    if (name == NULL)
        return;
    memcpy(name, value, length);
    if (!bug("name-without-nul"))
        name[length - 1] = '\0';
    fprintf(stderr, "cluster: %s\n", name);
    free(name);
}

static void show_quorum_options(cmap_handle_t cmap)
{
    cmap_iter_handle_t iterator;
    int shown = 0;

    if (cmap_iter_init(cmap, "quorum.", &iterator) != CS_OK)
        return;
    while (shown < MAX_KEYS) {
        char key[CMAP_KEYNAME_MAXLEN + 1] = "";
        char line[128];
        size_t length;
        cmap_value_types_t type;
        cs_error_t error = cmap_iter_next(cmap, iterator, key, &length, &type);

        if (bug("endless-iteration") && error != CS_OK && error != CS_ERR_NO_SECTIONS)
            continue;
        if (error != CS_OK)
            break;
        size_t used = snprintf(line, sizeof line, "option %.255s", key);
        if (used >= sizeof line && !bug("snprintf-result"))
            used = sizeof line - 1;
        if (type == CMAP_VALUETYPE_STRING || type == CMAP_VALUETYPE_BINARY)
            snprintf(line + used, sizeof line - used, " (%zu bytes)", length);
        fprintf(stderr, "%s\n", line);
        shown++;
    }
    cmap_iter_finalize(cmap, iterator);
}

int main(int argc, char **argv)
{
    quorum_callbacks_t quorum_callbacks = {on_view};
    votequorum_callbacks_t votequorum_callbacks = {on_states, on_expected, on_ring};
    uint32_t quorum_type;
    cmap_handle_t cmap;

    if (argc != 2) {
        fprintf(stderr, "usage: %s BUG|none\n", argv[0]);
        return 2;
    }
    selected_bug = argv[1];

    check(quorum_initialize(&quorum, &quorum_callbacks, &quorum_type), "connect to quorum");
    check(votequorum_initialize(&votequorum, &votequorum_callbacks), "connect to votequorum");
    check(get_info(0, &local), "get the votes");
    expected_votes = local.node_expected_votes;

    /* The configuration is only informational, so errors are ignored. */
    if (cmap_initialize(&cmap) == CS_OK) {
        show_cluster_name(cmap);
        show_quorum_options(cmap);
        cmap_finalize(cmap);
    }

    check(quorum_trackstart(quorum, CS_TRACK_CURRENT | CS_TRACK_CHANGES), "track quorum");
    check(votequorum_trackstart(votequorum, 0, CS_TRACK_CURRENT | CS_TRACK_CHANGES), "track votequorum");
    bool quorate = is_quorate();
    dispatch_round();
    show_votes();
    if (expected_changed)
        quorate = bug("tie-is-quorate") ? local.total_votes >= expected_votes / 2 : is_quorate();
    if (quorum_lost)
        quorate = false;

    votequorum_finalize(votequorum);
    quorum_finalize(quorum);
    free(ring);
    puts(quorate ? "quorate" : "not quorate");
    return quorate ? 0 : 1;
}
