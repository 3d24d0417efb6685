# Alert rules for any number of clusters, under any job names. Each says what to look at first.
#
# A cluster is the set of members whose targets agree on these labels. An absent label is empty.
#
#   job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name,
#   app_kubernetes_io_instance
#
# Every rule groups and matches by this list, and so does the selector of the Grafana dashboard.
# If two clusters agree on all of them, give their targets different values of "cluster". With
# prometheus-operator, copy the pods' labels with podTargetLabels. These labels must not change with
# a deploy, or P2pcacheClusterDown reports the cluster under its previous labels for an hour.
groups:
  - name: p2pcache
    rules:
      - record: p2pcache:up
        # The series of "up" that belong to members. A failed scrape does not show which program a
        # target runs, so the parts of this rule select, in order:
        #   1. Targets that export p2pcache's metrics.
        #   2. Targets outside Kubernetes in the job "p2pcache".
        #   3. Members that are down. The rule reads its own result, so it remembers them for as
        #      long as they are listed. All labels must match, because pod IPs are reused.
        #   4. The same for pods whose sidecar still answers the scrape, as Istio's does.
        #   5. Targets that have never answered, after 5 minutes to start, if they are named
        #      p2pcache or resemble a member. Pods resemble one only if a label names their program.
        expr: |
          (up == 1 and on (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance) p2pcache_members)
            or up{job="p2pcache", namespace="", kubernetes_namespace=""}
            or (up == 0 and last_over_time(p2pcache:up[1h]))
            or (0 * up and last_over_time(p2pcache:pod_up[1h]))
            or (
              up == 0 and up offset 5m == 0 and (
                up{job="p2pcache"}
                  or up{app_kubernetes_io_name="p2pcache", instance=~".+:9999"}
                  or max without (p2pcache_port) (
                    label_replace(up == 0, "p2pcache_port", "$1", "instance", ".*:([0-9]+)")
                      and on (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, app_kubernetes_io_component, container, p2pcache_port)
                    label_replace(
                      last_over_time(p2pcache:up{namespace="", kubernetes_namespace=""}[1h])
                        or last_over_time(p2pcache:up{app_kubernetes_io_name!=""}[1h])
                        or last_over_time(p2pcache:up{app!=""}[1h])
                        or last_over_time(p2pcache:up{container!=""}[1h]),
                      "p2pcache_port", "$1", "instance", ".*:([0-9]+)"
                    )
                  )
              )
            )

      - record: p2pcache:pod_up
        # The members in Kubernetes, whose targets come and go with their pods.
        expr: p2pcache:up{namespace!=""} or p2pcache:up{kubernetes_namespace!=""}

      - record: p2pcache:gets:rate5m
        # All Gets, including failed ones.
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, group) (
            rate(p2pcache_gets_total[5m]) or rate(p2pcache_get_errors_total[5m])
          )

      - record: p2pcache:hit_ratio
        # The share of all Gets that succeeded without a load, as on the admin dashboard.
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, group) (
            rate(p2pcache_gets_total{source=~"local|hot|stale"}[5m]) or rate(p2pcache_peer_gets_total{answer="held"}[5m])
          )
            / (p2pcache:gets:rate5m > 0)

      - alert: P2pcacheDown
        # A pod that has stopped stays listed for a few scrapes, so it gets two more minutes.
        expr: p2pcache:up == 0 unless max_over_time(p2pcache:pod_up[2m]) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot be scraped'
          description: The process is down or unresponsive. The other members serve its keys if they are a majority, but the cluster has less capacity.

      - alert: P2pcacheClusterDown
        # A deleted cluster looks the same. The alert ends an hour after the last target has gone.
        expr: |
          count by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance) (last_over_time(p2pcache:up[1h]))
            unless on (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance) p2pcache:up == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No member of the cluster can be scraped
          description: All members are down, gone or unreachable. If the cluster was deleted on purpose, this alert ends an hour later.

      - alert: P2pcacheRingsDiffer
        # Members are scraped at different times, so their rings seem to differ throughout a deploy.
        # While targets come or go, only rings that have been stable for two minutes are compared.
        expr: |
          count by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance) (
            count_values by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance) (
              "ring",
              p2pcache_ring_hash unless (
                (p2pcache_ring_hash unless (changes(p2pcache_ring_hash[2m]) == 0 and p2pcache_ring_hash offset 2m))
                  and on (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance)
                ((p2pcache:up unless p2pcache:up offset 3m) or (p2pcache:up offset 3m unless p2pcache:up))
              )
            )
          ) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Members disagree about the ring
          description: Some members are cut off from the others. If none of them reports a lost quorum, there are two clusters (split brain), and reads may be stale. Check the network, the seeds, and the logs for rejected gossip.

      - record: p2pcache:members:before_crash
        # Kubernetes removes the target of a lost pod, as it does in a scale-in, but only the lost
        # pod raises P2pcacheDown first. This rule keeps the cluster's size from before that alert,
        # until the cluster has regained it or the alert has been over for an hour.
        expr: |
          (
            p2pcache:members:before_crash or (
              count by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance) (
                count by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance) (
                  p2pcache:pod_up and p2pcache:pod_up offset 5m == 1 and p2pcache:pod_up offset 10m == 1
                )
              ) and on (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance)
              ALERTS{alertname="P2pcacheDown", alertstate="firing"}
            )
          ) > max by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance) (p2pcache_members)
            and on (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance)
          last_over_time(ALERTS{alertname="P2pcacheDown", alertstate="firing"}[1h])

      - alert: P2pcacheMembersMissing
        # The targets say how many members there should be, so a scale-in raises nothing. Those of
        # the last 5 minutes are left out, because in a deploy some member is always joining. A pod
        # may be scraped through several services, and counts once.
        expr: |
          min by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance) (p2pcache_members and p2pcache_members offset 5m)
            < count by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance) (
              count by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance) (p2pcache:up and p2pcache:up offset 5m)
            )
            or min by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance) (p2pcache_members)
              < p2pcache:members:before_crash
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster has fewer members than it should have
          description: A member has crashed and not returned, or the network is partitioned. If you removed a member on purpose, remove its static target too.

      - alert: P2pcacheNotJoined
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance) (
            p2pcache_problems{kind="not-joined"}
          ) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has not joined the cluster'
          description: It reads through and rejects writes, or serves apart from the cluster. Run p2pcache members against it for the cause. Check its seeds, secret and cluster label, and the gossip port.

      - alert: P2pcacheReloadFailed
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance) (
            p2pcache_problems{kind="reload-failed"}
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} failed to reload its configuration'
          description: It keeps the previous configuration, and may fail at its next start. Run p2pcache members for the error, correct it, and reload again.

      - alert: P2pcacheDatabaseLagging
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance) (
            p2pcache_problems{kind="database-lagging"}
          ) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} cannot keep up with the changes of a database'
          description: Above MaxLag, Gets that depend on the database fail. Run p2pcache members for the database and the error. Check that PostgreSQL is up, reachable and not overloaded.

      - alert: P2pcacheTriggersLost
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance) (
            p2pcache_problems{kind="triggers-lost"}
          ) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} reports tables that have lost their triggers'
          description: Queries of these tables run uncached, which adds load to the database. Run p2pcache members for the tables and the remedy. Look for a migration or a restore that dropped or disabled the triggers.

      - alert: P2pcacheProblem
        # Every problem that no other rule covers, including the kinds that programs add. The severity is that of the problem.
        # What remains of the last three kinds is what their rules miss, such as a certificate that is not yet valid, or an
        # origin that fails on too few members for P2pcacheOriginFails.
        expr: |
          p2pcache_problems{
              kind!~"not-joined|reload-failed|database-lagging|triggers-lost|no-quorum|unencrypted|gossip-rejected|sql-cache-bypassed|sql-wrong-result"} > 0
            unless (p2pcache_problems{kind="certificate-expiring"}
              and on (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance)
              p2pcache_certificate_expiring == 1)
            unless (p2pcache_problems{kind="snapshot-stuck"}
              and on (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance)
              p2pcache_snapshot_waiting_for)
            unless (p2pcache_problems{kind="origin-failing"}
              and on (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance)
              ALERTS{alertname="P2pcacheOriginFails"})
        for: 5m
        annotations:
          summary: '{{ $labels.instance }} has a problem: {{ $labels.kind }}'
          description: Run p2pcache members, or open the admin dashboard, for the cause and the remedy.

      - alert: P2pcacheGetsFail
        # P2pcacheOriginFails covers the cause origin. Callers that cancel are no fault of the cache.
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, group, cause) (
            rate(p2pcache_get_errors_total{cause!~"origin|canceled"}[5m])
          )
            / on (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, group) group_left () (p2pcache:gets:rate5m > 0) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the Gets of group {{ $labels.group }} fail (cause: {{ $labels.cause }})'
          description: Run p2pcache members for the problems that cause this. The cause "behind" means that a change feed, such as that of PostgreSQL, lags.

      - alert: P2pcacheTrafficUnencrypted
        # The peer has --encryption off. It also happens for a while during a rolling restart that changes the setting.
        expr: |
          count by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, peer) (
            p2pcache_unencrypted_peer{traffic="sent"}
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Traffic to {{ $labels.peer }} is not encrypted'
          description: Keys and values can be read on the network. Run p2pcache members, which says why.

      - alert: P2pcacheUnencryptedPeerRefused
        expr: |
          count by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, peer) (
            p2pcache_unencrypted_peer{traffic="refused"}
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.peer }} is refused for lack of encryption'
          description: Other members send it no requests. Run p2pcache members, which says why.

      - alert: P2pcacheQuorumLost
        expr: p2pcache_quorum_lost == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has no quorum'
          description: It sends every Get to the origin and rejects writes. Run p2pcache members against it to see whom it waits for. Restart those members, or repair the network. If they will not return, run p2pcache members forget NAME.

      - alert: P2pcacheCertificateExpiring
        # The member scales the notice to the lifetime, so short-lived certificates raise nothing while they are renewed.
        expr: |
          p2pcache_certificate_expiry_timestamp_seconds - time() > 0
            and p2pcache_certificate_expiring == 1
        labels: {severity: warning}
        annotations:
          summary: 'The {{ $labels.kind }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          description: Renew it, or repair its automatic renewal. The member's log names the file, and it needs no restart.

      - alert: P2pcacheCertificateExpired
        # A scrape over TLS fails from then on, so this also uses the last value of a member that is down.
        expr: |
          (
            p2pcache_certificate_expiry_timestamp_seconds
              or last_over_time(p2pcache_certificate_expiry_timestamp_seconds[1d])
                and on (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance) p2pcache:up == 0
          ) <= time()
        labels: {severity: critical}
        annotations:
          summary: 'The {{ $labels.kind }} certificate of {{ $labels.instance }} has expired'
          description: New TLS connections fail, so the member will drop off the ring or cannot reach an origin. Renew the certificate.

      - alert: P2pcacheEntriesIncomplete
        expr: p2pcache_entries_complete == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Entries of {{ $labels.instance }} have not reached all their owners and replicas'
          description: Do not stop a member now, or values may be lost. Run p2pcache members, which says why.

      - alert: P2pcacheSnapshotWaits
        # By default, the snapshot of a group with an origin lasts for ten minutes, so there is little time.
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, peer) (
            p2pcache_snapshot_waiting_for
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'Snapshots cannot be restored without {{ $labels.peer }}'
          description: Start that member. If it or its snapshot is lost, run p2pcache members forget --restore NAME before the restore times out. Invalidated or overwritten values may then reappear.

      - alert: P2pcacheSnapshotDropped
        # The state stays until the member stops. The alert ends an hour after the drop.
        expr: |
          count by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance) (
            p2pcache_snapshot_state{state="dropped"} unless (
              p2pcache_snapshot_state{state="dropped"} offset 1h
                unless on (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance) time() - process_start_time_seconds < 3600
            )
          )
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has dropped snapshots (groups: {{ $value }})'
          description: Their values are lost, or will be reloaded. The admin dashboard and p2pcache stats say why.

      - alert: P2pcacheOriginFails
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, group) (
            rate(p2pcache_origin_errors_total[5m])
          )
            / (sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, group) (
              rate(p2pcache_origin_loads_total[5m])
            ) > 0) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the loads of group {{ $labels.group }} fail'
          description: Check the origin. Cached values are still served, and so are expired ones with stale-if-error.

      - alert: P2pcacheOriginSlow
        expr: |
          histogram_quantile(
            0.99,
            sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, group, le) (
              rate(p2pcache_origin_load_seconds_bucket[5m])
            )
          ) > 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The p99 load latency of group {{ $labels.group }} is {{ $value | humanizeDuration }}'
          description: Check the origin. Callers wait as long, up to the group's load-timeout.

      - alert: P2pcachePeersUnreachable
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance, peer) (
            rate(p2pcache_peer_requests_total{code="no-reply"}[5m])
          )
            / (sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance, peer) (
              rate(p2pcache_peer_requests_total[5m])
            ) > 0) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} gets no reply from {{ $labels.peer }} for {{ $value | humanizePercentage }} of its requests'
          description: The network between the two loses packets, or the second member is overloaded. Gets of its keys are slow, and may go to the origin.

      - alert: P2pcacheWritesFail
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, group) (
            rate(p2pcache_write_errors_total[5m])
          )
            / (sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, group) (
              rate(p2pcache_writes_total[5m])
            ) > 0) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the writes of group {{ $labels.group }} have an unknown outcome'
          description: Check for lost members and for requests between members that get no reply. Each such write was applied at most once.

      - alert: P2pcacheWaitsForLeases
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, group) (
            rate(p2pcache_lease_waits_total[5m])
          ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Writes of group {{ $labels.group }} keep waiting for leases to expire'
          description: A member with near-cache copies is unresponsive. Look for one that is paused, CPU-starved or partitioned.

      - alert: P2pcacheStrangers
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, instance) (
            increase(p2pcache_gossip_refused_total{reason="stranger"}[15m])
          ) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} rejects gossip from unknown senders'
          description: Its log names their address. The sender may be a member with another secret or cluster label, or a port scanner.

      - alert: P2pcacheHitRatioLow
        expr: |
          p2pcache:hit_ratio < 0.5
            and sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, group) (
              rate(p2pcache_gets_total[5m])
            ) > 10
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'Only {{ $value | humanizePercentage }} of the Gets of group {{ $labels.group }} are cache hits'
          description: If entries are evicted, the group needs more memory or members. Otherwise Gets fail, the TTL is too short, or each key is read only once.

      - alert: P2pcacheEvictsWhatIsNew
        expr: |
          sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, group) (
            rate(p2pcache_evictions_total[15m])
          ) * 600
            > sum by (job, cluster, namespace, kubernetes_namespace, app, app_kubernetes_io_name, app_kubernetes_io_instance, group) (
              p2pcache_cache_entries
            )
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} evicts as many entries in ten minutes as it holds'
          description: It is too small for its working set. Give it more memory, or start more members.

      - alert: P2pcacheSQLResultWrong
        # Unlike increase, this also sees a count that is there at the first scrape. It ends after an hour.
        expr: |
          p2pcache_sql_verified_total{result="wrong"} > 0
            unless p2pcache_sql_verified_total{result="wrong"}
              == p2pcache_sql_verified_total{result="wrong"} offset 1h
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has found a wrong result in the SQL cache {{ $labels.group }}'
          description: Its log names the query, which it no longer caches. Other members may still cache it. Look for writes that fire no triggers.

      - alert: P2pcacheSQLCacheBypassed
        expr: p2pcache_sql_bypassing == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} bypasses the SQL cache {{ $labels.group }}'
          description: It cannot confirm a write, so all its queries go to the database, and other members may serve stale results. Its log has the cause.

      - alert: P2pcacheSQLWritesUnconfirmed
        # Each bypass may be too short for a scrape to see it.
        expr: increase(p2pcache_sql_unconfirmed_writes_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Writes of {{ $labels.instance }} keep returning before their invalidation'
          description: Other members may serve stale results after each. Look for a slow database or an unresponsive member, or raise WriteTimeout.
