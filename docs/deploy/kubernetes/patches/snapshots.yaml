# A patch that enables snapshots: see ../kustomization.yaml.
#
# A snapshot is saved within --drain-timeout, so keep terminationGracePeriodSeconds above that plus preStop.
#
# If one member loses its volume, the others restore nothing. "p2pcache members forget --restore NAME" lets them restore without a
# member that will not return, but invalidated values may then reappear.
#
# Kubernetes cannot add a volume claim to an existing StatefulSet, so replace it and keep its pods.
# The new StatefulSet adopts them, but cannot add the volume to them, and never rolls them. Delete
# them yourself, from the lowest ordinal up: the controller stops at the first pod that lacks the
# volume, and may not recreate a higher one. For three replicas, with this patch enabled:
#
#   kubectl delete statefulset p2pcache --cascade=orphan
#   kubectl apply --kustomize docs/deploy/kubernetes &&
#     for pod in p2pcache-0 p2pcache-1 p2pcache-2; do
#       kubectl exec "$pod" -- /p2pcache members --wait --expect 3 || break
#       kubectl delete pod "$pod" || break
#       until kubectl wait --for=condition=Ready "pod/$pod"; do sleep 2; done
#     done
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: p2pcache
spec:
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
