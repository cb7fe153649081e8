# For clients.
apiVersion: v1
kind: Service
metadata:
  name: headcount
spec:
  selector: {app.kubernetes.io/component: api}
  ports:
    - {name: http, port: 3000, targetPort: http}
---
# Includes pods that refuse posts, as with a full disk. They still answer reads, backups and Prometheus.
apiVersion: v1
kind: Service
metadata:
  name: headcount-all
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/component: api}
  ports:
    - {name: http, port: 3000, targetPort: http}
    - {name: metrics, port: 3001, targetPort: metrics}
