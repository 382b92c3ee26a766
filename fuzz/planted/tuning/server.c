/* A votequorum service for a fixed cluster of two nodes, with planted bugs.
 *
 * This file also has the bugs of ../held-out/bugs.toml. Don't tune a strategy on those.
 *
 * Usage: server BUG|none SERVICE_NAME [shm|socket]
 */
#include <signal.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include <corosync/votequorum.h>
#include <qb/qbipcs.h>

#define NODES 2
#define RING_SEQ 4
#define NAME_SIZE VOTEQUORUM_QDEVICE_MAX_NAME_LEN
#define MAX_EXTRA_INFO 4096
#define MAX_REQUEST 8192

enum { GETINFO, SETEXPECTED, SETVOTES, TRACKSTART, TRACKSTOP, REGISTER, UNREGISTER, UPDATE, POLL,
       MASTER_WINS, SET_EXTRA_INFO, GET_EXTRA_INFO, REQUEST_TYPES };
enum { STATUS_RESPONSE = 0, GETINFO_RESPONSE = 1, QUORUM_EVENT = 3, EXTRA_INFO_RESPONSE = 6 };

typedef struct qb_ipc_request_header request_header;
typedef struct qb_ipc_response_header response_header;

struct number_request { request_header header; uint32_t number; };
struct setvotes_request { request_header header; uint32_t votes, nodeid; };
struct track_request { request_header header; uint64_t context; uint32_t flags; };
struct name_request { request_header header; char name[NAME_SIZE]; };
struct update_request { request_header header; char name[NAME_SIZE], new_name[NAME_SIZE]; };
struct poll_request { request_header header; char name[NAME_SIZE]; int32_t cast_vote; votequorum_ring_id_t ring; };
struct master_request { request_header header; char name[NAME_SIZE]; uint32_t allow; };
struct extra_request { request_header header; uint32_t size; char data[]; };

static const size_t request_sizes[REQUEST_TYPES] = {
    [GETINFO] = sizeof(struct number_request),       [SETEXPECTED] = sizeof(struct number_request),
    [SETVOTES] = sizeof(struct setvotes_request),    [TRACKSTART] = sizeof(struct track_request),
    [TRACKSTOP] = sizeof(request_header),            [REGISTER] = sizeof(struct name_request),
    [UNREGISTER] = sizeof(struct name_request),      [UPDATE] = sizeof(struct update_request),
    [POLL] = sizeof(struct poll_request),            [MASTER_WINS] = sizeof(struct master_request),
    [SET_EXTRA_INFO] = sizeof(struct extra_request), [GET_EXTRA_INFO] = sizeof(struct number_request),
};

/* Handlers return this if they have sent their own response. */
#define RESPONDED ((cs_error_t)0)

struct client {
    qb_ipcs_connection_t *connection;
    bool tracking;
    uint32_t track_flags;
    uint64_t context;
    struct client *next_tracker;
};

static const char *selected_bug;
static qb_loop_t *loop;
static struct client *trackers;
static uint32_t expected_votes = NODES;
static uint32_t node_votes[NODES] = {1, 1};
static uint32_t extra_sizes[NODES];
static char extra_info[NODES][MAX_EXTRA_INFO];
static char device_name[NAME_SIZE];
static struct {
    qb_ipcs_connection_t *owner; /* NULL unless a device is registered */
    int timer;                   /* runs while the device is alive */
    uint32_t votes;
    bool casts_vote, master_wins;
} device = {.votes = 1};

static bool bug(const char *name)
{
    return strcmp(selected_bug, name) == 0;
}

static bool device_is_alive(void)
{
    struct itimerspec left;

    if (device.owner == NULL || timerfd_gettime(device.timer, &left) != 0)
        return false;
    return left.it_value.tv_sec > 0 || left.it_value.tv_nsec > 0;
}

static uint64_t total_votes(void)
{
    uint64_t total = 0;

    for (int i = 0; i < NODES; i++)
        total += node_votes[i];
    if (!device.casts_vote || !device_is_alive())
        return total;
    if (bug("device-votes-overflow"))
        return (int)total + (int)device.votes;
    return total + device.votes;
}

