# Alert rules for votequorum-ipc exporter. All nodes of a cluster must share one job label.
# The scrape interval must be at most one minute, because a range of two minutes needs two samples.
# Tests: promtool test rules contrib/monitoring/alerts_test.yml
groups:
  - name: corosync quorum
    rules:
      - alert: QuorumLost
        expr: ha_cluster_corosync_quorate == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no quorum"
          description: "Run votequorum-ipc status on that node for the reason."
      - alert: QuorumUnknown
        expr: ha_cluster_scrape_success{collector="corosync"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "quorum is unknown on {{ $labels.instance }}"
          description: "corosync is not running, is hung, denies access to the exporter, or cannot decide quorum."
      - alert: QuorumUndecided
        expr: ha_cluster_corosync_undecided_memberships > 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "the membership of {{ $labels.instance }} changes without a quorum decision"
          description: "Some nodes cannot reach each other or keep restarting, or a quorum device is hung. Programs that use cpg are blocked. Run votequorum-ipc links on each node."
      - alert: QuorumExporterDown
        # Also fires, with a service label, if only a part of the exporter's data is missing.
        expr: |
          (
            max by (job, instance) (max_over_time(ha_cluster_scrape_success{collector="corosync"}[1d]))
            unless on (job, instance) ha_cluster_scrape_success{collector="corosync"}
          )
          or
          (
            ha_cluster_corosync_service_up == 0
            and on (job, instance) ha_cluster_scrape_success{collector="corosync"} == 1
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the exporter on {{ $labels.instance }} {{ if $labels.service }}cannot read from corosync's {{ $labels.service }} service{{ else }}is not responding{{ end }}"
          description: "{{ if $labels.service }}Alerts about missing nodes, the margin or links may not fire. Run votequorum-ipc status on that node for the reason.{{ else }}It is not running, it is unreachable, or its textfile is missing.{{ end }}"
      - alert: QuorumMetricsOld
        expr: time() - ha_cluster_corosync_asked_timestamp_seconds > 300
        labels: {severity: warning}
        annotations:
          summary: "quorum metrics from {{ $labels.instance }} are stale"
          description: "The exporter that wrote the textfile was killed, or the clocks are out of sync."
      - alert: QuorumMarginZero
        # Quorum depends on one of several nodes, or on the device. Excludes clusters where a standby device can take
        # over the vote. corosync-qdevice, whose name is Qdevice, is never on standby.
        expr: |
          (
            (
              ha_cluster_corosync_margin_nodes == 0
              and on (job, instance) count by (job, instance) (ha_cluster_corosync_node_member) > 1
            )
            or
            (
              ha_cluster_corosync_margin_nodes
              and on (job, instance) ha_cluster_corosync_device_voting == 1
              and on (job, instance)
                sum by (job, instance) (ha_cluster_corosync_member_votes{node_id!="0"})
                < on (job, instance) ha_cluster_corosync_quorum_votes{type="quorum"}
            )
          )
          unless on (job)
          (
            ha_cluster_corosync_device_alive == 1
            and on (job, instance) ha_cluster_corosync_device_voting == 0
            and on (job, instance) ha_cluster_corosync_quorate == 1
            and on (job) (
              ha_cluster_corosync_device_voting == 1
              unless on (job, instance) ha_cluster_corosync_member_votes{node_id="0", node="Qdevice"}
            )
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} would lose quorum on the next failure"
          description: "A node is missing, the quorum device does not vote, or the configuration has no votes to spare. Run votequorum-ipc health on that node."
      - alert: QuorumNodeMissing
        expr: ha_cluster_corosync_node_member == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is not in the membership of {{ $labels.instance }}"
      - alert: QuorumDeviceNotVoting
        expr: |
          ha_cluster_corosync_device_alive == 0
          or
          ha_cluster_corosync_device_failing == 1
          or
          (
            ha_cluster_corosync_device_voting == 0
            unless on (job) (
              ha_cluster_corosync_device_voting == 1
              unless on (job, instance) ha_cluster_corosync_member_votes{node_id="0", node="Qdevice"}
            )
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the quorum device is not casting a vote for {{ $labels.instance }}"
          description: "It is stopped or hung, cannot reach qnetd or its storage, or votes no. Check its log on that node."
      - alert: CorosyncLinkDown
        expr: |
          ha_cluster_corosync_link_connected == 0
          and on (job, instance, node_id) ha_cluster_corosync_node_member == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "link {{ $labels.link }} from {{ $labels.instance }} to {{ $labels.node }} is down"
          description: "The node is still a member over another link."
      - alert: CorosyncLinkWithoutData
        expr: |
          ha_cluster_corosync_link_connected == 0
          and increase(ha_cluster_corosync_link_pongs_received_total[2m]) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "link {{ $labels.link }} from {{ $labels.instance }} to {{ $labels.node }} carries heartbeats, but no data"
          description: "Its MTU is probably too small. Run votequorum-ipc links on that node."
      - alert: CorosyncLinkAsymmetric
        # Both sides label each link with the reporting node's id, as "self". The second side then swaps "self"
        # and "node_id", so that a link is matched with the report from its other end.
        expr: |
          (
            ha_cluster_corosync_link_connected
            * on (job, instance) group_left (self)
            label_replace(ha_cluster_corosync_node_member{local="true"}, "self", "$1", "node_id", "(.+)")
          ) == 1
          and on (job, self, node_id, link)
          (
            label_replace(
              label_replace(
                label_replace(
                  ha_cluster_corosync_link_connected
                  * on (job, instance) group_left (self)
                  label_replace(ha_cluster_corosync_node_member{local="true"}, "self", "$1", "node_id", "(.+)"),
                  "other", "$1", "node_id", "(.+)"
                ),
                "node_id", "$1", "self", "(.+)"
              ),
              "self", "$1", "other", "(.+)"
            )
          ) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} receives from {{ $labels.node }} on link {{ $labels.link }}, but not vice versa"
          description: "The two ends of the link report different states."
      - alert: CorosyncLinkFlapping
        # increase() extrapolates, so two failures give slightly more than 2.
        expr: increase(ha_cluster_corosync_link_down_total[15m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: "link {{ $labels.link }} from {{ $labels.instance }} to {{ $labels.node }} is flapping"
      - alert: CorosyncTokenLost
        expr: |
          sum by (job, instance) (increase(ha_cluster_corosync_token_losses_total[15m]))
          - on (job, instance) (
            sum by (job, instance) (changes(ha_cluster_corosync_node_member[15m]))
            or sum by (job, instance) (ha_cluster_corosync_token_losses_total * 0)
          )
          >= 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} loses the token repeatedly"
          description: "There are more token losses than node failures. Packets are being lost, or corosync is not scheduled in time."
      - alert: CorosyncRetransmitting
        # One stuck message blocks all later ones, yet is only retransmitted about five times per token timeout.
        # So the threshold is low, and the duration excludes bursts.
        expr: rate(ha_cluster_corosync_retransmits_total[3m]) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps retransmitting messages"
          description: "Messages to another node are being lost, so programs that use cpg may be slow or blocked despite quorum. Check the switch ports and interfaces of all nodes for dropped packets."
      - alert: CorosyncConfigurationDiffers
        expr: |
          count by (job) (
            count by (job, value) (
              count_values by (job) ("value", ha_cluster_corosync_configuration_checksum)
            )
          ) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "corosync's configuration is not the same on all nodes of {{ $labels.job }}"
      - alert: CorosyncExpectedVotesDiffer
        expr: |
          count by (job) (
            count by (job, value) (
              count_values by (job) ("value", ha_cluster_corosync_quorum_votes{type="expected_votes"})
            )
          ) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "nodes of {{ $labels.job }} expect different numbers of votes"
          description: "Their quorum thresholds differ. Run votequorum-ipc setexpected to set the same value on all members."
      - alert: CorosyncConfigurationWarning
        expr: ha_cluster_corosync_configuration_warning == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.warning }} on {{ $labels.instance }}"
          description: "Run votequorum-ipc health on that node for details."
