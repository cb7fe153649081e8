apiVersion: apps/v1
kind: Deployment
metadata:
  name: coordinator
spec:
  replicas: 2
  minReadySeconds: 5
  strategy:
    # The additional pod may share a host with an old one, so the hosts need room for it.
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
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
      topologySpreadConstraints:
        # A host gets a second coordinator only if every usable host has one.
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          # With 2, a coordinator waits for a host of its own instead, also during a drain.
          minDomains: 1
          # Otherwise a tainted host, such as that of the control plane, would count as usable.
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {app.kubernetes.io/component: api}
          # If old pods counted, an update could leave both new pods on one host.
          matchLabelKeys: [pod-template-hash]
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/component: api}
      containers:
        - name: headcount
          image: headcount
          args: [coordinator]
          envFrom:
            - configMapRef: {name: cluster}
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            # Nodes announce this through the broker. A cached DNS name would still lead to the previous pod.
            - {name: HEADCOUNT_ADVERTISE_URL, value: "http://$(POD_IP):3000"}
            - {name: HEADCOUNT_AMQP_URL_FILE, value: /run/headcount/amqp-url}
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
          # Posts are accepted even while all counters are down.
          readinessProbe:
            httpGet: {path: "/readyz?for=writes", port: metrics}
            periodSeconds: 2
            timeoutSeconds: 2
          # The sum is 1,192 MiB (docs/operating/sizing.md): the program 34, two long scans 122, pages 128, rankings
          # 128, and posts 780.
          resources:
            requests: {cpu: 500m, memory: 1280Mi}
            limits: {memory: 1280Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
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
              - secret:
                  name: headcount-broker
                  items:
                    - {key: amqp-url, path: amqp-url}
        - {name: tmp, emptyDir: {}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coordinator
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/component: api}
