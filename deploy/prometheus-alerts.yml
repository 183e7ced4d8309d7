# Generated from cluster-tests/monitoring/rules.py. See node/docs/operate/runbook.md.
groups:
- name: mainstay-availability
  rules:
  - alert: MainstayNodeDown
    expr: |-
      up{job=~"mainstay.*"} == 0
      or max by (job, namespace, service) (sum without (role) (mainstay_raft_members{job=~"mainstay.*"})) > count by (job, namespace, service) (up{job=~"mainstay.*"})
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: A node is down
      description: '{{ if $labels.instance }}{{ or $labels.pod $labels.instance }} cannot be scraped.{{ else }}The cluster has {{ $value }} members, and Prometheus has no target for some of them.{{ end }}'
      runbook_url: node/docs/operate/runbook.md#mainstaynodedown
  - alert: MainstayServesNobody
    expr: |-
      (count by (job, namespace, service) (last_over_time(up{job=~"mainstay.*"}[1h])) unless max by (job, namespace, service) (mainstay_raft_has_leader{job=~"mainstay.*"}) == 1)
      or max by (job, namespace, service) (mainstay_cluster_clock_seconds{job=~"mainstay.*"})
        == max by (job, namespace, service) (mainstay_cluster_clock_seconds{job=~"mainstay.*"} offset 3m)
      or on () absent(up{job=~"mainstay.*"})
    for: 2m
    labels:
      severity: critical
    annotations:
      summary: The cluster serves no clients
      description: No node that Prometheus can scrape has a quorum, or the cluster commits nothing.
      runbook_url: node/docs/operate/runbook.md#mainstayservesnobody
  - alert: MainstayNodeWithoutQuorum
    expr: max without (group_kind) (mainstay_raft_has_leader{job=~"mainstay.*"}) == 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: A node has no quorum
      description: '{{ or $labels.pod $labels.instance }} knows no leader with a quorum, and serves no clients.'
      runbook_url: node/docs/operate/runbook.md#mainstaynodewithoutquorum
  - alert: MainstayDataGroupUnavailable
    expr: max by (job, namespace, service, group) (mainstay_data_group_unavailable{job=~"mainstay.*"}) == 1
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: A data group has no quorum
      description: Publishes that need data group {{ $labels.group }} wait, and its backlog is not delivered.
      runbook_url: node/docs/operate/runbook.md#mainstaydatagroupunavailable
  - alert: MainstayRepartitioningStuck
    expr: max by (job, namespace, service) (mainstay_spools_repartitioning{job=~"mainstay.*"}) > 0
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: A change of data groups is unfinished
      description: '{{ $value }} spools have yet to follow their label or the number of data groups.'
      runbook_url: node/docs/operate/runbook.md#mainstayrepartitioningstuck
  - alert: MainstayNodesRefuseEachOther
    expr: increase(mainstay_peer_refusals_total{job=~"mainstay.*", reason!="handshake"}[5m]) > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: Nodes refuse each other's connections
      description: '{{ or $labels.pod $labels.instance }} and a peer refuse each other: {{ $labels.reason }}.'
      runbook_url: node/docs/operate/runbook.md#mainstaynodesrefuseeachother
  - alert: MainstayLeaderFlapping
    expr: max by (job, namespace, service) (increase(mainstay_raft_leader_changes_total{job=~"mainstay.*"}[15m])) > 7
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: The leader changes often
      description: The leader changed {{ printf "%.0f" $value }} times in 15 minutes.
      runbook_url: node/docs/operate/runbook.md#mainstayleaderflapping
  - alert: MainstayNodeLags
    expr: max by (job, namespace, service, peer) (mainstay_raft_replication_lag_entries{job=~"mainstay.*"}) > 10000
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: A node is over 10,000 log entries behind
      description: '{{ $labels.peer }} is {{ $value | humanize }} log entries behind the leader.'
      runbook_url: node/docs/operate/runbook.md#mainstaynodelags
  - alert: MainstayNodeDiverged
    expr: mainstay_consistency_diverged{job=~"mainstay.*"} == 1
    labels:
      severity: critical
    annotations:
      summary: A node's state differs from the majority's
      description: '{{ or $labels.pod $labels.instance }} is out of service until it is replaced.'
      runbook_url: node/docs/operate/runbook.md#mainstaynodediverged
  - alert: MainstayStatesConflict
    expr: max by (job, namespace, service) (mainstay_consistency_conflict{job=~"mainstay.*"}) == 1
    labels:
      severity: critical
    annotations:
      summary: The states of the nodes differ, and no majority agrees
      description: Clients may see different data on each node.
      runbook_url: node/docs/operate/runbook.md#mainstaystatesconflict
  - alert: MainstayDrainStuck
    expr: mainstay_draining{job=~"mainstay.*"} == 1
    for: 30m
    labels:
      severity: warning
    annotations:
      summary: A node stays drained
      description: '{{ or $labels.pod $labels.instance }} has accepted no clients for 30 minutes because it is draining or drained.'
      runbook_url: node/docs/operate/runbook.md#mainstaydrainstuck
  - alert: MainstayVersionsDiffer
    expr: count by (job, namespace, service) (count by (job, namespace, service, version) (mainstay_build_info{job=~"mainstay.*"})) > 1
    for: 1h
    labels:
      severity: warning
    annotations:
      summary: An upgrade is unfinished
      description: The nodes run {{ $value }} different versions.
      runbook_url: node/docs/operate/runbook.md#mainstayversionsdiffer
