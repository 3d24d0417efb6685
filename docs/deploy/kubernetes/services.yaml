# The seed: a headless Service that resolves to all members. It must include unready ones: a member becomes ready by joining, and
# a cluster is founded by more than half of the addresses here. Survivors without a majority also take an address that is gone from
# here as evidence that its member is dead.
apiVersion: v1
kind: Service
metadata:
  name: p2pcache-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: p2pcache
  ports:
    - name: gossip
      port: 7946
      protocol: TCP
    - name: gossip-udp
      port: 7946
      protocol: UDP
---
# The Service for clients, which send the header "Authorization: Bearer TOKEN". Any ready member serves any key.
apiVersion: v1
kind: Service
metadata:
  name: p2pcache
spec:
  selector:
    app.kubernetes.io/name: p2pcache
  ports:
    - name: http
      port: 9999
      protocol: TCP
