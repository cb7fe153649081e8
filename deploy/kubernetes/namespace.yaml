# Outside the kustomizations, so that `kubectl delete -k` keeps the Secrets and the data volumes.
apiVersion: v1
kind: Namespace
metadata:
  name: headcount
  labels:
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/warn: restricted