static uint32_t quorum(void)
{
    uint64_t total = total_votes();

    return (total > expected_votes ? total : expected_votes) / 2 + 1;
}

static void notify(const struct client *client, uint64_t context)
{
    struct {
        response_header header;
        uint32_t quorate;
        uint64_t context;
        uint32_t count, padding;
        votequorum_node_t nodes[NODES];
    } event = {{QUORUM_EVENT, sizeof event, CS_OK}, total_votes() >= quorum(), context, NODES};

    for (int i = 0; i < NODES; i++)
        event.nodes[i] = (votequorum_node_t){i + 1, VOTEQUORUM_NODESTATE_MEMBER};
    /* A client that doesn't read its events loses them. */
    qb_ipcs_event_send(client->connection, &event, sizeof event);
}

static cs_error_t announce_change(void)
{
    for (const struct client *client = trackers; client != NULL; client = client->next_tracker) {
        if (client->track_flags & (CS_TRACK_CHANGES | CS_TRACK_CHANGES_ONLY))
            notify(client, client->context);
    }
    return CS_OK;
}

static cs_error_t getinfo(struct client *client, const struct number_request *request)
{
    uint32_t nodeid = request->number == 0 ? 1 : request->number;
    struct { response_header header; struct votequorum_info info; } response = {
        {GETINFO_RESPONSE, sizeof response, CS_ERR_NOT_EXIST}};
    struct votequorum_info *info = &response.info;

    if (nodeid <= NODES) {
        response.header.error = CS_OK;
        *info = (struct votequorum_info){nodeid, VOTEQUORUM_NODESTATE_MEMBER, node_votes[nodeid - 1],
                                         expected_votes, expected_votes, total_votes(), quorum()};
        info->flags |= total_votes() >= quorum() ? VOTEQUORUM_INFO_QUORATE : 0;
        info->flags |= device.owner != NULL ? VOTEQUORUM_INFO_QDEVICE_REGISTERED : 0;
        info->flags |= device_is_alive() ? VOTEQUORUM_INFO_QDEVICE_ALIVE : 0;
        info->flags |= device.casts_vote ? VOTEQUORUM_INFO_QDEVICE_CAST_VOTE : 0;
        info->flags |= device.master_wins ? VOTEQUORUM_INFO_QDEVICE_MASTER_WINS : 0;
        info->qdevice_votes = device.votes;
        strcpy(info->qdevice_name, device_name);
    }
    qb_ipcs_response_send(client->connection, &response, sizeof response);
    return RESPONDED;
}

static cs_error_t setexpected(const struct number_request *request)
{
    if (request->number == 0 || request->number < total_votes())
        return CS_ERR_INVALID_PARAM;
    expected_votes = request->number;
    return announce_change();
}

static cs_error_t setvotes(const struct setvotes_request *request)
{
    if (request->nodeid > NODES)
        return CS_ERR_NAME_NOT_FOUND;
    if (request->votes > INT32_MAX)
        return CS_ERR_INVALID_PARAM;
    if (request->nodeid == VOTEQUORUM_QDEVICE_NODEID)
        device.votes = request->votes;
    else
        node_votes[request->nodeid - 1] = request->votes;
    uint64_t total = total_votes();
    if (total > 0 || bug("no-votes-left"))
        fprintf(stderr, "node %u has %llu%% of the votes\n", request->nodeid, 100ULL * request->votes / total);
    return announce_change();
}

static cs_error_t trackstart(struct client *client, const struct track_request *request)
{
    if (request->flags & CS_TRACK_CURRENT)
        notify(client, request->context);
    if (client->tracking && !(bug("tracker-cycle") && request->context != client->context))
        return CS_ERR_EXIST;
    client->tracking = true;
    client->track_flags = request->flags;
    client->context = request->context;
    client->next_tracker = trackers;
    trackers = client;
    return CS_OK;
}

static cs_error_t trackstop(struct client *client)
{
    struct client **link = &trackers;

    if (!client->tracking)
        return CS_ERR_NOT_EXIST;
    while (*link != client)
        link = &(*link)->next_tracker;
    *link = client->next_tracker;
    client->tracking = false;
    return CS_OK;
}

