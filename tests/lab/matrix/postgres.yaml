# Three instances of PostgreSQL on local volumes, with the defaults of CloudNativePG: its budgets, and asynchronous replication.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: local}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: v1
kind: Secret
metadata: {name: pg-app}
type: kubernetes.io/basic-auth
stringData: {username: app, password: lab}
---
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata: {name: pg}
spec:
  instances: 3
  imageName: localhost/postgresql:15
  storage: {size: 1Gi, storageClass: local}
  bootstrap:
    initdb: {database: app, owner: app, secret: {name: pg-app}}
---
apiVersion: v1
kind: Service
metadata: {name: pg-primary}
spec:
  type: NodePort
  selector: {cnpg.io/cluster: pg, cnpg.io/instanceRole: primary}
  ports: [{port: 5432, nodePort: 30432}]
