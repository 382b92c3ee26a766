/*
 * Prints the fields of a frame as TOML. Usage: fields SERVICE MESSAGE < FRAME
 *
 * The offsets, sizes and types of corosync's messages come from its structs, so the result doesn't depend on
 * our declarations in wire/. No package has libqb's private headers, so the handshake and the shared memory
 * follow libqb-ipc.md instead. The keys are the names in the specification. fields.py builds and runs this.
 */

#include <limits.h>
#include <semaphore.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include <qb/qbipc_common.h>

/* corosync's private headers need the public ones first. */
#include <corosync/cfg.h>
#include <corosync/corodefs.h>
#include <corosync/cpg.h>
#include <corosync/hdb.h>
#include <corosync/votequorum.h>

#include <corosync/ipc_cfg.h>
#include <corosync/ipc_cmap.h>
#include <corosync/ipc_cpg.h>
#include <corosync/ipc_quorum.h>
#include <corosync/ipc_votequorum.h>

static _Alignas(8) char frame[2 << 20];
static size_t frame_size;
static const char *message;

static bool is(const char *name) {
    return strcmp(message, name) == 0;
}

/* Runs the next block if the frame is the message `name`, with `m` pointing to the frame. */
#define MESSAGE(name, type) for (const struct type *m = is(name) ? (void *)frame : NULL; m; m = NULL)

/* --- Values --- */

static void number(const char *key, __int128 value) {
    if (value > INT64_MAX) {
        fprintf(stderr, "%s is too large for a TOML integer\n", key);
        exit(1);
    }
    printf("%s = %lld\n", key, (long long)value);
}

static void string(const char *key, const char *value, size_t max_length) {
    printf("%s = '%.*s'\n", key, (int)max_length, value);
}

static void bytes(const char *key, const void *start, size_t length) {
    printf("%s = { offset = %td, length = %zu }\n", key, (const char *)start - frame, length);
}

static void remaining_bytes(const char *key, const void *start) {
    bytes(key, start, frame + frame_size - (const char *)start);
}

/* Each of these prints the member of `m` that has the same name as the key. */
#define NUMBER(member) number(#member, m->member)
#define STRING(member) string(#member, m->member, sizeof m->member)
#define NAME(member) string(#member, (const char *)m->member.value, m->member.length)
#define BYTES(member, length) bytes(#member, m->member, m->length)

static void node_ids(const char *key, const mar_uint32_t *ids, size_t count) {
    printf("%s = [", key);
    for (size_t i = 0; i < count; i++)
        printf("%u, ", ids[i]);
    puts("]");
}

static void cpg_addresses(const char *key, const mar_cpg_address_t *addresses, size_t count) {
    printf("%s = [", key);
    for (const mar_cpg_address_t *a = addresses; a < addresses + count; a++)
        printf("{ nodeid = %u, pid = %u, reason = %u }, ", a->nodeid, a->pid, a->reason);
    puts("]");
}

/* --- Messages. Those that consist of only a header need no entry. --- */

struct connection_request {
    struct qb_ipc_request_header header;
    uint32_t max_msg_size;
};

struct connection_response {
    struct qb_ipc_response_header header;
    int32_t connection_type;
    uint32_t max_msg_size;
    uint64_t connection;
    char request[PATH_MAX], response[PATH_MAX], event[PATH_MAX];
};

static void setup(void) {
    MESSAGE("connection request", connection_request) {
        NUMBER(max_msg_size);
    }
    MESSAGE("connection response", connection_response) {
        NUMBER(connection_type);
        NUMBER(max_msg_size);
        NUMBER(connection);
        STRING(request);
        STRING(response);
        STRING(event);
    }
}

