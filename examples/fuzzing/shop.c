/* A small libqb service with one bug, for docs/testing/fuzz-a-service.md. It listens at the abstract socket "shop". */
#include <qb/qbipcs.h>
#include <qb/qbloop.h>
#include <signal.h>
#include <string.h>

enum { ORDER = 1 };
enum { OK = 1, INVALID = 7 };
enum { PICKUP, COURIER };

struct order_request {
	struct qb_ipc_request_header header;
	char customer[16];
	uint32_t delivery;
	uint32_t count;
	struct item { uint16_t article, amount; } items[];
};

struct order_response {
	struct qb_ipc_response_header header;
	double price;
};

static qb_loop_t *loop;

static double price_of(const struct order_request *order)
{
	struct item basket[8];
	double price = order->delivery == COURIER ? 4.5 : 0;

	memcpy(basket, order->items, order->count * sizeof *basket); /* The bug: count is not checked. */
	for (uint32_t i = 0; i < order->count; i++)
		price += 2.0 * basket[i].amount;
	return price;
}

static int32_t on_request(qb_ipcs_connection_t *connection, void *data, size_t size)
{
	const struct order_request *order = data;
	struct order_response response = {.header = {.id = ORDER, .size = sizeof response, .error = INVALID}};

	if (order->header.id == ORDER && size >= sizeof *order) {
		response.price = price_of(order);
		response.header.error = OK;
	}
	qb_ipcs_response_send(connection, &response, sizeof response);
	return 0;
}

/* The rest connects libqb's IPC to its event loop. */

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
	struct qb_ipcs_service_handlers handlers = {.msg_process = on_request};
	struct qb_ipcs_poll_handlers polling = {job_add, poll_add, poll_mod, poll_del};
	qb_ipcs_service_t *service;

	loop = qb_loop_create();
	qb_loop_signal_add(loop, QB_LOOP_HIGH, SIGTERM, NULL, on_sigterm, NULL);
	service = qb_ipcs_create(argc > 1 ? argv[1] : "shop", 0, QB_IPC_SHM, &handlers);
	qb_ipcs_poll_handlers_set(service, &polling);
	if (qb_ipcs_run(service) != 0)
		return 1;
	qb_loop_run(loop);
	return 0;
}
