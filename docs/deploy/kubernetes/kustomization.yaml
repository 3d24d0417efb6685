# Three members behind one Service.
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
  disableNameSuffixHash: true # rotating the secret takes three rolling restarts: see docs/production.md
# Snapshots preserve the cache across restarts. To enable them, uncomment these lines, and read patches/snapshots.yaml.
# patches:
#   - path: patches/snapshots.yaml
