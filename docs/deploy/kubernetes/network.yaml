# Only members may gossip. Any pod in the namespace may reach the HTTP port, and needs the client token to read or write.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: p2pcache
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: p2pcache
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: p2pcache
      ports:
        - port: 7946
          protocol: TCP
        - port: 7946
          protocol: UDP
    - from:
        - podSelector: {}
        - namespaceSelector: # Prometheus's namespace; /metrics needs no token
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - port: 9999
          protocol: TCP