static bool is_terminated(const char *name)
{
    return memchr(name, '\0', NAME_SIZE) != NULL;
}

static cs_error_t register_device(struct client *client, const struct name_request *request)
{
    if (!is_terminated(request->name))
        return CS_ERR_INVALID_PARAM;
    int timer = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC);
    if (timer < 0)
        return CS_ERR_NO_RESOURCES;
    if (device.owner != NULL && strcmp(request->name, device_name) != 0) {
        if (!bug("timer-leak"))
            close(timer);
        return CS_ERR_EXIST;
    }
    qb_ipcs_connection_ref(client->connection);
    if (device.owner != NULL) { /* The device has restarted. */
        close(device.timer);
        if (!bug("takeover-leak") || device.owner == client->connection)
            qb_ipcs_connection_unref(device.owner);
    }
    device.owner = client->connection;
    device.timer = timer;
    strcpy(device_name, request->name);
    return CS_OK;
}

static cs_error_t unregister_device(void)
{
    close(device.timer);
    qb_ipcs_connection_unref(device.owner);
    device.owner = NULL;
    device.casts_vote = false;
    device.master_wins = false;
    extra_sizes[0] = 0;
    return announce_change();
}

static cs_error_t rename_device(const struct update_request *request)
{
    if (!is_terminated(request->new_name) && !bug("rename-without-nul"))
        return CS_ERR_INVALID_PARAM;
    strncpy(device_name, request->new_name, NAME_SIZE);
    return CS_OK;
}

static cs_error_t poll_device(const struct poll_request *request)
{
    const struct itimerspec timeout = {.it_value.tv_sec = VOTEQUORUM_QDEVICE_DEFAULT_TIMEOUT / 1000};

    if (request->ring.seq < RING_SEQ)
        return CS_ERR_MESSAGE_ERROR;
    if (timerfd_settime(device.timer, 0, &timeout, NULL) != 0)
        return CS_ERR_LIBRARY;
    device.casts_vote = request->cast_vote != 0;
    return announce_change();
}

/* Handle a request that starts with the name of the registered device. */
static cs_error_t device_request(const void *request)
{
    const struct name_request *named = request;

    if (device.owner == NULL)
        return CS_ERR_NOT_EXIST;
    if (strncmp(named->name, device_name, NAME_SIZE) != 0)
        return CS_ERR_INVALID_PARAM;
    switch (named->header.id) {
    case UNREGISTER: return unregister_device();
    case UPDATE: return rename_device(request);
    case POLL: return poll_device(request);
    default:
        device.master_wins = ((const struct master_request *)request)->allow != 0;
        return CS_OK;
    }
}

static cs_error_t set_extra_info(const struct extra_request *request, size_t size)
{
    if (device.owner == NULL)
        return CS_ERR_NOT_EXIST;
    if (request->size > MAX_EXTRA_INFO)
        return CS_ERR_INVALID_PARAM;
    if (request->size > size - offsetof(struct extra_request, data) && !bug("extra-info-length"))
        return CS_ERR_INVALID_PARAM;
    memcpy(extra_info[0], request->data, request->size);
    extra_sizes[0] = request->size;
    return CS_OK;
}

static cs_error_t get_extra_info(struct client *client, const struct number_request *request)
{
    struct { response_header header; uint32_t size; char data[MAX_EXTRA_INFO + 4]; } response = {
        {EXTRA_INFO_RESPONSE, 0, CS_ERR_NOT_EXIST}};
    uint32_t index = request->number - 1;

    if (device.owner != NULL && (bug("node-off-by-one") ? index <= NODES : index < NODES)) {
        response.header.error = CS_OK;
        response.size = extra_sizes[index];
        memcpy(response.data, extra_info[index], response.size);
    }
    response.header.size = sizeof response - MAX_EXTRA_INFO + response.size;
    qb_ipcs_response_send(client->connection, &response, response.header.size);
    return RESPONDED;
}

