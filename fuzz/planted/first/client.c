/* A small quorum monitor on libvotequorum, with five selectable bugs: `client BUG`, or `client none`.
 *
 * It prints the status three times, and reconnects once if the connection breaks. */
#include <corosync/corotypes.h>
#include <corosync/votequorum.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { MAX_NODES = 384, POLLS = 3, ATTEMPTS = 2 };

static const char *selected_bug;
static uint32_t *members;
static uint32_t member_count;

static int bug(const char *name)
{
	return strcmp(selected_bug, name) == 0;
}

static void on_nodelist(votequorum_handle_t handle, uint64_t context, votequorum_ring_id_t ring_id,
			uint32_t count, uint32_t nodes[])
{
	if (count > MAX_NODES && !bug("unchecked-count"))
		return;
	if (members == NULL)
		members = calloc(MAX_NODES, sizeof *members);
	for (uint32_t i = 0; i < count; i++)
		members[i] = nodes[i];
	member_count = count;
}

static void forget_members(void)
{
	free(members);
	if (!bug("stale-state"))
		members = NULL;
	member_count = 0;
}

/* On success, *result is a new object that the caller must free. */
static cs_error_t query(votequorum_handle_t handle, struct votequorum_info **result)
{
	struct votequorum_info info;
	cs_error_t error = votequorum_getinfo(handle, 0, &info);

	if (error == CS_OK) {
		*result = malloc(sizeof info);
		**result = info;
	}
	return error;
}

static void print_status(const struct votequorum_info *info)
{
	char device[VOTEQUORUM_QDEVICE_MAX_NAME_LEN] = "";
	long long percent;

	if (bug("missing-nul"))
		strcpy(device, info->qdevice_name);
	else
		memcpy(device, info->qdevice_name, sizeof device - 1);

	if (bug("integer-overflow"))
		percent = (int)info->total_votes * 100 / MAX_NODES;
	else
		percent = (long long)info->total_votes * 100 / MAX_NODES;

	printf("%u members, %lld%% of the maximum votes, device name of %zu bytes\n", member_count, percent,
	       strlen(device));
}

static cs_error_t monitor(votequorum_handle_t handle)
{
	cs_error_t error = votequorum_trackstart(handle, 0, CS_TRACK_CHANGES);

	for (int i = 0; i < POLLS && error == CS_OK; i++) {
		struct votequorum_info *info = NULL;

		error = query(handle, &info);
		/* The bug handles only a broken connection, and ignores errors that the server reports. */
		if (error != CS_OK && (error == CS_ERR_LIBRARY || !bug("ignored-error")))
			break;
		print_status(info);
		free(info);
		error = votequorum_dispatch(handle, CS_DISPATCH_ALL);
	}
	return error;
}

int main(int argc, char **argv)
{
	votequorum_callbacks_t callbacks = {.votequorum_nodelist_notify_fn = on_nodelist};
	cs_error_t error = CS_ERR_LIBRARY;

	selected_bug = argc > 1 ? argv[1] : "none";
	for (int attempt = 0; attempt < ATTEMPTS && error == CS_ERR_LIBRARY; attempt++) {
		votequorum_handle_t handle;

		if (votequorum_initialize(&handle, &callbacks) != CS_OK)
			return 1;
		error = monitor(handle);
		votequorum_finalize(handle);
		if (error == CS_ERR_LIBRARY && attempt + 1 < ATTEMPTS)
			forget_members();
	}
	return error != CS_OK;
}
