# A StatefulSet, because a member with a stable name owns the same keys after a restart.
#
#   kubectl port-forward p2pcache-0 9999    # the dashboard is then at http://127.0.0.1:9999/
#
# Log in with any user name, and the client token as the password.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: p2pcache
spec:
  replicas: 3 # with two, the silent loss of a host stops caching until its pod is replaced
  serviceName: p2pcache-members
  podManagementPolicy: Parallel # replaces a pod even while others are not ready, which they may be until it is back
  selector:
    matchLabels:
      app.kubernetes.io/name: p2pcache
  template:
    metadata:
      labels:
        app.kubernetes.io/name: p2pcache
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9999"
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60 # preStop plus --drain-timeout, plus a margin
      securityContext:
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
              app.kubernetes.io/name: p2pcache
      containers:
        - name: p2pcache
          image: p2pcache:latest # replace with your image
          args: [serve]
          env:
            - name: P2PCACHE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # The default. Change it only for a new cluster, because members with different labels cannot join.
            - name: P2PCACHE_CLUSTER
              value: p2pcache
            - name: P2PCACHE_ADVERTISE
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: P2PCACHE_LISTEN
              value: 0.0.0.0:9999
            - name: P2PCACHE_GOSSIP
              value: 0.0.0.0:7946
            - name: P2PCACHE_JOIN
              value: p2pcache-members:7946
            - name: P2PCACHE_GROUP
              value: pages=512MiB,ttl=5m
            - name: P2PCACHE_ORIGIN
              value: http://origin.default.svc/{group}/{key}
            - name: P2PCACHE_SECRET_FILE
              value: /run/secrets/p2pcache/secret
            # Clients authenticate with this token, not with the secret. Probes and metrics need no token. Commands in the pod need
            # --secret-file, which P2PCACHE_SECRET_FILE provides.
            - name: P2PCACHE_CLIENT_TOKEN_FILE
              value: /run/secrets/p2pcache/client-token
            - name: P2PCACHE_DRAIN_TIMEOUT
              value: 40s
            - name: P2PCACHE_LOG_FORMAT
              value: json
            - name: GOMEMLIMIT
              value: 730MiB
          ports:
            - name: http
              containerPort: 9999
            - name: gossip
              containerPort: 7946
              protocol: TCP
            - name: gossip-udp
              containerPort: 7946
              protocol: UDP
          startupProbe: # /healthz responds while a snapshot is loading, so large snapshots need no extra time
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 1
            failureThreshold: 30
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe: # fails for up to 15 s while the member joins, and if it loses its majority and has a group without an origin
            httpGet:
              path: /readyz?strict
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            preStop: # lets traffic move to other pods before the member drains
              sleep:
                seconds: 5
          resources:
            requests:
              cpu: 500m
              memory: 810Mi
            limits:
              memory: 810Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: secret
              mountPath: /run/secrets/p2pcache
              readOnly: true
      volumes:
        - name: secret
          secret:
            secretName: p2pcache
            defaultMode: 0440
