/* A small votequorum server on libqb, with five selectable bugs: `server NAME shm|socket BUG`.
 *
 * With the bug "none", it is correct. It listens at the abstract socket NAME. */
#include <qb/qbipcs.h>
#include <qb/qbloop.h>
#include <stdlib.h>
#include <string.h>

enum { OK = 1, INVALID_PARAM = 7, ACCESS = 11, NOT_EXIST = 12 };
enum { GETINFO = 0, SETEXPECTED = 1, SETVOTES = 2, REGISTER = 5, UNREGISTER = 6, POLL = 8, SET_EXTRA_INFO = 10 };
enum { NODES = 3, NAME_SIZE = 255, EXTRA_INFO_SIZE = 1024 };

struct request {
	struct qb_ipc_request_header header;
	union {
		uint32_t expected_votes;
		struct { uint32_t votes, nodeid; } setvotes;
		struct { uint32_t size; char data[]; } extra_info;
		char name[NAME_SIZE];
	};
};

struct client {
	char device[NAME_SIZE];
};

static const char *selected_bug;
static qb_loop_t *loop;
static uint32_t votes[NODES];
static long long quorum;
static char extra_info[EXTRA_INFO_SIZE];
static struct client *device_owner;

static int bug(const char *name)
{
	return strcmp(selected_bug, name) == 0;
}

/* Returns the index of a node, or -1. */
static int find_node(uint32_t nodeid)
{
	return nodeid < NODES ? (int)nodeid : -1;
}

static int set_votes(uint32_t nodeid, uint32_t value)
{
	int index = find_node(nodeid);

	if (index < 0 && !bug("ignored-error"))
		return NOT_EXIST;
	votes[index] = value;
	return OK;
}

static int set_expected(uint32_t expected)
{
	if (bug("integer-overflow"))
		quorum = (int)expected * 51 / 100 + 1;
	else
		quorum = (long long)expected * 51 / 100 + 1;
	return OK;
}

static int set_extra_info(const struct request *request)
{
	if (request->extra_info.size > sizeof extra_info && !bug("unchecked-count"))
		return INVALID_PARAM;
	memcpy(extra_info, request->extra_info.data, request->extra_info.size);
	return OK;
}

static int register_device(struct client *client, const char *name)
{
	if (memchr(name, '\0', NAME_SIZE) == NULL && !bug("missing-nul"))
		return INVALID_PARAM;
	strcpy(client->device, name);
	device_owner = client;
	return OK;
}

static int check_device(const char *name)
{
	if (device_owner == NULL)
		return NOT_EXIST;
	return strncmp(device_owner->device, name, NAME_SIZE) == 0 ? OK : ACCESS;
}

static int handle(struct client *client, const struct request *request)
{
	switch (request->header.id) {
	case GETINFO:
		return OK;
	case SETEXPECTED:
		return set_expected(request->expected_votes);
	case SETVOTES:
		return set_votes(request->setvotes.nodeid, request->setvotes.votes);
	case REGISTER:
		return register_device(client, request->name);
	case UNREGISTER:
	case POLL:
		return check_device(request->name);
	case SET_EXTRA_INFO:
		return set_extra_info(request);
	}
	return INVALID_PARAM;
}

/* libqb's receive buffer is larger than any request here, so short requests are safe to read. */
static int32_t on_request(qb_ipcs_connection_t *connection, void *data, size_t size)
{
	struct { struct qb_ipc_response_header header; char info[296]; } response = {0};
	const struct request *request = data;
	int is_getinfo = request->header.id == GETINFO;

	response.header.id = is_getinfo;
	response.header.size = is_getinfo ? sizeof response : sizeof response.header;
	response.header.error = handle(qb_ipcs_context_get(connection), request);
	qb_ipcs_response_send(connection, &response, response.header.size);
	return 0;
}

static void on_created(qb_ipcs_connection_t *connection)
{
	qb_ipcs_context_set(connection, calloc(1, sizeof(struct client)));
}

static void on_destroyed(qb_ipcs_connection_t *connection)
{
	struct client *client = qb_ipcs_context_get(connection);

	if (device_owner == client && !bug("stale-state"))
		device_owner = NULL;
	free(client);
}

static int32_t job_add(enum qb_loop_priority priority, void *data, qb_loop_job_dispatch_fn function)
{
	return qb_loop_job_add(loop, priority, data, function);
}

static int32_t poll_add(enum qb_loop_priority priority, int32_t fd, int32_t events, void *data,
			qb_ipcs_dispatch_fn_t function)
{
	return qb_loop_poll_add(loop, priority, fd, events, data, function);
}

static int32_t poll_mod(enum qb_loop_priority priority, int32_t fd, int32_t events, void *data,
			qb_ipcs_dispatch_fn_t function)
{
	return qb_loop_poll_mod(loop, priority, fd, events, data, function);
}

static int32_t poll_del(int32_t fd)
{
	return qb_loop_poll_del(loop, fd);
}

/* LeakSanitizer only checks a program that exits normally. */
static int32_t on_sigterm(int32_t number, void *data)
{
	qb_loop_stop(loop);
	return 0;
}

int main(int argc, char **argv)
{
	struct qb_ipcs_service_handlers handlers = {
		.connection_created = on_created,
		.msg_process = on_request,
		.connection_destroyed = on_destroyed,
	};
	struct qb_ipcs_poll_handlers polling = {job_add, poll_add, poll_mod, poll_del};
	qb_ipcs_service_t *service;

	if (argc != 4)
		return 2;
	selected_bug = argv[3];
	loop = qb_loop_create();
	qb_loop_signal_add(loop, QB_LOOP_HIGH, SIGTERM, NULL, on_sigterm, NULL);
	service = qb_ipcs_create(argv[1], 0, strcmp(argv[2], "shm") == 0 ? QB_IPC_SHM : QB_IPC_SOCKET, &handlers);
	qb_ipcs_poll_handlers_set(service, &polling);
	if (qb_ipcs_run(service) != 0)
		return 1;
	qb_loop_run(loop);
	return 0;
}
