# Evict one member at a time, so that each hands off its entries before the next one stops. An evicted member gives up its vote, so a
# drain never costs the majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: p2pcache
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: p2pcache
