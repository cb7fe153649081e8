# The empty volume for a restore. Keep its size and storage class the same as in node.yaml.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-headcount-0
  namespace: headcount
  labels: {app.kubernetes.io/name: headcount, app.kubernetes.io/component: api}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 25Gi}
