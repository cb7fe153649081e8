apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup
spec:
  schedule: "17 * * * *"
  # Explicit, so that `kubectl apply` resumes the backups after a restore.
  suspend: false
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 1800
  jobTemplate:
    spec:
      backoffLimit: 3
      # A job that hangs would prevent all later ones.
      activeDeadlineSeconds: 21600
      template:
        metadata:
          labels: {app.kubernetes.io/component: backup}
        spec:
          restartPolicy: Never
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
              args: [backup, --to, $(BACKUP_DIR)]
              envFrom:
                - configMapRef: {name: backup}
              env:
                - {name: HEADCOUNT_URL, value: "http://headcount-all:3000"}
                - {name: HEADCOUNT_CLUSTER_SECRET_FILE, value: /run/headcount/cluster-secret}
              resources:
                requests: {cpu: 250m, memory: 1Gi}
                limits: {memory: 1Gi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: secrets, mountPath: /run/headcount, readOnly: true}
                - {name: backups, mountPath: /backups}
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
            - name: backups
              persistentVolumeClaim: {claimName: backups}
            - {name: tmp, emptyDir: {}}
---
# Room for two directories, because backups need a new one after a restore.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 50Gi}
