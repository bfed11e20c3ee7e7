# The applications of the row `applications`. None of them has a disruption budget of ours.

# A database that needs 90 s to start.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, labels: {part: database}}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
      - name: db
        image: localhost/web:1
        args: [web, -drain, 1s]
        readinessProbe: {httpGet: {path: /healthz, port: 8080}, initialDelaySeconds: 90, periodSeconds: 1}
---
# An application with one pod. Each drain stops it, so kup has some harm to measure.
apiVersion: apps/v1
kind: Deployment
metadata: {name: single}
spec:
  selector: {matchLabels: {app: single}}
  template:
    metadata: {labels: {app: single}}
    spec:
      containers:
      - name: single
        image: localhost/web:1
        args: [web, -drain, 1s]
        readinessProbe: {httpGet: {path: /healthz, port: 8080}, initialDelaySeconds: 15, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: single}
spec:
  type: NodePort
  selector: {app: single}
  ports: [{port: 80, targetPort: 8080, nodePort: 30081}]
---
apiVersion: v1
kind: Service
metadata: {name: dns, namespace: kube-system}
spec:
  type: NodePort
  selector: {k8s-app: kube-dns}
  ports: [{port: 53, protocol: UDP, nodePort: 30053}]
