# promtool test rules contrib/monitoring/alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: without quorum for longer than a membership change takes
    interval: 15s
    input_series:
      - {series: 'ha_cluster_corosync_quorate{job="c", instance="a"}', values: '1 1 0 1 1 0x10'}
    alert_rule_test:
      - {eval_time: 30s, alertname: QuorumLost}
      - eval_time: 2m
        alertname: QuorumLost
        exp_alerts:
          - exp_labels: {severity: critical, job: c, instance: a}
            exp_annotations: {summary: a has no quorum, description: Run votequorum-ipc status on that node for the reason.}
  - name: unknown is not lost
    interval: 15s
    input_series:
      - {series: 'ha_cluster_corosync_quorate{job="c", instance="a"}', values: '1 _x20'}
      - {series: 'ha_cluster_scrape_success{job="c", instance="a", collector="corosync"}', values: '1 0x20'}
    alert_rule_test:
      - {eval_time: 3m, alertname: QuorumLost}
      - eval_time: 3m
        alertname: QuorumUnknown
        exp_alerts:
          - exp_labels: {severity: critical, job: c, instance: a, collector: corosync}
            exp_annotations:
              summary: quorum is unknown on a
              description: corosync is not running, is hung, denies access to the exporter, or cannot decide quorum.
  - name: an ordinary failover, and nodes that cannot agree on a membership
    interval: 15s
    input_series:
      - {series: 'ha_cluster_corosync_undecided_memberships{job="c", instance="a"}', values: '0 1 0x20'}
      - {series: 'ha_cluster_corosync_undecided_memberships{job="c", instance="b"}', values: '0 1+3x20'}
    alert_rule_test:
      - eval_time: 2m
        alertname: QuorumUndecided
        exp_alerts:
          - exp_labels: {severity: critical, job: c, instance: b}
            exp_annotations:
              summary: the membership of b changes without a quorum decision
              description: "Some nodes cannot reach each other or keep restarting, or a quorum device is hung. Programs that use cpg are blocked. Run votequorum-ipc links on each node."
  - name: an unreadable node list, and a corosync that is down
    interval: 15s
    input_series:
      - {series: 'ha_cluster_corosync_service_up{job="c", instance="a", service="cmap"}', values: '0x20'}
      - {series: 'ha_cluster_scrape_success{job="c", instance="a", collector="corosync"}', values: '1x20'}
      - {series: 'ha_cluster_corosync_service_up{job="c", instance="b", service="cmap"}', values: '0x20'}
      - {series: 'ha_cluster_scrape_success{job="c", instance="b", collector="corosync"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 3m
        alertname: QuorumExporterDown
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a, service: cmap}
            exp_annotations:
              summary: the exporter on a cannot read from corosync's cmap service
              description: Alerts about missing nodes, the margin or links may not fire. Run votequorum-ipc status on that node for the reason.
  - name: an exporter that has gone
    interval: 15s
    input_series:
      - {series: 'up{job="c", instance="a"}', values: '1 0x20'}
      - {series: 'up{job="other", instance="b"}', values: '0x20'}
      - {series: 'ha_cluster_scrape_success{job="c", instance="a", collector="corosync"}', values: '1 stale'}
    alert_rule_test:
      - eval_time: 4m
        alertname: QuorumExporterDown
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a}
            exp_annotations:
              summary: the exporter on a is not responding
              description: It is not running, it is unreachable, or its textfile is missing.
  - name: a file whose exporter was killed
    interval: 1m
    input_series:
      - {series: 'ha_cluster_corosync_asked_timestamp_seconds{job="c", instance="a"}', values: '0x20'}
      - {series: 'ha_cluster_corosync_asked_timestamp_seconds{job="c", instance="b"}', values: '0+60x20'}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuorumMetricsOld}
      - eval_time: 6m
        alertname: QuorumMetricsOld
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a}
            exp_annotations:
              summary: quorum metrics from a are stale
              description: The exporter that wrote the textfile was killed, or the clocks are out of sync.
  - name: no margin, except on a cluster of one node
    interval: 15s
    input_series:
      - {series: 'ha_cluster_corosync_margin_nodes{job="c", instance="a"}', values: '0x20'}
      - {series: 'ha_cluster_corosync_node_member{job="c", instance="a", node_id="1", node="a", local="true"}', values: '1x20'}
      - {series: 'ha_cluster_corosync_node_member{job="c", instance="a", node_id="2", node="b", local="false"}', values: '0x20'}
      - {series: 'ha_cluster_corosync_margin_nodes{job="one", instance="z"}', values: '0x20'}
      - {series: 'ha_cluster_corosync_node_member{job="one", instance="z", node_id="1", node="z", local="true"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 4m
        alertname: QuorumMarginZero
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a}
            exp_annotations:
              summary: a would lose quorum on the next failure
              description: A node is missing, the quorum device does not vote, or the configuration has no votes to spare. Run votequorum-ipc health on that node.
  - name: a node that is missing for longer than a restart takes
    interval: 1m
    input_series:
      - {series: 'ha_cluster_corosync_node_member{job="c", instance="a", node_id="2", node="b", local="false"}', values: '1 0x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: QuorumNodeMissing}
      - eval_time: 8m
        alertname: QuorumNodeMissing
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a, node_id: "2", node: b, local: "false"}
            exp_annotations: {summary: b is not in the membership of a}
  - name: a device that votes for no node; in another cluster it is on standby on one node, and dead on the other
    interval: 15s
    input_series:
      - {series: 'ha_cluster_corosync_device_voting{job="c", instance="a"}', values: '1 0x20'}
      - {series: 'ha_cluster_corosync_device_alive{job="c", instance="a"}', values: '1x20'}
      - {series: 'ha_cluster_corosync_device_voting{job="d", instance="e"}', values: '1x20'}
      - {series: 'ha_cluster_corosync_device_voting{job="d", instance="f"}', values: '0x20'}
      - {series: 'ha_cluster_corosync_device_voting{job="d", instance="g"}', values: '0x20'}
      - {series: 'ha_cluster_corosync_device_alive{job="d", instance="f"}', values: '1x20'}
      - {series: 'ha_cluster_corosync_device_alive{job="d", instance="g"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 4m
        alertname: QuorumDeviceNotVoting
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a}
            exp_annotations:
              summary: the quorum device is not casting a vote for a
              description: &device It is stopped or hung, cannot reach qnetd or its storage, or votes no. Check its log on that node.
          - exp_labels: {severity: warning, job: d, instance: g}
            exp_annotations: {summary: the quorum device is not casting a vote for g, description: *device}
  - name: a device on standby, and one that cannot reach its store
    interval: 15s
    input_series:
      - {series: 'ha_cluster_corosync_device_voting{job="c", instance="a"}', values: '1x20'}
      - {series: 'ha_cluster_corosync_device_voting{job="c", instance="b"}', values: '0x20'}
      - {series: 'ha_cluster_corosync_device_voting{job="c", instance="d"}', values: '0x20'}
      - {series: 'ha_cluster_corosync_device_failing{job="c", instance="b"}', values: '0x20'}
      - {series: 'ha_cluster_corosync_device_failing{job="c", instance="d"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 4m
        alertname: QuorumDeviceNotVoting
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: d}
            exp_annotations: {summary: the quorum device is not casting a vote for d, description: *device}
  - name: a link of a member is down, and so are those of a node that has left
    interval: 15s
    input_series:
      - {series: 'ha_cluster_corosync_link_connected{job="c", instance="a", node_id="2", node="b", link="1"}', values: '1 0x20'}
      - {series: 'ha_cluster_corosync_node_member{job="c", instance="a", node_id="2", node="b", local="false"}', values: '1x20'}
      - {series: 'ha_cluster_corosync_link_connected{job="c", instance="a", node_id="3", node="d", link="1"}', values: '0x20'}
      - {series: 'ha_cluster_corosync_node_member{job="c", instance="a", node_id="3", node="d", local="false"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 3m
        alertname: CorosyncLinkDown
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: a, node_id: "2", node: b, link: "1"}
            exp_annotations:
              summary: link 1 from a to b is down
              description: The node is still a member over another link.
  - name: a link whose MTU is too small, and one that is down
    interval: 15s
    input_series:
      - {series: 'ha_cluster_corosync_link_connected{job="c", instance="a", node_id="2", node="b", link="0"}', values: '0x40'}
      - {series: 'ha_cluster_corosync_link_pongs_received_total{job="c", instance="a", node_id="2", node="b", link="0"}', values: '0+9x40'}
      - {series: 'ha_cluster_corosync_link_connected{job="c", instance="a", node_id="2", node="b", link="1"}', values: '1x8 0x32'}
      - {series: 'ha_cluster_corosync_link_pongs_received_total{job="c", instance="a", node_id="2", node="b", link="1"}', values: '0+9x8 81x32'}
    alert_rule_test:
      - eval_time: 7m
        alertname: CorosyncLinkWithoutData
        exp_alerts: &without_data
          - exp_labels: {severity: warning, job: c, instance: a, node_id: "2", node: b, link: "0"}
            exp_annotations:
              summary: link 0 from a to b carries heartbeats, but no data
              description: "Its MTU is probably too small. Run votequorum-ipc links on that node."
  - name: three nodes that leave, each with a token
    interval: 1m
    input_series:
      - {series: 'ha_cluster_corosync_token_losses_total{job="c", instance="a", state="operational"}', values: '0 1 2 3x20'}
      - {series: 'ha_cluster_corosync_node_member{job="c", instance="a", node_id="2", node="b", local="false"}', values: '1 0x22'}
      - {series: 'ha_cluster_corosync_node_member{job="c", instance="a", node_id="3", node="d", local="false"}', values: '1 1 0x21'}
      - {series: 'ha_cluster_corosync_node_member{job="c", instance="a", node_id="4", node="e", local="false"}', values: '1 1 1 0x20'}
    alert_rule_test:
      - {eval_time: 10m, alertname: CorosyncTokenLost}
  - name: a link that flaps, and the token that is lost with it
    interval: 1m
    input_series:
      - {series: 'ha_cluster_corosync_link_down_total{job="c", instance="a", node_id="2", node="b", link="1"}', values: '1+1x20'}
      - {series: 'ha_cluster_corosync_link_down_total{job="c", instance="a", node_id="2", node="b", link="0"}', values: '1x20'}
      - {series: 'ha_cluster_corosync_token_losses_total{job="c", instance="a", state="operational"}', values: '0+1x20'}
    alert_rule_test:
      - eval_time: 16m
        alertname: CorosyncLinkFlapping
        exp_alerts: &flapping
          - exp_labels: {severity: warning, job: c, instance: a, node_id: "2", node: b, link: "1"}
            exp_annotations: {summary: link 1 from a to b is flapping}
      - eval_time: 16m
        alertname: CorosyncTokenLost
        exp_alerts: &token_lost
          - exp_labels: {severity: warning, job: c, instance: a}
            exp_annotations:
              summary: a loses the token repeatedly
              description: "There are more token losses than node failures. Packets are being lost, or corosync is not scheduled in time."
  - name: three failures fire, but two don't
    interval: 16s
    input_series:
      - {series: 'ha_cluster_corosync_link_down_total{job="c", instance="twice", node_id="2", node="b", link="1"}', values: '1x80 2x20 3x30'}
      - {series: 'ha_cluster_corosync_token_losses_total{job="c", instance="twice", state="operational"}', values: '1x80 2x20 3x30'}
      - {series: 'ha_cluster_corosync_link_down_total{job="c", instance="a", node_id="2", node="b", link="1"}', values: '1x80 2x10 3x10 4x30'}
      - {series: 'ha_cluster_corosync_token_losses_total{job="c", instance="a", state="operational"}', values: '1x80 2x10 3x10 4x30'}
    alert_rule_test:
      - {eval_time: 30m, alertname: CorosyncLinkFlapping, exp_alerts: *flapping}
      - {eval_time: 30m, alertname: CorosyncTokenLost, exp_alerts: *token_lost}
  - name: three failures fire, but two don't, scraped once a minute
    interval: 1m
    input_series:
      - {series: 'ha_cluster_corosync_link_down_total{job="c", instance="twice", node_id="2", node="b", link="1"}', values: '1x20 2x3 3x10'}
      - {series: 'ha_cluster_corosync_token_losses_total{job="c", instance="twice", state="operational"}', values: '1x20 2x3 3x10'}
      - {series: 'ha_cluster_corosync_link_down_total{job="c", instance="a", node_id="2", node="b", link="1"}', values: '1x20 2x1 3x1 4x10'}
      - {series: 'ha_cluster_corosync_token_losses_total{job="c", instance="a", state="operational"}', values: '1x20 2x1 3x1 4x10'}
    alert_rule_test:
      - {eval_time: 30m30s, alertname: CorosyncLinkFlapping, exp_alerts: *flapping}
      - {eval_time: 30m30s, alertname: CorosyncTokenLost, exp_alerts: *token_lost}
  - name: a link whose MTU is too small, scraped once a minute
    interval: 1m
    input_series:
      - {series: 'ha_cluster_corosync_link_connected{job="c", instance="a", node_id="2", node="b", link="0"}', values: '0x10'}
      - {series: 'ha_cluster_corosync_link_pongs_received_total{job="c", instance="a", node_id="2", node="b", link="0"}', values: '0+36x10'}
      - {series: 'ha_cluster_corosync_link_connected{job="c", instance="a", node_id="2", node="b", link="1"}', values: '1x2 0x8'}
      - {series: 'ha_cluster_corosync_link_pongs_received_total{job="c", instance="a", node_id="2", node="b", link="1"}', values: '0+36x2 90x8'}
    alert_rule_test:
      - {eval_time: 6m30s, alertname: CorosyncLinkWithoutData, exp_alerts: *without_data}
  - name: one node's configuration differs; another cluster's may
    interval: 1m
    input_series:
      - {series: 'ha_cluster_corosync_configuration_checksum{job="c", instance="a"}', values: '7x20'}
      - {series: 'ha_cluster_corosync_configuration_checksum{job="c", instance="b"}', values: '8x20'}
      - {series: 'ha_cluster_corosync_configuration_checksum{job="d", instance="e"}', values: '9x20'}
      - {series: 'ha_cluster_corosync_configuration_warning{job="d", instance="e", warning="unlisted_member"}', values: '1x20'}
      - {series: 'ha_cluster_corosync_configuration_warning{job="d", instance="e", warning="two_node_with_more"}', values: '0x20'}
      - {series: 'ha_cluster_corosync_quorum_votes{job="c", instance="a", type="expected_votes"}', values: '3x20'}
      - {series: 'ha_cluster_corosync_quorum_votes{job="c", instance="b", type="expected_votes"}', values: '3x20'}
      - {series: 'ha_cluster_corosync_quorum_votes{job="d", instance="e", type="expected_votes"}', values: '3x20'}
      - {series: 'ha_cluster_corosync_quorum_votes{job="d", instance="f", type="expected_votes"}', values: '2x20'}
    alert_rule_test:
      - eval_time: 15m
        alertname: CorosyncConfigurationDiffers
        exp_alerts:
          - exp_labels: {severity: warning, job: c}
            exp_annotations: {summary: corosync's configuration is not the same on all nodes of c}
      - eval_time: 15m
        alertname: CorosyncExpectedVotesDiffer
        exp_alerts:
          - exp_labels: {severity: warning, job: d}
            exp_annotations:
              summary: nodes of d expect different numbers of votes
              description: Their quorum thresholds differ. Run votequorum-ipc setexpected to set the same value on all members.
      - eval_time: 15m
        alertname: CorosyncConfigurationWarning
        exp_alerts:
          - exp_labels: {severity: warning, job: d, instance: e, warning: unlisted_member}
            exp_annotations:
              summary: unlisted_member on e
              description: Run votequorum-ipc health on that node for details.
  - interval: 30s
    input_series:
      - series: 'ha_cluster_corosync_node_member{job="c", instance="one", node_id="1", node="one", local="true"}'
        values: 1x20
      - series: 'ha_cluster_corosync_node_member{job="c", instance="two", node_id="2", node="two", local="true"}'
        values: 1x20
      - series: 'ha_cluster_corosync_link_connected{job="c", instance="one", node_id="2", node="two", link="0"}'
        values: 1x20
      - series: 'ha_cluster_corosync_link_connected{job="c", instance="two", node_id="1", node="one", link="0"}'
        values: 1x4 0x16
      - series: 'ha_cluster_corosync_link_connected{job="c", instance="one", node_id="2", node="two", link="1"}'
        values: 1x4 0x16
      - series: 'ha_cluster_corosync_link_connected{job="c", instance="two", node_id="1", node="one", link="1"}'
        values: 1x4 0x16
    alert_rule_test:
      - eval_time: 2m
        alertname: CorosyncLinkAsymmetric
        exp_alerts: []
      - eval_time: 6m
        alertname: CorosyncLinkAsymmetric
        exp_alerts:
          - exp_labels: {severity: warning, job: c, instance: one, node_id: "2", node: two, link: "0", self: "1"}
            exp_annotations:
              summary: "one receives from two on link 0, but not vice versa"
              description: "The two ends of the link report different states."
  - name: a stalled ring retransmits until the network is repaired
    interval: 15s
    input_series:
      # One stuck message is retransmitted once per token rotation. This is the rate of a real three-node ring.
      - {series: 'ha_cluster_corosync_retransmits_total{job="c", instance="a"}', values: '0+22x40 880x20'}
    alert_rule_test:
      - {eval_time: 4m, alertname: CorosyncRetransmitting}
      - eval_time: 6m
        alertname: CorosyncRetransmitting
        exp_alerts: &retransmitting
          - exp_labels: {severity: warning, job: c, instance: a}
            exp_annotations:
              summary: a keeps retransmitting messages
              description: Messages to another node are being lost, so programs that use cpg may be slow or blocked despite quorum. Check the switch ports and interfaces of all nodes for dropped packets.
      - {eval_time: 13m, alertname: CorosyncRetransmitting}
  - name: a stalled ring with a token timeout of 30 seconds, scraped once a minute
    interval: 1m
    input_series:
      - {series: 'ha_cluster_corosync_retransmits_total{job="c", instance="a"}', values: '0+10x10'}
    alert_rule_test:
      - {eval_time: 8m, alertname: CorosyncRetransmitting, exp_alerts: *retransmitting}
  - name: packet loss also makes some scrapes fail, at one scrape a minute
    interval: 1m
    input_series:
      - {series: 'ha_cluster_corosync_retransmits_total{job="c", instance="a"}', values: '0+60x3 _ 300+60x3 _ 600+60x3'}
    alert_rule_test:
      - {eval_time: 12m, alertname: CorosyncRetransmitting, exp_alerts: *retransmitting}
  - name: occasional retransmits, a burst during a failover, and a restart
    interval: 1m
    input_series:
      - {series: 'ha_cluster_corosync_retransmits_total{job="c", instance="occasional"}', values: '0+3x15'}
      - {series: 'ha_cluster_corosync_retransmits_total{job="c", instance="burst"}', values: '0 0 5000 9000x12'}
      - {series: 'ha_cluster_corosync_retransmits_total{job="c", instance="restart"}', values: '9000x3 _ 40x10'}
    promql_expr_test:
      - {eval_time: 15m, expr: 'count_over_time(ALERTS{alertstate="firing"}[15m])', exp_samples: []}
