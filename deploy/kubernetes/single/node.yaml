# There is no disruption budget: with one pod, it would either block every drain or protect nothing.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: headcount
spec:
  serviceName: headcount-all
  # A second pod would be a separate service with different counts.
  replicas: 1
  # With the default policy, no update replaces a pod that is not ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/component: api}
  template:
    metadata:
      labels: {app.kubernetes.io/component: api}
    spec:
      # More than the shutdown delay, the drain timeout and 30 s together.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      # The Service would add variables that begin like Headcount's settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        # Volumes and the files of a Secret belong to root. This group gives access to them.
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: headcount
          image: headcount
          args: [serve]
          env:
            - {name: HEADCOUNT_DATA_DIR, value: /data/headcount}
            - {name: HEADCOUNT_MEMORY_MB, value: 562MiB}
            - {name: HEADCOUNT_KEYS_FILE, value: /run/headcount/keys}
            # Proxies send connections for some seconds after SIGTERM, so no preStop hook is needed.
            - {name: HEADCOUNT_SHUTDOWN_DELAY_MS, value: 10s}
            - {name: HEADCOUNT_DRAIN_TIMEOUT_MS, value: 15s}
            - {name: HEADCOUNT_CLUSTER_SECRET_FILE, value: /run/headcount/cluster-secret}
            - {name: HEADCOUNT_PROBE_LISTEN, value: "0.0.0.0:3001"}
          ports:
            - {name: http, containerPort: 3000}
            - {name: metrics, containerPort: 3001}
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          # The sum for 100 million items or readings is 3,324 MiB (docs/operating/sizing.md): the program 34,
          # memory-mb 562, indexes 193, names, recent readings, corrections and a full disk 984 (1.75 times
          # memory-mb), running totals 281, one commit 112, two long scans 122, pages 128, rankings 128, and posts
          # 780.
          resources:
            requests: {cpu: "1", memory: 3584Mi}
            limits: {memory: 3584Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /run/headcount, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secrets
          projected:
            # Headcount refuses a secret that every user can read, as with the default mode.
            defaultMode: 0440
            sources:
              - secret:
                  name: headcount
                  items:
                    - {key: cluster-secret, path: cluster-secret}
                    - {key: keys, path: keys}
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 25Gi}
