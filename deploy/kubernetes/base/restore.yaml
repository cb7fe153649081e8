# Never scheduled: a template for `kubectl create job --from`. The command refuses a volume that has data.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: restore
spec:
  schedule: "@yearly"
  suspend: true
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        metadata:
          labels: {app.kubernetes.io/component: restore}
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
              args: [restore, --from, $(BACKUP_DIR)]
              envFrom:
                - configMapRef: {name: backup}
              env:
                - {name: HEADCOUNT_DATA_DIR, value: /data/headcount}
              resources:
                requests: {cpu: 250m, memory: 1Gi}
                limits: {memory: 1Gi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: data, mountPath: /data}
                - {name: backups, mountPath: /backups}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - name: data
              persistentVolumeClaim: {claimName: data-headcount-0}
            - name: backups
              persistentVolumeClaim: {claimName: backups}
            - {name: tmp, emptyDir: {}}
