# Create the secrets, and apply this file. It needs Kubernetes 1.30 or newer.
#
#   kubectl create secret generic shop --from-literal=p2pcache="$(openssl rand -base64 32)" --from-literal=database=postgres://…
#   kubectl apply -f kubernetes.yaml
#   kubectl port-forward deployment/shop 9080    # the dashboard is then at http://127.0.0.1:9080/
#
# A NetworkPolicy must allow TCP port 9999, and port 7946 over TCP and UDP, between these pods.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  replicas: 3 # with two, the silent loss of a host stops caching until its pod is replaced
  strategy:
    rollingUpdate: # a pod stops only once its replacement has joined
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: shop
  template:
    metadata:
      labels:
        app.kubernetes.io/name: shop
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9090"
    spec:
      # preStop (5 s), open requests (10 s), P2PCACHE_DRAIN_TIMEOUT (30 s by default), the last spans (5 s), and a margin
      terminationGracePeriodSeconds: 60
      securityContext: # with that of the container, this meets the restricted Pod Security Standard
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints: # so that the loss of one host leaves a majority
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: shop
      containers:
        - name: shop
          image: shop:latest # replace with your image
          args: ["-monitor", ":9090"]
          env:
            - name: P2PCACHE_SECRET_FILE
              value: /run/secrets/shop/p2pcache
            - name: P2PCACHE_JOIN
              value: shop-members
            - name: P2PCACHE_ADVERTISE # needed only if the pod has several addresses
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: DATABASE_URL
              valueFrom:
                secretKeyRef:
                  name: shop
                  key: database
            - name: OTEL_SERVICE_NAME # for traces, also set OTEL_EXPORTER_OTLP_ENDPOINT
              value: shop
            - name: GOMEMLIMIT
              value: 700MiB
          ports:
            - name: web
              containerPort: 8080
            - name: monitor
              containerPort: 9090
          readinessProbe:
            httpGet:
              path: /readyz?strict
              port: monitor
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet:
              path: /healthz
              port: monitor
            timeoutSeconds: 5
            failureThreshold: 6
          lifecycle:
            preStop: # lets traffic move to other pods before the servers stop
              sleep:
                seconds: 5
          resources:
            requests:
              cpu: 500m
            limits:
              memory: 768Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: secret
              mountPath: /run/secrets/shop
              readOnly: true
      volumes:
        - name: secret
          secret:
            secretName: shop
            defaultMode: 0440
---
# The seed. It must list the pods that are not ready too: a pod becomes ready by joining, and a cluster is founded by more than half
# of the addresses here.
apiVersion: v1
kind: Service
metadata:
  name: shop-members
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: shop
  ports:
    - name: gossip
      port: 7946
---
apiVersion: v1
kind: Service
metadata:
  name: shop
spec:
  selector:
    app.kubernetes.io/name: shop
  ports:
    - name: web
      port: 80
      targetPort: web