static void votequorum(void) {
    MESSAGE("getinfo request", req_lib_votequorum_getinfo) {
        NUMBER(nodeid);
    }
    MESSAGE("getinfo response", res_lib_votequorum_getinfo) {
        NUMBER(nodeid);
        NUMBER(state);
        NUMBER(votes);
        NUMBER(expected_votes);
        NUMBER(highest_expected);
        NUMBER(total_votes);
        NUMBER(quorum);
        NUMBER(flags);
        NUMBER(qdevice_votes);
        STRING(qdevice_name);
    }
    MESSAGE("setexpected request", req_lib_votequorum_setexpected) {
        NUMBER(expected_votes);
    }
    MESSAGE("setvotes request", req_lib_votequorum_setvotes) {
        NUMBER(votes);
        NUMBER(nodeid);
    }
    MESSAGE("trackstart request", req_lib_votequorum_trackstart) {
        NUMBER(context);
        NUMBER(track_flags);
    }
    MESSAGE("qdevice_register request", req_lib_votequorum_qdevice_register) {
        STRING(name);
    }
    MESSAGE("qdevice_unregister request", req_lib_votequorum_qdevice_unregister) {
        STRING(name);
    }
    MESSAGE("qdevice_update request", req_lib_votequorum_qdevice_update) {
        STRING(oldname);
        STRING(newname);
    }
    MESSAGE("qdevice_poll request", req_lib_votequorum_qdevice_poll) {
        STRING(name);
        NUMBER(cast_vote);
        NUMBER(ring_id.nodeid);
        NUMBER(ring_id.seq);
    }
    MESSAGE("qdevice_master_wins request", req_lib_votequorum_qdevice_master_wins) {
        STRING(name);
        NUMBER(allow);
    }
    /* The headers of corosync 3.1.7 lack this request, which has the same layout as getinfo. */
    MESSAGE("qdevice_get_extra_info request", req_lib_votequorum_getinfo) {
        NUMBER(nodeid);
    }
    MESSAGE("quorum_notification event", res_lib_votequorum_quorum_notification) {
        NUMBER(quorate);
        NUMBER(context);
        NUMBER(node_list_entries);
        printf("node_list = [");
        for (size_t i = 0; i < m->node_list_entries; i++)
            printf("{ nodeid = %u, state = %u }, ", m->node_list[i].nodeid, m->node_list[i].state);
        puts("]");
    }
    MESSAGE("expectedvotes_notification event", res_lib_votequorum_expectedvotes_notification) {
        NUMBER(context);
        NUMBER(expected_votes);
    }
    MESSAGE("nodelist_notification event", res_lib_votequorum_nodelist_notification) {
        NUMBER(context);
        NUMBER(ring_id.nodeid);
        NUMBER(ring_id.seq);
        NUMBER(node_list_entries);
        node_ids("node_list", m->node_list, m->node_list_entries);
    }
}

static void quorum(void) {
    MESSAGE("getquorate response", res_lib_quorum_getquorate) {
        NUMBER(quorate);
    }
    MESSAGE("trackstart request", req_lib_quorum_trackstart) {
        NUMBER(track_flags);
    }
    MESSAGE("gettype response", res_lib_quorum_gettype) {
        NUMBER(quorum_type);
    }
    MESSAGE("model_gettype request", req_lib_quorum_model_gettype) {
        NUMBER(model);
    }
    MESSAGE("model_gettype response", res_lib_quorum_model_gettype) {
        NUMBER(quorum_type);
    }
    MESSAGE("notification event", res_lib_quorum_notification) {
        NUMBER(quorate);
        NUMBER(ring_seq);
        NUMBER(view_list_entries);
        node_ids("view_list", m->view_list, m->view_list_entries);
    }
    MESSAGE("v1_quorum_notification event", res_lib_quorum_v1_quorum_notification) {
        NUMBER(quorate);
        NUMBER(ring_id.nodeid);
        NUMBER(ring_id.seq);
        NUMBER(view_list_entries);
        node_ids("view_list", m->view_list, m->view_list_entries);
    }
    MESSAGE("v1_nodelist_notification event", res_lib_quorum_v1_nodelist_notification) {
        NUMBER(ring_id.nodeid);
        NUMBER(ring_id.seq);
        NUMBER(member_list_entries);
        NUMBER(joined_list_entries);
        NUMBER(left_list_entries);
        /* The lists have the order in which lib/quorum.c reads them. */
        const mar_uint32_t *joined = m->member_list + m->member_list_entries;
        const mar_uint32_t *left = joined + m->joined_list_entries;
        node_ids("member_list", m->member_list, m->member_list_entries);
        node_ids("joined_list", joined, m->joined_list_entries);
        node_ids("left_list", left, m->left_list_entries);
    }
}

