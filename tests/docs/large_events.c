/*
 * A libqb server that responds as USBGuard does: with one event, in a buffer whose size the client chose.
 *
 * Usage: large_events shm|socket BYTES
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <qb/qbipcs.h>
#include <qb/qbloop.h>

static qb_loop_t *loop;
static size_t payload_size;

static int32_t on_request(qb_ipcs_connection_t *connection, void *data, size_t size)
{
	struct qb_ipc_request_header *request = data;
	struct qb_ipc_response_header header = {.id = request->id, .size = sizeof(header) + payload_size};
	char *payload = memset(malloc(payload_size), 'r', payload_size);
	struct iovec parts[] = {{&header, sizeof(header)}, {payload, payload_size}};

	/* Unlike qb_ipcs_event_send, this doesn't check the size. */
	qb_ipcs_event_sendv(connection, parts, 2);
	free(payload);
	return 0;
}

static int32_t add_job(enum qb_loop_priority priority, void *data, qb_loop_job_dispatch_fn job)
{
	return qb_loop_job_add(loop, priority, data, job);
}

static int32_t add_fd(enum qb_loop_priority priority, int32_t fd, int32_t events, void *data,
		      qb_ipcs_dispatch_fn_t callback)
{
	return qb_loop_poll_add(loop, priority, fd, events, data, callback);
}

static int32_t modify_fd(enum qb_loop_priority priority, int32_t fd, int32_t events, void *data,
			 qb_ipcs_dispatch_fn_t callback)
{
	return qb_loop_poll_mod(loop, priority, fd, events, data, callback);
}

static int32_t remove_fd(int32_t fd)
{
	return qb_loop_poll_del(loop, fd);
}

int main(int argc, char **argv)
{
	struct qb_ipcs_service_handlers handlers = {.msg_process = on_request};
	struct qb_ipcs_poll_handlers poll_handlers = {add_job, add_fd, modify_fd, remove_fd};
	enum qb_ipc_type transport = strcmp(argv[1], "shm") == 0 ? QB_IPC_SHM : QB_IPC_SOCKET;
	qb_ipcs_service_t *service = qb_ipcs_create("usbguard", 0, transport, &handlers);

	payload_size = atoi(argv[2]);
	loop = qb_loop_create();
	qb_ipcs_poll_handlers_set(service, &poll_handlers);
	if (qb_ipcs_run(service) != 0)
		return 1;
	puts("ready");
	fflush(stdout);
	qb_loop_run(loop);
	return 0;
}