- name: mainstay-resources
  rules:
  - alert: MainstayDiskNearlyFull
    expr: mainstay_disk_free_bytes{job=~"mainstay.*"} < 1.5 * mainstay_disk_needed_bytes{job=~"mainstay.*"}
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: Free disk space is below 1.5 times what a node needs
      description: '{{ or $labels.pod $labels.instance }} has {{ $value | humanize1024 }}B free.'
      runbook_url: node/docs/operate/runbook.md#mainstaydisknearlyfull
  - alert: MainstayStoresNothingMore
    expr: max by (job, namespace, service) (mainstay_disks_full{job=~"mainstay.*"}) == 1
    labels:
      severity: critical
    annotations:
      summary: The cluster refuses writes for lack of disk space
      description: New retained messages, queued messages, sessions and resources are refused.
      runbook_url: node/docs/operate/runbook.md#mainstaystoresnothingmore
  - alert: MainstayFsyncSlow
    expr: histogram_quantile(0.99, rate(mainstay_wal_fsync_duration_seconds_bucket{job=~"mainstay.*"}[5m])) > 0.5
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: The 99th percentile of fsync is above 0.5 s
      description: On {{ or $labels.pod $labels.instance }} it is {{ $value | humanizeDuration }}.
      runbook_url: node/docs/operate/runbook.md#mainstayfsyncslow
  - alert: MainstayMemoryNearlyFull
    expr: mainstay_memory_needed_bytes{job=~"mainstay.*"} / (mainstay_memory_limit_bytes{job=~"mainstay.*"} > 0) > 0.8
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: A node needs over 80% of its memory limit
      description: '{{ or $labels.pod $labels.instance }} needs {{ $value | humanizePercentage }} of its limit.'
      runbook_url: node/docs/operate/runbook.md#mainstaymemorynearlyfull
  - alert: MainstayMemoryFull
    expr: max by (job, namespace, service) (mainstay_memory_full{job=~"mainstay.*"}) == 1
    labels:
      severity: critical
    annotations:
      summary: The cluster refuses writes for lack of memory
      description: A node's memory limit is too low for the state to grow.
      runbook_url: node/docs/operate/runbook.md#mainstaymemoryfull
  - alert: MainstayCertificateEnds
    expr: mainstay_tls_certificate_not_after_timestamp_seconds{job=~"mainstay.*"} - time() < 14 * 86400
    labels:
      severity: warning
    annotations:
      summary: A certificate expires within 14 days
      description: The {{ $labels.listener }} certificate of {{ or $labels.pod $labels.instance }} {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}.
      runbook_url: node/docs/operate/runbook.md#mainstaycertificateends
  - alert: MainstayCertificateUnusable
    expr: sum without (result) (increase(mainstay_tls_certificate_reloads_total{job=~"mainstay.*", result="failed"}[15m])) > 0
    labels:
      severity: warning
    annotations:
      summary: A new certificate cannot be loaded
      description: '{{ or $labels.pod $labels.instance }} could not reload its {{ $labels.listener }} certificate, and kept the old one.'
      runbook_url: node/docs/operate/runbook.md#mainstaycertificateunusable
  - alert: MainstayApplyFails
    expr: mainstay_apply_failing{job=~"mainstay.*"} == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: The watched file cannot be applied
      description: '{{ or $labels.pod $labels.instance }} cannot read or apply its apply.file, so the cluster keeps its earlier users and integrations.'
      runbook_url: node/docs/operate/runbook.md#mainstayapplyfails
  - alert: MainstayBackupOverdue
    expr: time() - max by (job, namespace, service) (mainstay_last_backup_timestamp_seconds{job=~"mainstay.*"} > 0) > 8 * 86400
    for: 15m
    labels:
      severity: warning
    annotations:
      summary: Backups have stopped
      description: '{{ if $value }}The last backup is {{ $value | humanizeDuration }} old.{{ else }}The cluster has no backup.{{ end }}'
      runbook_url: node/docs/operate/runbook.md#mainstaybackupoverdue
  - alert: MainstayBackupFollowerBehind
    expr: |-
      time() - max by (job, namespace, service) (mainstay_backup_follower_timestamp_seconds{job=~"mainstay.*"})
      and time() > max by (job, namespace, service) (mainstay_backup_follower_deadline_seconds{job=~"mainstay.*"} > 0)
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: The continuous backup has stopped or lags
      description: A restore would lose the last {{ $value | humanizeDuration }}.
      runbook_url: node/docs/operate/runbook.md#mainstaybackupfollowerbehind
  - alert: MainstayClocksDiffer
    expr: mainstay_clock_difference_seconds{job=~"mainstay.*"} > 0.5
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: A node's clock is over 0.5 s from the leader's
      description: The clocks of {{ or $labels.pod $labels.instance }} and the leader differ by {{ $value | humanizeDuration }}.
      runbook_url: node/docs/operate/runbook.md#mainstayclocksdiffer