static void cmap(void) {
    MESSAGE("set request", req_lib_cmap_set) {
        NAME(key_name);
        NUMBER(value_len);
        NUMBER(type);
        BYTES(value, value_len);
    }
    MESSAGE("delete request", req_lib_cmap_delete) {
        NAME(key_name);
    }
    MESSAGE("get request", req_lib_cmap_get) {
        NAME(key_name);
        NUMBER(value_len);
    }
    MESSAGE("get response", res_lib_cmap_get) {
        NUMBER(value_len);
        NUMBER(type);
        remaining_bytes("value", m->value);
    }
    MESSAGE("adjust_int request", req_lib_cmap_adjust_int) {
        NAME(key_name);
        NUMBER(step);
    }
    MESSAGE("iter_init request", req_lib_cmap_iter_init) {
        NAME(prefix);
    }
    MESSAGE("iter_init response", res_lib_cmap_iter_init) {
        NUMBER(iter_handle);
    }
    MESSAGE("iter_next request", req_lib_cmap_iter_next) {
        NUMBER(iter_handle);
    }
    MESSAGE("iter_next response", res_lib_cmap_iter_next) {
        NAME(key_name);
        NUMBER(value_len);
        NUMBER(type);
    }
    MESSAGE("iter_finalize request", req_lib_cmap_iter_finalize) {
        NUMBER(iter_handle);
    }
    MESSAGE("track_add request", req_lib_cmap_track_add) {
        NAME(key_name);
        NUMBER(track_type);
        NUMBER(track_inst_handle);
    }
    MESSAGE("track_add response", res_lib_cmap_track_add) {
        NUMBER(track_handle);
    }
    MESSAGE("track_delete request", req_lib_cmap_track_delete) {
        NUMBER(track_handle);
    }
    MESSAGE("track_delete response", res_lib_cmap_track_delete) {
        NUMBER(track_inst_handle);
    }
    MESSAGE("set_current_map request", req_lib_cmap_set_current_map) {
        NUMBER(map);
    }
    MESSAGE("notify_callback event", res_lib_cmap_notify_callback) {
        NUMBER(track_inst_handle);
        NAME(key_name);
        NUMBER(event);
        NUMBER(new_value_type);
        NUMBER(old_value_type);
        NUMBER(new_value_len);
        NUMBER(old_value_len);
        BYTES(new_value, new_value_len);
        bytes("old_value", m->new_value + m->new_value_len, m->old_value_len);
    }
}

static void cfg_link_status(const struct corosync_knet_link_status_v1 *m) {
    puts("[[link_status]]");
    NUMBER(enabled);
    NUMBER(connected);
    NUMBER(dynconnected);
    NUMBER(mtu);
    STRING(src_ipaddr);
    STRING(dst_ipaddr);
}

static void cfg_node_status(const struct corosync_cfg_node_status_v1 *m) {
    NUMBER(version);
    NUMBER(nodeid);
    NUMBER(reachable);
    NUMBER(remote);
    NUMBER(external);
    NUMBER(onwire_min);
    NUMBER(onwire_max);
    NUMBER(onwire_ver);
    for (size_t i = 0; i < CFG_MAX_LINKS; i++)
        cfg_link_status(&m->link_status[i]);
}

