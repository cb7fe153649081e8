apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: counter
spec:
  serviceName: counters
  replicas: 3
  # A counter may need its peers to become ready. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/component: counter}
  template:
    metadata:
      labels: {app.kubernetes.io/component: counter}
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
      topologySpreadConstraints:
        # A host gets a second counter only if every usable host has one.
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          # With 3, a counter waits for a host of its own instead, also during a drain.
          minDomains: 1
          # Otherwise a tainted host, such as that of the control plane, would count as usable.
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {app.kubernetes.io/component: counter}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/component: counter}
      containers:
        - name: headcount
          image: headcount
          args: [counter]
          envFrom:
            - configMapRef: {name: cluster}
          env:
            - name: HEADCOUNT_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # Nodes announce this through the broker. A cached DNS name would still lead to the previous pod.
            - {name: HEADCOUNT_ADVERTISE_URL, value: "http://$(POD_IP):3000"}
            - {name: HEADCOUNT_AMQP_URL_FILE, value: /run/headcount/amqp-url}
            - {name: HEADCOUNT_DATA_DIR, value: /data/headcount}
            - {name: HEADCOUNT_MEMORY_MB, value: 562MiB}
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
          # Updates and drains wait until the counter is complete. Its peers reach it before that.
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          # The sum for 100 million items or readings is 2,936 MiB (docs/operating/sizing.md): the program 34,
          # memory-mb 562, indexes 193, names, recent readings, corrections and a full disk 984 (1.75 times
          # memory-mb), running totals 281, one commit 112, two long scans 122, pages 256, and a long queue and
          # snapshots 392.
          resources:
            requests: {cpu: "1", memory: 3072Mi}
            limits: {memory: 3072Mi}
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
              - secret:
                  name: headcount-broker
                  items:
                    - {key: amqp-url, path: amqp-url}
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 25Gi}
---
# Names such as counter-0.counters, which also resolve while a counter catches up.
apiVersion: v1
kind: Service
metadata:
  name: counters
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/component: counter}
  ports:
    - {name: http, port: 3000, targetPort: http}
    - {name: metrics, port: 3001, targetPort: metrics}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: counter
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/component: counter}
