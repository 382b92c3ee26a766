/*
 * The benchmark client in C. It reads the same commands as clients.py from standard input, and prints an empty line after
 * each. With the argument "once", it makes one call and exits. With the arguments "send PID COUNT", it sends COUNT
 * messages to the group of the client with that process id, and exits.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <corosync/corotypes.h>
#include <corosync/cpg.h>
#include <corosync/votequorum.h>

#define BATCH 32
#define DEVICE "bench"

static votequorum_handle_t handle;
static cpg_handle_t group;
static votequorum_ring_id_t current_ring;
static long events_seen;

static void check(cs_error_t error, const char *call)
{
	if (error != CS_OK) {
		fprintf(stderr, "%s: cs_error_t %d\n", call, (int)error);
		exit(1);
	}
}

static void on_quorum(votequorum_handle_t from, uint64_t context, uint32_t quorate, uint32_t entries,
		      votequorum_node_t nodes[])
{
	(void)from, (void)context, (void)quorate, (void)entries, (void)nodes;
	events_seen++;
}

static void on_nodelist(votequorum_handle_t from, uint64_t context, votequorum_ring_id_t ring_id, uint32_t entries,
			uint32_t nodes[])
{
	(void)from, (void)context, (void)entries, (void)nodes;
	current_ring = ring_id;
	events_seen++;
}

static votequorum_callbacks_t callbacks = {
	.votequorum_quorum_notify_fn = on_quorum,
	.votequorum_nodelist_notify_fn = on_nodelist,
};

static void getinfo(void)
{
	struct votequorum_info info;

	check(votequorum_getinfo(handle, 0, &info), "getinfo");
}

static void reconnect(void)
{
	votequorum_handle_t other;

	check(votequorum_initialize(&other, &callbacks), "initialize");
	check(votequorum_finalize(other), "finalize");
}

/* trackstart sends the current state: a node list, then a quorum notification. */
static void trackstart(void)
{
	events_seen = 0;
	check(votequorum_trackstart(handle, 0, CS_TRACK_CHANGES), "trackstart");
	while (events_seen < 2)
		check(votequorum_dispatch(handle, CS_DISPATCH_ONE), "dispatch");
	check(votequorum_trackstop(handle), "trackstop");
}

static void dispatch(void)
{
	check(votequorum_trackstart(handle, 0, CS_TRACK_CURRENT), "trackstart");
	check(votequorum_dispatch(handle, CS_DISPATCH_ONE), "dispatch");
	check(votequorum_dispatch(handle, CS_DISPATCH_ONE), "dispatch");
}

static void poll_device(void)
{
	check(votequorum_qdevice_poll(handle, DEVICE, 1, current_ring), "qdevice_poll");
}

static void on_message(cpg_handle_t from, const struct cpg_name *name, uint32_t nodeid, uint32_t pid, void *message,
		       size_t length)
{
	(void)from, (void)name, (void)nodeid, (void)pid, (void)message, (void)length;
	events_seen++;
}

static void mcast(void)
{
	static char payload[100];
	struct iovec message = {payload, sizeof payload};

	events_seen = 0;
	for (int i = 0; i < BATCH; i++)
		check(cpg_mcast_joined(group, CPG_TYPE_AGREED, &message, 1), "mcast");
	while (events_seen < BATCH)
		check(cpg_dispatch(group, CS_DISPATCH_ONE), "cpg_dispatch");
}

static void receive(void)
{
	events_seen = 0;
	while (events_seen == 0)
		check(cpg_dispatch(group, CS_DISPATCH_ONE), "cpg_dispatch");
}

static void join_group_of(long pid)
{
	static cpg_callbacks_t group_callbacks = {.cpg_deliver_fn = on_message};
	struct cpg_name name = {0};

	name.length = snprintf(name.value, sizeof name.value, "bench-%ld", pid);
	check(cpg_initialize(&group, &group_callbacks), "cpg_initialize");
	check(cpg_join(group, &name), "cpg_join");
	check(cpg_dispatch(group, CS_DISPATCH_ONE), "cpg_dispatch");
}

static void send_to(long pid, long count)
{
	join_group_of(pid);
	for (long sent = 0; sent < count; sent += BATCH)
		mcast();
	check(cpg_finalize(group), "cpg_finalize");
}

static void set_up(void)
{
	check(votequorum_qdevice_register(handle, DEVICE), "qdevice_register");
	dispatch();
	join_group_of(getpid());
}

static const struct {
	const char *name;
	void (*run)(void);
	long operations; /* counted for each run */
} commands[] = {
	{"getinfo", getinfo, 1},   {"connect", reconnect, 1}, {"trackstart", trackstart, 1},
	{"dispatch", dispatch, 2}, {"poll", poll_device, 1},  {"mcast", mcast, BATCH},
	{"receive", receive, 1},
};

int main(int argc, char **argv)
{
	char line[64], name[32];
	long count;

	if (argc == 4 && strcmp(argv[1], "send") == 0) {
		send_to(atol(argv[2]), atol(argv[3]));
		return 0;
	}
	check(votequorum_initialize(&handle, &callbacks), "initialize");
	if (argc > 1)
		getinfo();
	else
		set_up();
	while (argc == 1 && fgets(line, sizeof line, stdin) && sscanf(line, "%31s %ld", name, &count) == 2) {
		for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++) {
			if (strcmp(name, commands[i].name) != 0)
				continue;
			for (long run = 0; run < count / commands[i].operations; run++)
				commands[i].run();
		}
		puts("");
		fflush(stdout);
	}
	return votequorum_finalize(handle) == CS_OK ? 0 : 1;
}
