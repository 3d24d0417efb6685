# Three members behind one name.
#
#   openssl rand -base64 32 > docs/deploy/kubernetes/secret.txt
#   openssl rand -base64 32 > docs/deploy/kubernetes/client-token.txt
#   kubectl apply --kustomize docs/deploy/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - services.yaml
  - statefulset.yaml
  - disruption.yaml
  - network.yaml
labels:
  - pairs:
      app.kubernetes.io/name: p2pcache
secretGenerator:
  - name: p2pcache
    files:
      - secret=secret.txt
      - client-token=client-token.txt
generatorOptions:
  disableNameSuffixHash: true # another secret comes in three steps, each a rolling restart: docs/production.md
# Snapshots keep the cache over a restart. To turn them on, uncomment these lines, and read patches/snapshots.yaml.
# patches:
#   - path: patches/snapshots.yaml
