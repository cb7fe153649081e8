# Two coordinators and three counters. See docs/operating/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: headcount
labels:
  - pairs: {app.kubernetes.io/name: headcount}
    includeSelectors: true
resources:
  - ../base
  - coordinators.yaml
  - counters.yaml
images:
  - {name: headcount, newName: headcount, newTag: local}
configMapGenerator:
  - name: backup
    literals:
      # Choose a new directory after a restore, and with an upgrade.
      - BACKUP_DIR=/backups/1
  - name: cluster
    literals:
      - HEADCOUNT_COUNTERS=counter-0,counter-1,counter-2
patches:
  # The other counters copy the restored one.
  - target: {kind: CronJob, name: restore}
    patch: |-
      - op: add
        path: /spec/jobTemplate/spec/template/spec/containers/0/args/-
        value: --name=counter-0
      - op: replace
        path: /spec/jobTemplate/spec/template/spec/volumes/0/persistentVolumeClaim/claimName
        value: data-counter-0