static cs_error_t handle(struct client *client, const void *request, size_t size)
{
    int32_t id = ((const request_header *)request)->id;

    if (id < 0 || id >= REQUEST_TYPES)
        return CS_ERR_INVALID_PARAM;
    if (size < request_sizes[bug("short-update") && id == UPDATE ? UNREGISTER : id])
        return CS_ERR_INVALID_PARAM;
    switch (id) {
    case GETINFO: return getinfo(client, request);
    case SETEXPECTED: return setexpected(request);
    case SETVOTES: return setvotes(request);
    case TRACKSTART: return trackstart(client, request);
    case TRACKSTOP: return trackstop(client);
    case REGISTER: return register_device(client, request);
    case SET_EXTRA_INFO: return set_extra_info(request, size);
    case GET_EXTRA_INFO: return get_extra_info(client, request);
    default: return device_request(request);
    }
}

static int32_t on_message(qb_ipcs_connection_t *connection, void *data, size_t size)
{
    response_header status = {STATUS_RESPONSE, sizeof status, CS_ERR_INVALID_PARAM};

    if (size >= sizeof(request_header) && size <= MAX_REQUEST) {
        /* Work on a copy, because the client can still write to its shared memory. */
        void *request = malloc(size);

        status.error = CS_ERR_NO_MEMORY;
        if (request != NULL)
            status.error = handle(qb_ipcs_context_get(connection), memcpy(request, data, size), size);
        free(request);
    }
    if (status.error != RESPONDED)
        qb_ipcs_response_send(connection, &status, sizeof status);
    return 0;
}

static void on_created(qb_ipcs_connection_t *connection)
{
    struct client *client = calloc(1, sizeof *client);

    if (client == NULL)
        abort();
    client->connection = connection;
    qb_ipcs_context_set(connection, client);
}

static int32_t on_closed(qb_ipcs_connection_t *connection)
{
    struct client *client = qb_ipcs_context_get(connection);

    if (client != NULL && !(bug("stale-tracker") && !(client->track_flags & CS_TRACK_CHANGES)))
        trackstop(client);
    if (device.owner == connection)
        unregister_device();
    return 0;
}

static void on_destroyed(qb_ipcs_connection_t *connection)
{
    free(qb_ipcs_context_get(connection));
}

static int32_t add_job(enum qb_loop_priority priority, void *data, qb_loop_job_dispatch_fn function)
{
    return qb_loop_job_add(loop, priority, data, function);
}

static int32_t add_fd(enum qb_loop_priority priority, int32_t fd, int32_t events, void *data,
                      qb_ipcs_dispatch_fn_t function)
{
    return qb_loop_poll_add(loop, priority, fd, events, data, function);
}

static int32_t modify_fd(enum qb_loop_priority priority, int32_t fd, int32_t events, void *data,
                         qb_ipcs_dispatch_fn_t function)
{
    return qb_loop_poll_mod(loop, priority, fd, events, data, function);
}

static int32_t delete_fd(int32_t fd)
{
    return qb_loop_poll_del(loop, fd);
}

int main(int argc, char **argv)
{
    struct qb_ipcs_service_handlers handlers = {NULL, on_created, on_message, on_closed, on_destroyed};
    struct qb_ipcs_poll_handlers poll_handlers = {add_job, add_fd, modify_fd, delete_fd};

    if (argc < 3 || argc > 4) {
        fprintf(stderr, "usage: %s BUG|none SERVICE_NAME [shm|socket]\n", argv[0]);
        return 2;
    }
    selected_bug = argv[1];
    bool use_sockets = argc == 4 && strcmp(argv[3], "socket") == 0;

    signal(SIGPIPE, SIG_IGN);
    loop = qb_loop_create();
    qb_ipcs_service_t *service = qb_ipcs_create(argv[2], 0, use_sockets ? QB_IPC_SOCKET : QB_IPC_SHM, &handlers);
    if (loop == NULL || service == NULL)
        return 1;
    qb_ipcs_enforce_buffer_size(service, 2 * MAX_REQUEST);
    qb_ipcs_poll_handlers_set(service, &poll_handlers);
    if (qb_ipcs_run(service) != 0) {
        fprintf(stderr, "cannot listen on %s\n", argv[2]);
        return 1;
    }
    qb_loop_run(loop);
    return 0;
}
