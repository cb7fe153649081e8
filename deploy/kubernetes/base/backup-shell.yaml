# Never scheduled: a template for `kubectl create job --from`. The pod mounts the backups for `kubectl exec`.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: backup-shell
spec:
  schedule: "@yearly"
  suspend: true
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        metadata:
          labels: {app.kubernetes.io/component: backup-shell}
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
              # Ends after six hours, because a forgotten pod would keep the volume from backups on other hosts.
              # Without the trap, a container's first process ignores SIGTERM.
              command: [sh, -c]
              args: ["trap 'exit 0' TERM; sleep 21600 & wait"]
              resources:
                requests: {cpu: 100m, memory: 256Mi}
                limits: {memory: 256Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: backups}
            - {name: tmp, emptyDir: {}}
