# Made by `raftline generate alerts`.
groups:
  - name: "raftline"
    rules:
      - alert: RaftlineClusterUnseen
        expr: "absent(up{job=\"raftline\"} == 1)"
        for: 2m
        labels: { severity: critical, job: "raftline" }
        annotations:
          summary: "No broker answers Prometheus, so no other alert can tell anything."
          description: "See by `raftline cluster health` whether the cluster is up. If it is, look at the targets of the job: each broker needs `--http`, and with ACLs Prometheus needs `describe` on the cluster."
      - alert: RaftlineBrokerDown
        expr: "up{job=\"raftline\"} == 0"
        for: 2m
        labels: { severity: warning, job: "raftline" }
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          description: "Its log says why it ended; start it again. Stop no other broker meanwhile. If its disk is lost: `raftline cluster replace NODE`."
      - alert: RaftlineBrokerUnheard
        expr: "raftline_peer_up{job=\"raftline\"} == 0"
        for: 2m
        labels: { severity: warning, job: "raftline" }
        annotations:
          summary: "{{ $labels.instance }} does not hear broker {{ $labels.peer }}."
          description: "If that broker runs, `raftline cluster health` has the last error of the connection: look at the network between the two, and at their certificates."
      - alert: RaftlineCoordinatorLeaderless
        expr: "sum by (job) (raftline_coordinator_leader{job=\"raftline\"}) == 0"
        for: 1m
        labels: { severity: critical, job: "raftline" }
        annotations:
          summary: "No broker that answers leads the coordinator group: topics, users and ACLs cannot be changed."
          description: "Bring a majority of the voters back. Only if they are gone for good: `raftline cluster recover --dry-run`."
      - alert: RaftlinePartitionsLeaderless
        expr: "min by (job) (raftline_partitions_leaderless{job=\"raftline\"}) > 0"
        for: 1m
        labels: { severity: critical, job: "raftline" }
        annotations:
          summary: "{{ $value }} partitions can be neither written nor read."
          description: "`raftline cluster health` names them, and the brokers of which a majority has to be up. Only if those are gone for good: `raftline partition recover --all --dry-run`."
      - alert: RaftlinePartitionsUnderReplicated
        expr: "sum by (job) (raftline_partitions_under_replicated{job=\"raftline\"}) > 0"
        for: 5m
        labels: { severity: warning, job: "raftline" }
        annotations:
          summary: "{{ $value }} partitions have a replica that is not in sync."
          description: "`raftline cluster health` names the broker, and how much it has to catch up. Stop no other broker until it has."
      - alert: RaftlineReplicasClosed
        expr: "raftline_replicas_closed{job=\"raftline\"} > 0"
        for: 5m
        labels: { severity: critical, job: "raftline" }
        annotations:
          summary: "{{ $labels.instance }} has closed {{ $value }} replicas, because their storage failed."
          description: "Damage is repaired from other replicas where there are any. `raftline cluster health` says what is wrong with these, and what to do. Look at the disk."
      - alert: RaftlineDiskFilling
        expr: "raftline_disk_free_bytes{job=\"raftline\"} < raftline_disk_reserve_bytes{job=\"raftline\"} + 0.1 * raftline_disk_size_bytes{job=\"raftline\"}"
        for: 10m
        labels: { severity: warning, job: "raftline" }
        annotations:
          summary: "{{ $labels.instance }} has less than a tenth of its disk left for records."
          description: "Lower `retention.bytes` or `retention.ms` of large topics by `raftline topic alter`, enlarge the disk, or add a broker."
      - alert: RaftlineDiskFull
        expr: "raftline_disk_free_bytes{job=\"raftline\"} < raftline_disk_reserve_bytes{job=\"raftline\"}"
        for: 1m
        labels: { severity: critical, job: "raftline" }
        annotations:
          summary: "{{ $labels.instance }} is below its reserve, and takes no records."
          description: "Delete a topic, lower its retention, or enlarge the disk; the broker goes on by itself. Never delete files in the data directory."
      - alert: RaftlineDiskSlow
        expr: "rate(raftline_sync_duration_seconds_sum{job=\"raftline\"}[5m]) / rate(raftline_sync_duration_seconds_count{job=\"raftline\"}[5m]) > 0.25"
        for: 10m
        labels: { severity: warning, job: "raftline" }
        annotations:
          summary: "A sync takes {{ $labels.instance }} over 250 ms on average."
          description: "Look for what else uses the disk, and whether it fails. `raftline cluster priority NODE 0` has others lead meanwhile."
      - alert: RaftlineConnectionsRefused
        expr: "increase(raftline_connections_refused_total{job=\"raftline\"}[5m]) > 0"
        for: 10m
        labels: { severity: warning, job: "raftline" }
        annotations:
          summary: "{{ $labels.instance }} has no place for more connections of {{ $labels.door }}."
          description: "Find the client that leaves connections open, and bound it by `--max-connections-per-address`. If the limit of descriptors is below 16384, raise it."
      - alert: RaftlineCertificateExpiring
        expr: "raftline_certificate_expiry_timestamp_seconds{job=\"raftline\"} - time() < 14 * 86400"
        for: 10m
        labels: { severity: warning, job: "raftline" }
        annotations:
          summary: "The {{ $labels.file }} certificate of {{ $labels.instance }} expires within 14 days."
          description: "Replace the file: it is read again within 2 s. `raftline cluster health` warns if the new one cannot be used."
      - alert: RaftlineClockDoubted
        expr: "raftline_clock_doubted{job=\"raftline\"} == 1"
        for: 10m
        labels: { severity: warning, job: "raftline" }
        annotations:
          summary: "{{ $labels.instance }} doubts its wall clock, and lets no record go by age."
          description: "Set the clock right. With fewer than three brokers, confirm it by `raftline cluster trust-clock NODE`."
      - alert: RaftlineGroupAbandoned
        expr: "raftline_group_members{job=\"raftline\"} == 0 and delta(raftline_group_lag_records{job=\"raftline\"}[10m]) > 0"
        for: 15m
        labels: { severity: warning, job: "raftline" }
        annotations:
          summary: "Group {{ $labels.group }} has no members, and its lag grows."
          description: "Start its consumers before retention takes what they have not read. If nobody needs it any more: `raftline group delete GROUP`."
      - alert: RaftlineAuditStalled
        expr: "raftline_audit_events_waiting{job=\"raftline\"} > 0"
        for: 5m
        labels: { severity: warning, job: "raftline" }
        annotations:
          summary: "{{ $labels.instance }} cannot write to the audit log."
          description: "Give `__audit` a leader again: see `raftline cluster health`. Keep this broker's log, which alone has the events if it is stopped now."
      - alert: RaftlineAlarm
        expr: "increase(raftline_alarms_total{job=\"raftline\"}[1h]) > 0"
        for: 0m
        labels: { severity: critical, job: "raftline" }
        annotations:
          summary: "{{ $labels.instance }} has seen what cannot be unless there is a bug, or a peer or disk lies."
          description: "Keep its log and a copy of its data directory, run `raftline log verify DIR` and `raftline log diff DIR DIR`, and report it."
