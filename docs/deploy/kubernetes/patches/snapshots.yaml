# A patch that enables snapshots: see ../kustomization.yaml.
#
# A snapshot is saved within --drain-timeout, so keep terminationGracePeriodSeconds above that plus preStop. It is restored only
# if the member restarts within --snapshot-max-age (10 minutes by default).
#
# If one member loses its volume, the others restore nothing. "p2pcache members forget --restore NAME" lets them restore without a
# member that will not return, but invalidated values may then reappear.
#
# Kubernetes cannot add a volume claim to an existing StatefulSet. Before you apply this to one, run
#   kubectl delete statefulset p2pcache --cascade=orphan
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: p2pcache
spec:
  podManagementPolicy: Parallel # all members must be able to start at the same time
  template:
    spec:
      securityContext:
        fsGroupChangePolicy: OnRootMismatch # otherwise every start makes the directory group-accessible
      containers:
        - name: p2pcache
          env:
            - name: P2PCACHE_SNAPSHOT_DIR # the member creates it with mode 0700
              value: /var/lib/p2pcache/snapshots
          volumeMounts:
            - name: snapshots # writable through fsGroup, although the root file system is read-only
              mountPath: /var/lib/p2pcache
  volumeClaimTemplates:
    - metadata:
        name: snapshots
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 1Gi # at least the sum of the group sizes; the last member to stop needs more: see docs/deploy.md