- name: mainstay-clients
  rules:
  - alert: MainstayOverloaded
    expr: mainstay_overloaded{job=~"mainstay.*"} == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: A node is overloaded
      description: '{{ or $labels.pod $labels.instance }} slows down or refuses work, with the cause {{ $labels.cause }}.'
      runbook_url: node/docs/operate/runbook.md#mainstayoverloaded
  - alert: MainstayConnectionsNearLimit
    expr: |-
      sum without (listener, protocol) (mainstay_connections{job=~"mainstay.*"}) / max without (listener) (mainstay_connections_limit{job=~"mainstay.*"}) > 0.8
      or mainstay_connection_files{job=~"mainstay.*"} / mainstay_connection_files_limit{job=~"mainstay.*"} > 0.8
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: A node uses over 80% of its connections or open files
      description: '{{ or $labels.pod $labels.instance }} is at {{ $value | humanizePercentage }} of its limit.'
      runbook_url: node/docs/operate/runbook.md#mainstayconnectionsnearlimit
  - alert: MainstayAuthFailures
    expr: |-
      (sum by (job, namespace, service, method) (rate(mainstay_authentications_total{job=~"mainstay.*", result!="ok"}[5m])) > 1)
      / sum by (job, namespace, service, method) (rate(mainstay_authentications_total{job=~"mainstay.*"}[5m])) > 0.2
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: Over 20% of logins fail, and more than one per second
      description: '{{ $value | humanizePercentage }} of the logins with the method {{ $labels.method }} fail.'
      runbook_url: node/docs/operate/runbook.md#mainstayauthfailures
  - alert: MainstayBridgeOffline
    expr: max by (job, namespace, service) (mainstay_bridges_offline{job=~"mainstay.*"}) > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: The bridge of another broker is offline
      description: '{{ $value }} bridges have lost their connection to this cluster.'
      runbook_url: node/docs/operate/runbook.md#mainstaybridgeoffline
  - alert: MainstayPublishSlow
    expr: histogram_quantile(0.99, rate(mainstay_publish_ack_duration_seconds_bucket{job=~"mainstay.*"}[5m])) > 1
    for: 10m
    labels:
      severity: warning
    annotations:
      summary: The 99th percentile from PUBLISH to PUBACK is above 1 s
      description: On {{ or $labels.pod $labels.instance }} it is {{ $value | humanizeDuration }}.
      runbook_url: node/docs/operate/runbook.md#mainstaypublishslow
  - alert: MainstayQueuesOverflow
    expr: sum by (job, namespace, service) (rate(mainstay_messages_dropped_total{job=~"mainstay.*", reason="queue_full"}[5m])) > 0
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: Full session queues drop messages
      description: Queues of persistent sessions drop {{ printf "%.2f" $value }} messages per second.
      runbook_url: node/docs/operate/runbook.md#mainstayqueuesoverflow
  - alert: MainstayMessagesDiscarded
    expr: sum by (job, namespace, service, reason) (increase(mainstay_messages_discarded_total{job=~"mainstay.*", reason!="spool_full"}[15m])) > 0
    labels:
      severity: warning
    annotations:
      summary: Stored messages were dropped before their delivery
      description: About {{ printf "%.0f" $value }} messages were lost in 15 minutes, with the reason {{ $labels.reason }}.
      runbook_url: node/docs/operate/runbook.md#mainstaymessagesdiscarded
  - alert: MainstayGroupLags
    expr: max by (job, namespace, service) (mainstay_group_backlog_age_seconds{job=~"mainstay.*"}) > 900
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: A shared subscription is over 15 minutes behind
      description: The slowest group is {{ $value | humanizeDuration }} behind.
      runbook_url: node/docs/operate/runbook.md#mainstaygrouplags
  - alert: MainstayGroupStalled
    expr: max by (job, namespace, service, cause) (mainstay_stalled_groups{job=~"mainstay.*"}) > 0
    labels:
      severity: warning
    annotations:
      summary: A shared subscription has a backlog and makes no progress
      description: '{{ $value }} groups are stalled, with the cause {{ $labels.cause }}.'
      runbook_url: node/docs/operate/runbook.md#mainstaygroupstalled
  - alert: MainstayIntegrationStalled
    expr: max by (job, namespace, service, cause) (mainstay_stalled_integrations{job=~"mainstay.*"}) > 0
    labels:
      severity: warning
    annotations:
      summary: An integration makes no progress
      description: '{{ $value }} integrations are stalled, with the cause {{ $labels.cause }}.'
      runbook_url: node/docs/operate/runbook.md#mainstayintegrationstalled
  - alert: MainstayBacklogFills
    expr: min by (job, namespace, service, kind, name, resource) (mainstay_backlog_time_left_seconds{job=~"mainstay.*"}) > 0 < 86400
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: A backlog will hold its publishers within a day
      description: '{{ $labels.name }} of {{ $labels.resource }} is full in {{ $value | humanizeDuration }}, unless it is consumed.'
      runbook_url: node/docs/operate/runbook.md#mainstaybacklogfills
  - alert: MainstayBacklogFull
    expr: min by (job, namespace, service, kind, name, resource) (mainstay_backlog_time_left_seconds{job=~"mainstay.*"}) == 0
    labels:
      severity: critical
    annotations:
      summary: A full backlog holds its publishers
      description: '{{ $labels.name }} of {{ $labels.resource }} is full.'
      runbook_url: node/docs/operate/runbook.md#mainstaybacklogfull
  - alert: MainstaySpoolsOverflow
    expr: sum by (job, namespace, service) (increase(mainstay_messages_dropped_total{job=~"mainstay.*", reason="spool_full"}[15m])) > 0
    labels:
      severity: critical
    annotations:
      summary: A full spool dropped messages
      description: Groups or integrations lost about {{ printf "%.0f" $value }} messages in 15 minutes.
      runbook_url: node/docs/operate/runbook.md#mainstayspoolsoverflow
  - alert: MainstaySpoolFileMissing
    expr: mainstay_spool_chunks_missing{job=~"mainstay.*"} > 0
    for: 5m
    labels:
      severity: critical
    annotations:
      summary: A spool file is missing or damaged, and no peer supplies it
      description: '{{ or $labels.pod $labels.instance }} lacks {{ $value }} spool files. Delivery stops at the first one.'
      runbook_url: node/docs/operate/runbook.md#mainstayspoolfilemissing
  - alert: MainstayStreamShortened
    expr: increase((max by (job, namespace, service, name, resource) (mainstay_stream_evicted_total{job=~"mainstay.*"}))[15m:1m]) > 0
    labels:
      severity: warning
    annotations:
      summary: A stream dropped messages before its own limits
      description: '{{ $labels.name }} of {{ $labels.resource }} lost about {{ printf "%.0f" $value }} messages in 15 minutes.'
      runbook_url: node/docs/operate/runbook.md#mainstaystreamshortened
  - alert: MainstayStreamReaderBehind
    expr: max by (job, namespace, service, name, resource, login, reader) (mainstay_stream_reader_retention_percent{job=~"mainstay.*"}) >= 80
    for: 2m
    labels:
      severity: warning
    annotations:
      summary: A stored position is about to be overtaken by retention
      description: '{{ $labels.reader }} of {{ $labels.login }} is at {{ $value }}% of the retention of {{ $labels.name }}.'
      runbook_url: node/docs/operate/runbook.md#mainstaystreamreaderbehind
