# The operator of CloudNativePG, as postgres.sh builds it. It expects these names, and makes the certificates of its webhooks.
apiVersion: v1
kind: Namespace
metadata: {name: cnpg-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: cnpg-manager}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: default, namespace: cnpg-system}]
---
apiVersion: v1
kind: Service
metadata: {name: cnpg-webhook-service, namespace: cnpg-system}
spec:
  selector: {app.kubernetes.io/name: cloudnative-pg}
  ports: [{port: 443, targetPort: 9443}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: cnpg-mutating-webhook-configuration}
webhooks:
- name: mcluster.cnpg.io
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {name: cnpg-webhook-service, namespace: cnpg-system, path: /mutate-postgresql-cnpg-io-v1-cluster}}
  rules: [{apiGroups: [postgresql.cnpg.io], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [clusters]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: cnpg-validating-webhook-configuration}
webhooks:
- name: vcluster.cnpg.io
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {name: cnpg-webhook-service, namespace: cnpg-system, path: /validate-postgresql-cnpg-io-v1-cluster}}
  rules: [{apiGroups: [postgresql.cnpg.io], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [clusters]}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cnpg-controller-manager, namespace: cnpg-system, labels: {app.kubernetes.io/name: cloudnative-pg}}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: cloudnative-pg}}
  template:
    metadata: {labels: {app.kubernetes.io/name: cloudnative-pg}}
    spec:
      containers:
      - name: manager
        image: localhost/cloudnative-pg:1
        args: [controller, --leader-elect, --webhook-port=9443]
        env:
        - {name: OPERATOR_IMAGE_NAME, value: "localhost/cloudnative-pg:1"}
        - {name: OPERATOR_NAMESPACE, value: cnpg-system}
        readinessProbe: {httpGet: {path: /readyz, port: 9443, scheme: HTTPS}, periodSeconds: 2}
        volumeMounts:
        - {name: scratch-data, mountPath: /controller}
        - {name: webhook-certificates, mountPath: /run/secrets/cnpg.io/webhook}
      volumes:
      - {name: scratch-data, emptyDir: {}}
      - {name: webhook-certificates, secret: {secretName: cnpg-webhook-cert, optional: true}}