static void cfg(void) {
    MESSAGE("ringstatusget response", res_lib_cfg_ringstatusget) {
        NUMBER(interface_count);
        for (size_t i = 0; i < m->interface_count; i++) {
            puts("[[interfaces]]");
            string("interface_name", m->interface_name[i], sizeof m->interface_name[i]);
            string("interface_status", m->interface_status[i], sizeof m->interface_status[i]);
        }
    }
    MESSAGE("killnode request", req_lib_cfg_killnode) {
        NUMBER(nodeid);
        number("reason_length", m->reason.length);
        NAME(reason);
    }
    MESSAGE("tryshutdown request", req_lib_cfg_tryshutdown) {
        NUMBER(flags);
    }
    MESSAGE("replytoshutdown request", req_lib_cfg_replytoshutdown) {
        NUMBER(response);
    }
    MESSAGE("get_node_addrs request", req_lib_cfg_get_node_addrs) {
        NUMBER(nodeid);
    }
    MESSAGE("get_node_addrs response", res_lib_cfg_get_node_addrs) {
        NUMBER(family);
        NUMBER(num_addrs);
        remaining_bytes("addrs", m->addrs);
    }
    MESSAGE("local_get response", res_lib_cfg_local_get) {
        NUMBER(local_nodeid);
    }
    MESSAGE("nodestatusget request", req_lib_cfg_nodestatusget) {
        NUMBER(nodeid);
        NUMBER(version);
    }
    MESSAGE("nodestatusget response", res_lib_cfg_nodestatusget_v1) {
        cfg_node_status(&m->node_status);
    }
    MESSAGE("trackstart request", req_lib_cfg_trackstart) {
        NUMBER(track_flags);
    }
    MESSAGE("testshutdown event", res_lib_cfg_testshutdown) {
        NUMBER(flags);
    }
}

static void cpg_description(const mar_cpg_iteration_description_t *m) {
    NAME(group);
    NUMBER(nodeid);
    NUMBER(pid);
}

static void cpg(void) {
    MESSAGE("join request", req_lib_cpg_join) {
        NAME(group_name);
        NUMBER(pid);
        NUMBER(flags);
    }
    MESSAGE("leave request", req_lib_cpg_leave) {
        NAME(group_name);
        NUMBER(pid);
    }
    MESSAGE("mcast request", req_lib_cpg_mcast) {
        NUMBER(guarantee);
        NUMBER(msglen);
        BYTES(message, msglen);
    }
    MESSAGE("membership request", req_lib_cpg_membership_get) {
        NAME(group_name);
    }
    MESSAGE("membership response", res_lib_cpg_membership_get) {
        NUMBER(member_count);
        /* corosync leaves each entry's reason uninitialized. */
        printf("member_list = [");
        for (size_t i = 0; i < m->member_count; i++)
            printf("{ nodeid = %u, pid = %u }, ", m->member_list[i].nodeid, m->member_list[i].pid);
        puts("]");
    }
    MESSAGE("local_get response", res_lib_cpg_local_get) {
        NUMBER(local_nodeid);
    }
    MESSAGE("iteration_initialize request", req_lib_cpg_iterationinitialize) {
        /* libcpg leaves the name uninitialized unless the iteration is over one group. */
        bytes("group_name", &m->group_name, sizeof m->group_name);
        NUMBER(iteration_type);
    }
    MESSAGE("iteration_initialize response", res_lib_cpg_iterationinitialize) {
        NUMBER(iteration_handle);
    }
    MESSAGE("iteration_next request", req_lib_cpg_iterationnext) {
        NUMBER(iteration_handle);
    }
    MESSAGE("iteration_next response", res_lib_cpg_iterationnext) {
        cpg_description(&m->description);
    }
    MESSAGE("iteration_finalize request", req_lib_cpg_iterationfinalize) {
        NUMBER(iteration_handle);
    }
    MESSAGE("partial_mcast request", req_lib_cpg_partial_mcast) {
        NUMBER(guarantee);
        NUMBER(msglen);
        NUMBER(fraglen);
        NUMBER(type);
        BYTES(message, fraglen);
    }
    MESSAGE("confchg_callback event", res_lib_cpg_confchg_callback) {
        NAME(group_name);
        NUMBER(member_list_entries);
        NUMBER(joined_list_entries);
        NUMBER(left_list_entries);
        /* The lists have the order in which lib/cpg.c reads them, which is not that of their counts. */
        const mar_cpg_address_t *left = m->member_list + m->member_list_entries;
        const mar_cpg_address_t *joined = left + m->left_list_entries;
        cpg_addresses("member_list", m->member_list, m->member_list_entries);
        cpg_addresses("left_list", left, m->left_list_entries);
        cpg_addresses("joined_list", joined, m->joined_list_entries);
    }
    MESSAGE("deliver_callback event", res_lib_cpg_deliver_callback) {
        NAME(group_name);
        NUMBER(msglen);
        NUMBER(nodeid);
        NUMBER(pid);
        BYTES(message, msglen);
    }
    MESSAGE("totem_confchg_callback event", res_lib_cpg_totem_confchg_callback) {
        NUMBER(ring_id.nodeid);
        NUMBER(ring_id.seq);
        NUMBER(member_list_entries);
        node_ids("member_list", m->member_list, m->member_list_entries);
    }
    MESSAGE("partial_deliver_callback event", res_lib_cpg_partial_deliver_callback) {
        NAME(group_name);
        NUMBER(msglen);
        NUMBER(fraglen);
        NUMBER(nodeid);
        NUMBER(pid);
        NUMBER(type);
        BYTES(message, fraglen);
    }
}

