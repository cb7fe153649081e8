# What the single node and the cluster share. Apply one of those.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - services.yaml
  - backup.yaml
  - backup-shell.yaml
  - restore.yaml
