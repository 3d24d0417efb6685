# A patch that turns on snapshots: see ../kustomization.yaml.
#
# A snapshot is saved within --drain-timeout, so keep terminationGracePeriodSeconds above that and preStop together. It is used only
# if the member starts again within --snapshot-max-age (10 minutes by default).
#
# If a member has lost its volume, the others restore nothing. "p2pcache members forget --restore NAME" lets them restore without a
# member that does not come back, but removed values may return then.
#
# Kubernetes does not add a claim to an existing StatefulSet. Before you apply this to one, run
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
        fsGroupChangePolicy: OnRootMismatch # otherwise each start opens the directory to the group
      containers:
        - name: p2pcache
          env:
            - name: P2PCACHE_SNAPSHOT_DIR # the node creates it with mode 0700
              value: /var/lib/p2pcache/snapshots
          volumeMounts:
            - name: snapshots # writable through fsGroup, although the root is read-only
              mountPath: /var/lib/p2pcache
  volumeClaimTemplates:
    - metadata:
        name: snapshots
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 1Gi # more than the sum of the groups' sizes
