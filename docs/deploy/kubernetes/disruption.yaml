# Evict one member at a time, so that each hands off its entries before the next one stops.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: p2pcache
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: p2pcache