- name: mainstay-integrations
  rules:
  - alert: MainstayIntegrationFails
    expr: max by (job, namespace, service, integration, name, resource) (mainstay_integration_failing{job=~"mainstay.*"}) == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: The target of an integration fails
      description: The target of {{ $labels.name }} ({{ $labels.integration }}) is unreachable or returns errors.
      runbook_url: node/docs/operate/runbook.md#mainstayintegrationfails
  - alert: MainstayIntegrationLags
    expr: |-
      max by (job, namespace, service, integration, name, resource) (mainstay_integration_backlog_age_seconds{job=~"mainstay.*"}) > 900
      unless max by (job, namespace, service, integration, name, resource) (mainstay_integration_paused{job=~"mainstay.*"}) == 1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: An integration that is not paused is over 15 minutes behind
      description: '{{ $labels.name }} ({{ $labels.integration }}) is {{ $value | humanizeDuration }} behind.'
      runbook_url: node/docs/operate/runbook.md#mainstayintegrationlags
  - alert: MainstayIntegrationBacklogNearlyFull
    expr: max by (job, namespace, service, integration, name, resource) (mainstay_integration_backlog_bytes{job=~"mainstay.*"} / mainstay_integration_backlog_limit_bytes{job=~"mainstay.*"}) > 0.8
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: The backlog of an integration is over 80% full
      description: The backlog of {{ $labels.name }} ({{ $labels.integration }}) is at {{ $value | humanizePercentage }} of its limit.
      runbook_url: node/docs/operate/runbook.md#mainstayintegrationbacklognearlyfull
  - alert: MainstayIntegrationDrops
    expr: increase((max by (job, namespace, service, integration, name, resource) (mainstay_integration_dropped_total{job=~"mainstay.*"}))[15m:1m]) > 0
    labels:
      severity: critical
    annotations:
      summary: An integration dropped messages
      description: '{{ $labels.name }} ({{ $labels.integration }}) lost about {{ printf "%.0f" $value }} messages in 15 minutes.'
      runbook_url: node/docs/operate/runbook.md#mainstayintegrationdrops
  - alert: MainstayIntegrationHasDeadLetters
    expr: max by (job, namespace, service, integration, name, resource) (mainstay_integration_dead_letters{job=~"mainstay.*"}) > 0
    labels:
      severity: warning
    annotations:
      summary: An integration has dead letters
      description: '{{ $labels.name }} ({{ $labels.integration }}) has {{ $value }} dead letters.'
      runbook_url: node/docs/operate/runbook.md#mainstayintegrationhasdeadletters
