# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m # a quarter of the downloads load 50 chunks each
    input_series:
      - {series: 'p2pcache_download_bytes_total{group="files"}', values: '0+1000x10'}
      - {series: 'p2pcache_gets_total{group="files", source="local"}', values: '0+7x10'}
      - {series: 'p2pcache_gets_total{group="files", source="peer"}', values: '0+3x10'}
      - {series: 'p2pcache_gets_total{group="files", source="origin"}', values: '0+2x10'}
      - {series: 'p2pcache_peer_gets_total{group="files", answer="loaded"}', values: '0+1x10'}
      - {series: 'p2pcache_peer_gets_total{group="files", answer="held"}', values: '0+2x10'}
      - {series: 'p2pcache_origin_loads_total{group="files"}', values: '0+150x10'}
    promql_expr_test:
      - {expr: 'round(p2pcache:hit_ratio, 0.01)', eval_time: 9m, exp_samples: [{labels: '{group="files"}', value: 0.75}]}
  - interval: 1m
    input_series:
      - {series: 'up{job="p2pcache", instance="a"}', values: '1x40'}
      - {series: 'up{job="p2pcache", instance="b"}', values: '1x10 0x30'}
      - {series: 'p2pcache_ring_hash{job="p2pcache", instance="a"}', values: '7x40'}
      - {series: 'p2pcache_ring_hash{job="p2pcache", instance="b"}', values: '7x20 8x20'}
      - {series: 'p2pcache_members{job="p2pcache", instance="a"}', values: '2x10 1x30'}
      - {series: 'p2pcache_gets_total{job="p2pcache", group="g", instance="a", source="local"}', values: '0+2000x40'}
      - {series: 'p2pcache_gets_total{job="p2pcache", group="g", instance="a", source="origin"}', values: '0+4000x40'}
      - {series: 'p2pcache_origin_loads_total{job="p2pcache", group="g", instance="a"}', values: '0+4000x40'}
      - {series: 'p2pcache_origin_errors_total{job="p2pcache", group="g", instance="a"}', values: '0+400x40'}
      - {series: 'p2pcache_origin_load_seconds_bucket{job="p2pcache", group="g", instance="a", le="1"}', values: '0x40'}
      - {series: 'p2pcache_origin_load_seconds_bucket{job="p2pcache", group="g", instance="a", le="5"}', values: '0+4000x40'}
      - {series: 'p2pcache_origin_load_seconds_bucket{job="p2pcache", group="g", instance="a", le="+Inf"}', values: '0+4000x40'}
      - {series: 'p2pcache_peer_requests_total{job="p2pcache", group="g", instance="a", peer="b", code="ok"}', values: '0+50x40'}
      - {series: 'p2pcache_peer_requests_total{job="p2pcache", group="g", instance="a", peer="b", code="no-reply"}', values: '0+50x40'}
      - {series: 'p2pcache_evictions_total{job="p2pcache", group="g", instance="a"}', values: '0+600x50'}
      - {series: 'p2pcache_cache_entries{job="p2pcache", group="g", instance="a", kind="owned"}', values: '100x50'}
      - {series: 'p2pcache_gossip_refused_total{job="p2pcache", instance="b", reason="stranger"}', values: '0+3x40'}
      - {series: 'p2pcache_gossip_refused_total{job="p2pcache", instance="a", reason="stranger"}', values: '4x40'}
      - {series: 'p2pcache_gossip_refused_total{job="p2pcache", instance="a", reason="name-taken"}', values: '0+3x40'}
    promql_expr_test:
      - {expr: 'round(p2pcache:hit_ratio, 0.01)', eval_time: 20m, exp_samples: [{labels: '{job="p2pcache", group="g"}', value: 0.33}]}
    alert_rule_test:
      - eval_time: 9m
        alertname: P2pcacheDown
      - eval_time: 13m
        alertname: P2pcacheDown
        exp_alerts:
          - exp_labels: {severity: warning, job: p2pcache, instance: b}
            exp_annotations:
              summary: b cannot be scraped
              description: The process is down or unresponsive. The other members serve its keys if they are a majority, but the cluster has less capacity.
      - eval_time: 19m
        alertname: P2pcacheRingsDiffer
      - eval_time: 10m
        alertname: P2pcacheStrangers
      - eval_time: 30m
        alertname: P2pcacheStrangers
        exp_alerts:
          - exp_labels: {severity: warning, job: p2pcache, instance: b}
            exp_annotations:
              summary: b rejects gossip from unknown senders
              description: Its log names their address. The sender may be a member with another secret or cluster label, or a port scanner.
  - interval: 1m
    name: writes in trouble
    input_series:
      - {series: 'p2pcache_writes_total{job="p2pcache", group="g", instance="a"}', values: '0+600x70'}
      - {series: 'p2pcache_write_errors_total{job="p2pcache", group="g", instance="a"}', values: '0+60x70'}
      - {series: 'p2pcache_lease_waits_total{job="p2pcache", group="g", instance="a"}', values: '0+1x70'}
    alert_rule_test:
      - eval_time: 10m
        alertname: P2pcacheWritesFail
        exp_alerts:
          - exp_labels: {severity: critical, job: p2pcache, group: g}
            exp_annotations:
              summary: 10% of the writes of group g have an unknown outcome
              description: Check for lost members and for requests between members that get no reply. Each such write was applied at most once.
      - eval_time: 20m
        alertname: P2pcacheWaitsForLeases
        exp_alerts:
          - exp_labels: {severity: warning, job: p2pcache, group: g}
            exp_annotations:
              summary: Writes of group g keep waiting for leases to expire
              description: A member with near-cache copies is unresponsive. Look for one that is paused, CPU-starved or partitioned.
  - interval: 1m
    name: a member does not come back
    input_series:
      - {series: 'p2pcache_entries_complete{job="p2pcache", instance="a"}', values: '0x20 1x70'}
      - {series: 'p2pcache_snapshot_waiting_for{job="p2pcache", instance="a", peer="d"}', values: '1x9 stale'}
      - {series: 'p2pcache_snapshot_waiting_for{job="p2pcache", instance="b", peer="d"}', values: '1x9 stale'}
      - {series: 'p2pcache_snapshot_state{job="p2pcache", instance="a", group="g", state="dropped"}', values: '_x10 1x80'}
      - {series: 'process_start_time_seconds{job="p2pcache", instance="a"}', values: '0x90'}
      # b restarts after 75 minutes, and drops its snapshot again.
      - {series: 'p2pcache_snapshot_state{job="p2pcache", instance="b", group="g", state="dropped"}', values: '_x10 1x80'}
      - {series: 'process_start_time_seconds{job="p2pcache", instance="b"}', values: '0x74 4500x15'}
    alert_rule_test:
      - eval_time: 1m
        alertname: P2pcacheSnapshotWaits
      - eval_time: 3m
        alertname: P2pcacheSnapshotWaits
        exp_alerts:
          - exp_labels: {severity: critical, job: p2pcache, peer: d}
            exp_annotations:
              summary: 'Snapshots cannot be restored without d'
              description: Start that member. If it or its snapshot is lost, run p2pcache members forget --restore NAME before the restore times out. Invalidated or overwritten values may then reappear.
      - eval_time: 11m
        alertname: P2pcacheSnapshotWaits
      - eval_time: 9m
        alertname: P2pcacheSnapshotDropped
      - eval_time: 11m
        alertname: P2pcacheSnapshotDropped
        exp_alerts:
          - exp_labels: {severity: warning, job: p2pcache, instance: a}
            exp_annotations:
              summary: 'a has dropped snapshots (groups: 1)'
              description: Their values are lost, or will be reloaded. The admin dashboard and p2pcache stats say why.
          - exp_labels: {severity: warning, job: p2pcache, instance: b}
            exp_annotations:
              summary: 'b has dropped snapshots (groups: 1)'
              description: Their values are lost, or will be reloaded. The admin dashboard and p2pcache stats say why.
      - eval_time: 72m
        alertname: P2pcacheSnapshotDropped
      - eval_time: 80m
        alertname: P2pcacheSnapshotDropped
        exp_alerts:
          - exp_labels: {severity: warning, job: p2pcache, instance: b}
            exp_annotations:
              summary: 'b has dropped snapshots (groups: 1)'
              description: Their values are lost, or will be reloaded. The admin dashboard and p2pcache stats say why.
      - eval_time: 14m
        alertname: P2pcacheEntriesIncomplete
      - eval_time: 16m
        alertname: P2pcacheEntriesIncomplete
        exp_alerts:
          - exp_labels: {severity: warning, job: p2pcache, instance: a}
            exp_annotations:
              summary: 'Entries of a have not reached all their owners and replicas'
              description: Do not stop a member now, or values may be lost. Run p2pcache members, which says why.
  - interval: 1m
    name: two members cannot encrypt to a third, and one refuses a fourth
    input_series:
      - {series: 'p2pcache_unencrypted_peer{job="p2pcache", instance="a", peer="c", traffic="sent"}', values: '1x20'}
      - {series: 'p2pcache_unencrypted_peer{job="p2pcache", instance="b", peer="c", traffic="sent"}', values: '1x20'}
      - {series: 'p2pcache_unencrypted_peer{job="p2pcache", instance="e", peer="d", traffic="refused"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 10m, alertname: P2pcacheTrafficUnencrypted}
      - eval_time: 16m
        alertname: P2pcacheTrafficUnencrypted
        exp_alerts:
          - exp_labels: {severity: warning, job: p2pcache, peer: c}
            exp_annotations:
              summary: Traffic to c is not encrypted
              description: Keys and values can be read on the network. Run p2pcache members, which says why.
      - eval_time: 3m
        alertname: P2pcacheUnencryptedPeerRefused
        exp_alerts:
          - exp_labels: {severity: critical, job: p2pcache, peer: d}
            exp_annotations:
              summary: d is refused for lack of encryption
              description: Other members send it no requests. Run p2pcache members, which says why.
  - interval: 1m
    name: a quorum is lost
    input_series:
      - {series: 'p2pcache_quorum_lost{job="p2pcache", instance="a"}', values: '1 0x8 1x30'} # it starts first
    alert_rule_test:
      - {eval_time: 2m, alertname: P2pcacheQuorumLost}
      - eval_time: 13m
        alertname: P2pcacheQuorumLost
        exp_alerts:
          - exp_labels: {severity: critical, job: p2pcache, instance: a}
            exp_annotations:
              summary: a has no quorum
              description: It sends every Get to the origin and rejects writes. Run p2pcache members against it to see whom it waits for. Restart those members, or repair the network. If they will not return, run p2pcache members forget NAME.
  - interval: 1m
    name: a certificate expires and the scrape fails, while another is renewed
    input_series:
      - {series: 'up{job="p2pcache", instance="a"}', values: '1x19 0x20'}
      - {series: 'p2pcache_certificate_expiry_timestamp_seconds{job="p2pcache", instance="a", kind="leaf"}', values: '1200x19 stale'}
      - {series: 'p2pcache_certificate_expiring{job="p2pcache", instance="a", kind="leaf"}', values: '0x9 1x9 stale'}
      - {series: 'up{job="p2pcache", instance="b"}', values: '1x40'}
      - {series: 'p2pcache_certificate_expiry_timestamp_seconds{job="p2pcache", instance="b", kind="leaf"}', values: '1200x12 4800x27'}
      - {series: 'p2pcache_certificate_expiring{job="p2pcache", instance="b", kind="leaf"}', values: '0x40'}
      - {series: 'p2pcache_certificate_expiry_timestamp_seconds{job="p2pcache", instance="b", kind="intermediate"}', values: '1200x12 stale'}
    alert_rule_test:
      - {eval_time: 5m, alertname: P2pcacheCertificateExpiring}
      - {eval_time: 15m, alertname: P2pcacheCertificateExpired}
      - eval_time: 15m
        alertname: P2pcacheCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, job: p2pcache, instance: a, kind: leaf}
            exp_annotations:
              summary: The leaf certificate of a expires in 5m 0s
              description: Renew it, or repair its automatic renewal. The member's log names the file, and it needs no restart.
      - eval_time: 35m
        alertname: P2pcacheCertificateExpired
        exp_alerts:
          - exp_labels: {severity: critical, job: p2pcache, instance: a, kind: leaf}
            exp_annotations:
              summary: The leaf certificate of a has expired
              description: New TLS connections fail, so the member will drop off the ring or cannot reach an origin. Renew the certificate.
  - interval: 1m
    name: a SQL cache has a wrong result from the first scrape on, and stops confirming its writes
    input_series:
      - {series: 'p2pcache_sql_verified_total{job="p2pcache", instance="a", group="sql", result="wrong"}', values: '1x70'}
      - {series: 'p2pcache_sql_verified_total{job="p2pcache", instance="b", group="sql", result="wrong"}', values: '0x70'}
      - {series: 'p2pcache_sql_verified_total{job="p2pcache", instance="b", group="sql", result="race"}', values: '0+1x70'}
      - {series: 'p2pcache_sql_bypassing{job="p2pcache", instance="a", group="sql"}', values: '0x4 1 0x14 1x30'}
      - {series: 'p2pcache_sql_unconfirmed_writes_total{job="p2pcache", instance="a", group="sql"}', values: '0x4 1x15 2+1x30'}
    alert_rule_test:
      - {eval_time: 5m, alertname: P2pcacheSQLCacheBypassed}
      - {eval_time: 20m, alertname: P2pcacheSQLWritesUnconfirmed}
      - {eval_time: 65m, alertname: P2pcacheSQLResultWrong}
      - eval_time: 1m
        alertname: P2pcacheSQLResultWrong
        exp_alerts:
          - exp_labels: {severity: critical, job: p2pcache, instance: a, group: sql, result: wrong}
            exp_annotations:
              summary: a has found a wrong result in the SQL cache sql
              description: Its log names the query, which it no longer caches. Other members may still cache it. Look for writes that fire no triggers.
      - eval_time: 25m
        alertname: P2pcacheSQLCacheBypassed
        exp_alerts:
          - exp_labels: {severity: critical, job: p2pcache, instance: a, group: sql}
            exp_annotations:
              summary: a bypasses the SQL cache sql
              description: It cannot confirm a write, so all its queries go to the database, and other members may serve stale results. Its log has the cause.
      - eval_time: 40m
        alertname: P2pcacheSQLWritesUnconfirmed
        exp_alerts:
          - exp_labels: {severity: warning, job: p2pcache, instance: a, group: sql}
            exp_annotations:
              summary: Writes of a keep returning before their invalidation
              description: Other members may serve stale results after each. Look for a slow database or an unresponsive member, or raise WriteTimeout.
  - interval: 1m
    name: problems with rules of their own do not raise the general one
    input_series:
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="not-joined", severity="critical"}', values: '0x4 1x10 0x10'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="reload-failed", severity="warning"}', values: '0x4 1x10 0x10'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="database-lagging", severity="critical"}', values: '0x4 1x10 0x10'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="triggers-lost", severity="critical"}', values: '0x4 1x10 0x10'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="no-quorum", severity="critical"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="unencrypted", severity="critical"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="sql-cache-bypassed", severity="critical"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="sql-wrong-result", severity="critical"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="certificate-expiring", severity="critical"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="snapshot-stuck", severity="critical"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="origin-failing", severity="critical"}', values: '1x20'}
      - {series: 'p2pcache_certificate_expiring{job="p2pcache", instance="a", kind="leaf"}', values: '1x20'}
      - {series: 'p2pcache_snapshot_waiting_for{job="p2pcache", instance="a", peer="d"}', values: '1x20'}
      - {series: 'p2pcache_origin_loads_total{job="p2pcache", instance="a", group="g"}', values: '0+60x20'}
      - {series: 'p2pcache_origin_errors_total{job="p2pcache", instance="a", group="g"}', values: '0+60x20'}
    alert_rule_test:
      - {eval_time: 12m, alertname: P2pcacheProblem}
      - {eval_time: 6m, alertname: P2pcacheNotJoined}
      - {eval_time: 17m, alertname: P2pcacheNotJoined}
      - eval_time: 12m
        alertname: P2pcacheNotJoined
        exp_alerts:
          - exp_labels: {severity: critical, job: p2pcache, instance: a}
            exp_annotations:
              summary: 'a has not joined the cluster'
              description: It reads through and rejects writes, or serves apart from the cluster. Run p2pcache members against it for the cause. Check its seeds, secret and cluster label, and the gossip port.
      - {eval_time: 6m, alertname: P2pcacheReloadFailed}
      - {eval_time: 17m, alertname: P2pcacheReloadFailed}
      - eval_time: 12m
        alertname: P2pcacheReloadFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: p2pcache, instance: a}
            exp_annotations:
              summary: 'a failed to reload its configuration'
              description: It keeps the previous configuration, and may fail at its next start. Run p2pcache members for the error, correct it, and reload again.
      - {eval_time: 6m, alertname: P2pcacheDatabaseLagging}
      - {eval_time: 17m, alertname: P2pcacheDatabaseLagging}
      - eval_time: 12m
        alertname: P2pcacheDatabaseLagging
        exp_alerts:
          - exp_labels: {severity: critical, job: p2pcache, instance: a}
            exp_annotations:
              summary: 'a cannot keep up with the changes of a database'
              description: Above MaxLag, Gets that depend on the database fail. Run p2pcache members for the database and the error. Check that PostgreSQL is up, reachable and not overloaded.
      - {eval_time: 6m, alertname: P2pcacheTriggersLost}
      - {eval_time: 17m, alertname: P2pcacheTriggersLost}
      - eval_time: 12m
        alertname: P2pcacheTriggersLost
        exp_alerts:
          - exp_labels: {severity: warning, job: p2pcache, instance: a}
            exp_annotations:
              summary: 'a reports tables that have lost their triggers'
              description: Queries of these tables run uncached, which adds load to the database. Run p2pcache members for the tables and the remedy. Look for a migration or a restore that dropped or disabled the triggers.
  - interval: 1m
    name: all other problems raise the general rule, also those of programs
    input_series:
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="link-cut", severity="warning"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="zone-too-small", severity="warning"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="invalidations-failing", severity="critical"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="unreachable", severity="critical"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="address-lost", severity="critical"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="certificate-expiring", severity="critical"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="snapshot-stuck", severity="warning"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="origin-failing", severity="warning"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="queue-full", severity="warning"}', values: '1x20'}
      - {series: 'p2pcache_problems{job="p2pcache", instance="b", kind="origin-failing", severity="critical"}', values: '0x20'}
      - {series: 'p2pcache_certificate_expiring{job="p2pcache", instance="a", kind="leaf"}', values: '0x20'}
    alert_rule_test:
      - {eval_time: 3m, alertname: P2pcacheProblem}
      - eval_time: 6m
        alertname: P2pcacheProblem
        exp_alerts:
          - exp_labels: {severity: warning, job: p2pcache, instance: a, kind: link-cut}
            exp_annotations:
              summary: 'a has a problem: link-cut'
              description: Run p2pcache members, or open the admin dashboard, for the cause and the remedy.
          - exp_labels: {severity: warning, job: p2pcache, instance: a, kind: zone-too-small}
            exp_annotations:
              summary: 'a has a problem: zone-too-small'
              description: Run p2pcache members, or open the admin dashboard, for the cause and the remedy.
          - exp_labels: {severity: critical, job: p2pcache, instance: a, kind: invalidations-failing}
            exp_annotations:
              summary: 'a has a problem: invalidations-failing'
              description: Run p2pcache members, or open the admin dashboard, for the cause and the remedy.
          - exp_labels: {severity: critical, job: p2pcache, instance: a, kind: unreachable}
            exp_annotations:
              summary: 'a has a problem: unreachable'
              description: Run p2pcache members, or open the admin dashboard, for the cause and the remedy.
          - exp_labels: {severity: critical, job: p2pcache, instance: a, kind: address-lost}
            exp_annotations:
              summary: 'a has a problem: address-lost'
              description: Run p2pcache members, or open the admin dashboard, for the cause and the remedy.
          - exp_labels: {severity: critical, job: p2pcache, instance: a, kind: certificate-expiring}
            exp_annotations:
              summary: 'a has a problem: certificate-expiring'
              description: Run p2pcache members, or open the admin dashboard, for the cause and the remedy.
          - exp_labels: {severity: warning, job: p2pcache, instance: a, kind: snapshot-stuck}
            exp_annotations:
              summary: 'a has a problem: snapshot-stuck'
              description: Run p2pcache members, or open the admin dashboard, for the cause and the remedy.
          - exp_labels: {severity: warning, job: p2pcache, instance: a, kind: origin-failing}
            exp_annotations:
              summary: 'a has a problem: origin-failing'
              description: Run p2pcache members, or open the admin dashboard, for the cause and the remedy.
          - exp_labels: {severity: warning, job: p2pcache, instance: a, kind: queue-full}
            exp_annotations:
              summary: 'a has a problem: queue-full'
              description: Run p2pcache members, or open the admin dashboard, for the cause and the remedy.
  - interval: 1m
    name: failed Gets raise an alert, and lower the hit ratio
    input_series:
      - {series: 'p2pcache_gets_total{job="p2pcache", instance="a", group="g", source="local"}', values: '0+100x20'}
      - {series: 'p2pcache_get_errors_total{job="p2pcache", instance="a", group="g", cause="behind"}', values: '0+700x20'}
      - {series: 'p2pcache_get_errors_total{job="p2pcache", instance="a", group="g", cause="origin"}', values: '0+100x20'}
      - {series: 'p2pcache_get_errors_total{job="p2pcache", instance="a", group="g", cause="canceled"}', values: '0+90x20'}
      - {series: 'p2pcache_get_errors_total{job="p2pcache", instance="a", group="g", cause="other"}', values: '0+10x20'}
    promql_expr_test:
      - {expr: 'round(p2pcache:hit_ratio, 0.01)', eval_time: 10m, exp_samples: [{labels: '{job="p2pcache", group="g"}', value: 0.1}]}
    alert_rule_test:
      - {eval_time: 3m, alertname: P2pcacheGetsFail}
      - eval_time: 10m
        alertname: P2pcacheGetsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: p2pcache, group: g, cause: behind}
            exp_annotations:
              summary: '70% of the Gets of group g fail (cause: behind)'
              description: Run p2pcache members for the problems that cause this. The cause "behind" means that a change feed, such as that of PostgreSQL, lags.
  - interval: 1m
    name: a healthy cluster raises nothing
    input_series:
      - {series: 'p2pcache_problems{job="p2pcache", instance="a", kind="origin-failing", severity="critical"}', values: '0x90'}
      - {series: 'p2pcache_get_errors_total{job="p2pcache", group="g", instance="a", cause="other"}', values: '0+1x90'}
      - {series: 'up{job="p2pcache", instance="a"}', values: '1x90'}
      - {series: 'p2pcache_ring_hash{job="p2pcache", instance="a"}', values: '7x90'}
      - {series: 'p2pcache_members{job="p2pcache", instance="a"}', values: '3x90'}
      - {series: 'p2pcache_gets_total{job="p2pcache", group="g", instance="a", source="local"}', values: '0+6000x90'}
      - {series: 'p2pcache_origin_loads_total{job="p2pcache", group="g", instance="a"}', values: '0+60x90'}
      - {series: 'p2pcache_origin_errors_total{job="p2pcache", group="g", instance="a"}', values: '0x90'}
      - {series: 'p2pcache_evictions_total{job="p2pcache", group="g", instance="a"}', values: '0+6x90'}
      - {series: 'p2pcache_cache_entries{job="p2pcache", group="g", instance="a", kind="owned"}', values: '10000x90'}
      - {series: 'p2pcache_writes_total{job="p2pcache", group="g", instance="a"}', values: '0+600x90'}
      - {series: 'p2pcache_write_errors_total{job="p2pcache", group="g", instance="a"}', values: '0x90'}
      - {series: 'p2pcache_lease_waits_total{job="p2pcache", group="g", instance="a"}', values: '0x75 3x15'} # one member died
      - {series: 'p2pcache_entries_complete{job="p2pcache", instance="a"}', values: '1x75 0x5 1x10'} # a handoff
      - {series: 'p2pcache_snapshot_state{job="p2pcache", instance="a", group="g", state="restored"}', values: '1x90'}
    alert_rule_test:
      - {eval_time: 80m, alertname: P2pcacheEntriesIncomplete}
      - {eval_time: 80m, alertname: P2pcacheSnapshotWaits}
      - {eval_time: 80m, alertname: P2pcacheSnapshotDropped}
      - {eval_time: 80m, alertname: P2pcacheWritesFail}
      - {eval_time: 80m, alertname: P2pcacheWaitsForLeases}
      - {eval_time: 80m, alertname: P2pcacheDown}
      - {eval_time: 80m, alertname: P2pcacheRingsDiffer}
      - {eval_time: 80m, alertname: P2pcacheMembersMissing}
      - {eval_time: 80m, alertname: P2pcacheOriginFails}
      - {eval_time: 80m, alertname: P2pcacheOriginSlow}
      - {eval_time: 80m, alertname: P2pcachePeersUnreachable}
      - {eval_time: 80m, alertname: P2pcacheStrangers}
      - {eval_time: 80m, alertname: P2pcacheHitRatioLow}
      - {eval_time: 80m, alertname: P2pcacheEvictsWhatIsNew}
      - {eval_time: 80m, alertname: P2pcacheProblem}
      - {eval_time: 80m, alertname: P2pcacheGetsFail}
  - interval: 1m # two services embed a cluster each, and only that of the blog is split
    input_series:
      - {series: 'p2pcache_ring_hash{job="shop", instance="a"}', values: '7x20'}
      - {series: 'p2pcache_ring_hash{job="blog", instance="b"}', values: '8x20'}
      - {series: 'p2pcache_ring_hash{job="blog", instance="c"}', values: '9x20'}
      - {series: 'p2pcache_members{job="shop", instance="a"}', values: '1x20'}
      - {series: 'p2pcache_members{job="blog", instance="b"}', values: '2x20'}
      - {series: 'up{job="other", instance="d"}', values: '0x20'}
    promql_expr_test:
      - {expr: 'count by (job, alertname) (ALERTS)', eval_time: 20m, exp_samples: [{labels: '{job="blog", alertname="P2pcacheRingsDiffer"}', value: 1}]}

  # Each case below lists every alert that fires, with the number of minutes for which it does.
  - interval: 1m
    name: all pods vanish, and the alert ends after an hour
    input_series:
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '1x9 stale'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '2x9 stale'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="b:80"}', values: '1x9 stale'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="b:80"}', values: '2x9 stale'}
      - {series: 'up{job="kubernetes-pods", namespace="test", app_kubernetes_io_name="shop", instance="c:80"}', values: '1x90'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="test", app_kubernetes_io_name="shop", instance="c:80"}', values: '1x90'}
    promql_expr_test:
      - expr: sum by (alertname, namespace) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="P2pcacheClusterDown", namespace="prod"}', value: 55}
  - interval: 1m
    name: all pods restart at once
    input_series:
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '1x9 stale'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '1x9 stale'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="b:80"}', values: '_x13 1x17'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="b:80"}', values: '_x13 1x17'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples: []
  - interval: 1m
    name: all static targets stay down for longer than the rules look back
    input_series:
      - {series: 'up{job="cache", instance="a:80"}', values: '1x9 0x140'}
      - {series: 'p2pcache_members{job="cache", instance="a:80"}', values: '1x9 stale'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 150m
        exp_samples:
          - {labels: '{alertname="P2pcacheDown"}', value: 140}
          - {labels: '{alertname="P2pcacheClusterDown"}', value: 136}
  - interval: 1m
    name: an annotated pod crashes and stays listed
    input_series:
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '1x30'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '2x9 1x20'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="b:80"}', values: '1x9 0x20'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="b:80"}', values: '2x9 stale'}
    promql_expr_test:
      - expr: sum by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="P2pcacheDown", instance="b:80"}', value: 18}
          - {labels: '{alertname="P2pcacheMembersMissing"}', value: 6}
  - interval: 1m
    name: a member crashes behind a sidecar that merges its metrics
    input_series:
      - {series: 'up{job="kubernetes-pods", namespace="prod", app="shop", instance="a:15020"}', values: '1x30'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app="shop", instance="a:15020"}', values: '2x9 1x20'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app="shop", instance="b:15020"}', values: '1x30'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app="shop", instance="b:15020"}', values: '2x9 stale'}
    promql_expr_test:
      - expr: sum by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="P2pcacheDown", instance="b:15020"}', value: 18}
          - {labels: '{alertname="P2pcacheMembersMissing"}', value: 6}
  - interval: 1m
    name: a pod that is scraped through two services counts once
    input_series:
      - {series: 'up{job="shop", namespace="prod", service="shop", instance="a:80"}', values: '1x30'}
      - {series: 'p2pcache_members{job="shop", namespace="prod", service="shop", instance="a:80"}', values: '1x30'}
      - {series: 'up{job="shop", namespace="prod", service="shop-headless", instance="a:80"}', values: '1x30'}
      - {series: 'p2pcache_members{job="shop", namespace="prod", service="shop-headless", instance="a:80"}', values: '1x30'}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []
  - interval: 1m
    name: a pod with the older labels crashes and stays listed
    input_series:
      - {series: 'up{job="kubernetes-pods", kubernetes_namespace="prod", app="shop", instance="a:80"}', values: '1x30'}
      - {series: 'p2pcache_members{job="kubernetes-pods", kubernetes_namespace="prod", app="shop", instance="a:80"}', values: '2x9 1x20'}
      - {series: 'up{job="kubernetes-pods", kubernetes_namespace="prod", app="shop", instance="b:80"}', values: '1x9 0x20'}
      - {series: 'p2pcache_members{job="kubernetes-pods", kubernetes_namespace="prod", app="shop", instance="b:80"}', values: '2x9 stale'}
    promql_expr_test:
      - expr: sum by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="P2pcacheDown", instance="b:80"}', value: 18}
          - {labels: '{alertname="P2pcacheMembersMissing"}', value: 6}
  - interval: 1m
    name: a pod of a PodMonitor crashes and stays listed
    input_series:
      - {series: 'up{job="prod/shop", namespace="prod", container="shop", instance="a:80"}', values: '1x30'}
      - {series: 'p2pcache_members{job="prod/shop", namespace="prod", container="shop", instance="a:80"}', values: '2x9 1x20'}
      - {series: 'up{job="prod/shop", namespace="prod", container="shop", instance="b:80"}', values: '1x9 0x20'}
      - {series: 'p2pcache_members{job="prod/shop", namespace="prod", container="shop", instance="b:80"}', values: '2x9 stale'}
    promql_expr_test:
      - expr: sum by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="P2pcacheDown", instance="b:80"}', value: 18}
          - {labels: '{alertname="P2pcacheMembersMissing"}', value: 6}
  - interval: 1m
    name: a crashed pod is removed and not replaced, and the alert ends after an hour
    input_series:
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '1x100'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '2x14 1x85'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="b:80"}', values: '1x14 0x5 stale'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="b:80"}', values: '2x14 stale'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 100m
        exp_samples:
          - {labels: '{alertname="P2pcacheDown"}', value: 3}
          - {labels: '{alertname="P2pcacheMembersMissing"}', value: 51}
  - interval: 1m
    name: a crashed pod is replaced, and a later scale-in is silent
    input_series:
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '1x60'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '2x14 1x6 2x12 1x25'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="b:80"}', values: '1x14 0x5 stale'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="b:80"}', values: '2x14 stale'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="c:80"}', values: '_x22 1x12 stale'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="c:80"}', values: '_x22 2x12 stale'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="P2pcacheDown"}', value: 3}
  - interval: 1m
    name: a scale-in is silent, although the pod stays listed after it has stopped
    input_series:
      - {series: 'up{job="p2pcache", namespace="prod", instance="a:80"}', values: '1x40'}
      - {series: 'p2pcache_members{job="p2pcache", namespace="prod", instance="a:80"}', values: '2x14 1x25'}
      - {series: 'up{job="p2pcache", namespace="prod", instance="b:80"}', values: '1x14 0x2 stale'}
      - {series: 'p2pcache_members{job="p2pcache", namespace="prod", instance="b:80"}', values: '2x14 stale'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 40m
        exp_samples: []
  - interval: 1m
    name: a scale-in of static targets is silent
    input_series:
      - {series: 'up{job="p2pcache", instance="a:80"}', values: '1x40'}
      - {series: 'p2pcache_members{job="p2pcache", instance="a:80"}', values: '2x14 1x25'}
      - {series: 'up{job="p2pcache", instance="b:80"}', values: '1x14 stale'}
      - {series: 'p2pcache_members{job="p2pcache", instance="b:80"}', values: '2x14 stale'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 40m
        exp_samples: []
  - interval: 1m
    name: a surge deploy is silent, although its pods start slowly and have other labels
    input_series:
      - {series: 'up{job="p2pcache", namespace="prod", pod_template_hash="1", instance="a:80"}', values: '1x11 stale'}
      - {series: 'p2pcache_members{job="p2pcache", namespace="prod", pod_template_hash="1", instance="a:80"}', values: '2x9 3x1 stale'}
      - {series: 'up{job="p2pcache", namespace="prod", pod_template_hash="1", instance="b:80"}', values: '1x13 stale'}
      - {series: 'p2pcache_members{job="p2pcache", namespace="prod", pod_template_hash="1", instance="b:80"}', values: '2x9 3x3 stale'}
      - {series: 'up{job="p2pcache", namespace="prod", pod_template_hash="2", instance="c:80"}', values: '_x7 0x2 1x30'}
      - {series: 'p2pcache_members{job="p2pcache", namespace="prod", pod_template_hash="2", instance="c:80"}', values: '_x10 3x3 2x26'}
      - {series: 'up{job="p2pcache", namespace="prod", pod_template_hash="2", instance="d:80"}', values: '_x9 0x2 1x28'}
      - {series: 'p2pcache_members{job="p2pcache", namespace="prod", pod_template_hash="2", instance="d:80"}', values: '_x12 3x1 2x26'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 40m
        exp_samples: []
  - interval: 1m
    name: a deploy is silent, although some member is joining or draining for 20 minutes
    input_series:
      - {series: 'up{job="p2pcache", instance="a:80"}', values: '1x11 stale'}
      - {series: 'p2pcache_members{job="p2pcache", instance="a:80"}', values: '2x11 stale'}
      - {series: 'up{job="p2pcache", instance="b:80"}', values: '1x15 stale'}
      - {series: 'p2pcache_members{job="p2pcache", instance="b:80"}', values: '2x15 stale'}
      - {series: 'up{job="p2pcache", instance="c:80"}', values: '_x8 1x11 stale'}
      - {series: 'p2pcache_members{job="p2pcache", instance="c:80"}', values: '_x8 2x11 stale'}
      - {series: 'up{job="p2pcache", instance="d:80"}', values: '_x12 1x11 stale'}
      - {series: 'p2pcache_members{job="p2pcache", instance="d:80"}', values: '_x12 2x11 stale'}
      - {series: 'up{job="p2pcache", instance="e:80"}', values: '_x16 1x11 stale'}
      - {series: 'p2pcache_members{job="p2pcache", instance="e:80"}', values: '_x16 2x11 stale'}
      - {series: 'up{job="p2pcache", instance="f:80"}', values: '_x20 1x25'}
      - {series: 'p2pcache_members{job="p2pcache", instance="f:80"}', values: '_x20 2x25'}
      - {series: 'up{job="p2pcache", instance="g:80"}', values: '_x24 1x21'}
      - {series: 'p2pcache_members{job="p2pcache", instance="g:80"}', values: '_x24 2x21'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 45m
        exp_samples: []
  - interval: 1m
    name: rings that change during a deploy are not compared
    input_series:
      - {series: 'up{job="p2pcache", instance="a:80"}', values: '1x25'}
      - {series: 'p2pcache_members{job="p2pcache", instance="a:80"}', values: '2x25'}
      - {series: 'p2pcache_ring_hash{job="p2pcache", instance="a:80"}', values: '10x10 11 12 13 14 15 16x9'}
      - {series: 'up{job="p2pcache", instance="b:80"}', values: '1x25'}
      - {series: 'p2pcache_members{job="p2pcache", instance="b:80"}', values: '2x25'}
      - {series: 'p2pcache_ring_hash{job="p2pcache", instance="b:80"}', values: '10x9 11 12 13 14 15 16x10'}
      - {series: 'up{job="p2pcache", instance="c:80"}', values: '1x9 stale'}
      - {series: 'p2pcache_members{job="p2pcache", instance="c:80"}', values: '2x9 stale'}
      - {series: 'up{job="p2pcache", instance="d:80"}', values: '_x13 1x2 stale'}
      - {series: 'p2pcache_members{job="p2pcache", instance="d:80"}', values: '_x13 2x2 stale'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples: []
  - interval: 1m
    name: a split brain is reported during a deploy, across revisions
    input_series:
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", controller_revision_hash="1", instance="a:80"}', values: '1x20'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", controller_revision_hash="1", instance="a:80"}', values: '1x20'}
      - {series: 'p2pcache_ring_hash{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", controller_revision_hash="1", instance="a:80"}', values: '7x20'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", controller_revision_hash="2", instance="b:80"}', values: '1x20'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", controller_revision_hash="2", instance="b:80"}', values: '1x20'}
      - {series: 'p2pcache_ring_hash{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", controller_revision_hash="2", instance="b:80"}', values: '8x20'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="c:80"}', values: '1x1 stale _ 1x1 stale _ 1x1 stale _ 1x1 stale _ 1x1 stale _ 1'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="c:80"}', values: '1x1 stale _ 1x1 stale _ 1x1 stale _ 1x1 stale _ 1x1 stale _ 1'}
    promql_expr_test:
      - expr: sum by (alertname, namespace) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="P2pcacheRingsDiffer", namespace="prod"}', value: 17}
          - {labels: '{alertname="P2pcacheMembersMissing", namespace="prod"}', value: 1}
  - interval: 1m
    name: each label of the list separates healthy clusters
    input_series:
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '1x25'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '1x25'}
      - {series: 'p2pcache_ring_hash{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '1x25'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", cluster="west", instance="b:80"}', values: '1x25'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", cluster="west", instance="b:80"}', values: '1x25'}
      - {series: 'p2pcache_ring_hash{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", cluster="west", instance="b:80"}', values: '2x25'}
      - {series: 'up{job="kubernetes-pods", namespace="test", app_kubernetes_io_name="shop", instance="c:80"}', values: '1x25'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="test", app_kubernetes_io_name="shop", instance="c:80"}', values: '1x25'}
      - {series: 'p2pcache_ring_hash{job="kubernetes-pods", namespace="test", app_kubernetes_io_name="shop", instance="c:80"}', values: '3x25'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="blog", instance="d:80"}', values: '1x25'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="blog", instance="d:80"}', values: '1x25'}
      - {series: 'p2pcache_ring_hash{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="blog", instance="d:80"}', values: '4x25'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", app_kubernetes_io_instance="second", instance="e:80"}', values: '1x25'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", app_kubernetes_io_instance="second", instance="e:80"}', values: '1x25'}
      - {series: 'p2pcache_ring_hash{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", app_kubernetes_io_instance="second", instance="e:80"}', values: '5x25'}
      - {series: 'up{job="kubernetes-pods", kubernetes_namespace="prod", app="shop", instance="f:80"}', values: '1x25'}
      - {series: 'p2pcache_members{job="kubernetes-pods", kubernetes_namespace="prod", app="shop", instance="f:80"}', values: '1x25'}
      - {series: 'p2pcache_ring_hash{job="kubernetes-pods", kubernetes_namespace="prod", app="shop", instance="f:80"}', values: '6x25'}
      - {series: 'up{job="kubernetes-pods", kubernetes_namespace="test", app="shop", instance="g:80"}', values: '1x25'}
      - {series: 'p2pcache_members{job="kubernetes-pods", kubernetes_namespace="test", app="shop", instance="g:80"}', values: '1x25'}
      - {series: 'p2pcache_ring_hash{job="kubernetes-pods", kubernetes_namespace="test", app="shop", instance="g:80"}', values: '7x25'}
      - {series: 'up{job="kubernetes-pods", kubernetes_namespace="prod", app="blog", instance="h:80"}', values: '1x25'}
      - {series: 'p2pcache_members{job="kubernetes-pods", kubernetes_namespace="prod", app="blog", instance="h:80"}', values: '1x25'}
      - {series: 'p2pcache_ring_hash{job="kubernetes-pods", kubernetes_namespace="prod", app="blog", instance="h:80"}', values: '8x25'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 25m
        exp_samples: []
  - interval: 1m
    name: a busy cluster does not hide the failures of another in its job
    input_series:
      - {series: 'p2pcache_origin_loads_total{job="pods", namespace="prod", group="g"}', values: '0+6000x10'}
      - {series: 'p2pcache_origin_loads_total{job="pods", namespace="test", group="g"}', values: '0+60x10'}
      - {series: 'p2pcache_origin_errors_total{job="pods", namespace="test", group="g"}', values: '0+60x10'}
    promql_expr_test:
      - expr: count by (alertname, job, namespace, group) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="P2pcacheOriginFails", job="pods", namespace="test", group="g"}', value: 1}
  - interval: 1m
    name: other programs and other ports are down
    input_series:
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '1x20'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:80"}', values: '1x20'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", instance="a:7946"}', values: '0x20'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="mailer", instance="b:80"}', values: '1x4 0x15'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", app_kubernetes_io_component="worker", instance="c:80"}', values: '0x20'}
      - {series: 'up{job="prod/shop", namespace="prod", container="shop", instance="d:80"}', values: '1x20'}
      - {series: 'p2pcache_members{job="prod/shop", namespace="prod", container="shop", instance="d:80"}', values: '1x20'}
      - {series: 'up{job="prod/shop", namespace="prod", container="mailer", instance="e:80"}', values: '0x20'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 20m
        exp_samples: []
  - interval: 1m
    name: another program reuses the address of a member, and is down
    input_series:
      - {series: 'up{job="kubernetes-pods", namespace="prod", pod="shop-0", instance="a:80"}', values: '1x30'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", pod="shop-0", instance="a:80"}', values: '2x9 1x20'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", pod="shop-1", instance="b:80"}', values: '1x9 stale'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", pod="shop-1", instance="b:80"}', values: '2x9 stale'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", pod="mailer-0", instance="b:80"}', values: '_x11 0x19'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 30m
        exp_samples: []
  - interval: 1m
    name: a static target of the job p2pcache has never answered
    input_series:
      - {series: 'up{job="p2pcache", instance="a:80"}', values: '0x4'}
    promql_expr_test:
      - expr: sum by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="P2pcacheDown", instance="a:80"}', value: 4}
  - interval: 1m
    name: the pods of the shipped manifest have never answered
    input_series:
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="p2pcache", instance="a:9999"}', values: '0x15'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="P2pcacheDown"}', value: 10}
          - {labels: '{alertname="P2pcacheClusterDown"}', value: 6}
  - interval: 1m
    name: the new revision of an annotated pod never answers, and is rolled back
    input_series:
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", pod_template_hash="1", instance="a:80"}', values: '1x45'}
      - {series: 'p2pcache_members{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", pod_template_hash="1", instance="a:80"}', values: '1x45'}
      - {series: 'up{job="kubernetes-pods", namespace="prod", app_kubernetes_io_name="shop", pod_template_hash="2", instance="b:80"}', values: '_x15 0x9 stale'}
    promql_expr_test:
      - expr: sum by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="P2pcacheDown", instance="b:80"}', value: 4}
  - interval: 1m
    name: the new revision of a pod of a PodMonitor never answers, and is rolled back
    input_series:
      - {series: 'up{job="prod/shop", namespace="prod", container="shop", pod_template_hash="1", instance="a:80"}', values: '1x45'}
      - {series: 'p2pcache_members{job="prod/shop", namespace="prod", container="shop", pod_template_hash="1", instance="a:80"}', values: '1x45'}
      - {series: 'up{job="prod/shop", namespace="prod", container="shop", pod_template_hash="2", instance="b:80"}', values: '_x15 0x9 stale'}
    promql_expr_test:
      - expr: sum by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[1d]))
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="P2pcacheDown", instance="b:80"}', value: 4}