/* Prints a message's header. Returns false for an error response, whose body is not valid. */
static bool header(const char *service) {
    if (strstr(message, " request")) {
        const struct qb_ipc_request_header *m = (void *)frame;
        NUMBER(id);
        NUMBER(size);
        return true;
    }
    const struct qb_ipc_response_header *m = (void *)frame;
    NUMBER(id);
    NUMBER(size);
    /* cpg doesn't always initialize the error of a delivery, so the specification treats it as padding. */
    if (!strstr(message, "deliver_callback"))
        NUMBER(error);
    if (strstr(message, " event"))
        return true;
    if (strcmp(service, "setup") == 0)
        return m->error == 0;
    return m->error == CS_OK;
}

/* --- Shared memory --- */

struct ring_header {
    uint32_t write_pt, read_pt, word_size;
    char hdr_path[PATH_MAX], data_path[PATH_MAX];
    int32_t ref_count;
    sem_t posted_sem;
    int32_t flow_control;
};

static void ring_header(const struct ring_header *m) {
    NUMBER(write_pt);
    NUMBER(read_pt);
    NUMBER(word_size);
    STRING(hdr_path);
    STRING(data_path);
    NUMBER(ref_count);
    bytes("posted_sem", &m->posted_sem, sizeof m->posted_sem);
    NUMBER(flow_control);
}

static void chunk_header(const uint32_t *words) {
    number("size", words[0]);
    number("magic", words[1]);
}

static void control_block(const int32_t *words) {
    number("request.sent", words[0]);
    number("request.flow_control", words[1]);
    number("response.sent", words[2]);
    number("response.flow_control", words[3]);
    number("event.sent", words[4]);
    number("event.flow_control", words[5]);
}

static const struct {
    const char *name;
    void (*print_body)(void);
} services[] = {
    {"setup", setup}, {"votequorum", votequorum}, {"quorum", quorum}, {"cmap", cmap}, {"cfg", cfg}, {"cpg", cpg},
};

int main(int argc, char **argv) {
    if (argc != 3)
        return 2;
    const char *service = argv[1];
    message = argv[2];
    frame_size = fread(frame, 1, sizeof frame, stdin);

    if (is("ring header")) {
        ring_header((void *)frame);
    } else if (is("chunk header")) {
        chunk_header((void *)frame);
    } else if (is("control block")) {
        control_block((void *)frame);
    } else if (header(service)) {
        for (size_t i = 0; i < sizeof services / sizeof *services; i++) {
            if (strcmp(service, services[i].name) == 0)
                services[i].print_body();
        }
    }
    return 0;
}
