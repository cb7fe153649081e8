# A single node. See docs/operating/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: headcount
labels:
  - pairs: {app.kubernetes.io/name: headcount}
    includeSelectors: true
resources:
  - ../base
  - node.yaml
images:
  - {name: headcount, newName: headcount, newTag: local}
configMapGenerator:
  - name: backup
    literals:
      # Choose a new directory after a restore, and with an upgrade.
      - BACKUP_DIR=/backups/1
