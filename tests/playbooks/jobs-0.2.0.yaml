apiVersion: batch/v1
kind: Job
metadata:
  name: autumn-canary
  namespace: "kup"
  labels:
    kup.dev/fleet: "autumn"
  annotations:
    kup.dev/request: "kup run app.kup --path lib"
    kup.dev/clusters: "dev-1"
spec:
  suspend: false
  completionMode: Indexed
  completions: 1
  parallelism: 1
  maxFailedIndexes: 0
  backoffLimitPerIndex: 6
  template:
    spec:
      serviceAccountName: kup
      restartPolicy: Never
      # If the node of a pod is lost, another one continues after half a minute, and not after five.
      tolerations:
      - { key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
      - { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
      containers:
      - name: kup
        image: "registry.example/kup:0.2.0"
        imagePullPolicy: IfNotPresent
        workingDir: /fleet
        command: [sh, /cluster/run]
        terminationMessagePolicy: FallbackToLogsOnError
        env:
        - { name: KUP_STATE_DIR, value: /state }
        - { name: USER, value: kup }
        - name: KUP_POD_UID
          valueFrom: { fieldRef: { fieldPath: metadata.uid } }
        - { name: "OTEL_EXPORTER_OTLP_ENDPOINT", value: "http://collector.example:4318" }
        - { name: "SUDO", valueFrom: {"secretKeyRef":{"key":"password","name":"sudo"}} }
        volumeMounts:
        - { name: state, mountPath: /state }
        - { name: clusters, mountPath: /cluster, subPathExpr: $(JOB_COMPLETION_INDEX), readOnly: true }
        - { name: snapshots, mountPath: /fleet/snapshots }
      volumes:
      - { name: state, emptyDir: {} }
      - name: snapshots
        persistentVolumeClaim: {"claimName":"kup"}
      # Each pod sees only the folder with its number.
      - name: clusters
        projected:
          defaultMode: 0400
          sources:
          - configMap:
              name: "autumn"
              items:
              - { key: "dev-1", path: 0/run }
---
apiVersion: batch/v1
kind: Job
metadata:
  name: autumn-prod
  namespace: "kup"
  labels:
    kup.dev/fleet: "autumn"
  annotations:
    kup.dev/request: "kup run app.kup --path lib"
    kup.dev/clusters: "prod-1,prod-2"
spec:
  suspend: true
  completionMode: Indexed
  completions: 2
  parallelism: 2
  maxFailedIndexes: 1
  backoffLimitPerIndex: 6
  template:
    spec:
      serviceAccountName: kup
      restartPolicy: Never
      # If the node of a pod is lost, another one continues after half a minute, and not after five.
      tolerations:
      - { key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
      - { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
      containers:
      - name: kup
        image: "registry.example/kup:0.2.0"
        imagePullPolicy: IfNotPresent
        workingDir: /fleet
        command: [sh, /cluster/run]
        terminationMessagePolicy: FallbackToLogsOnError
        env:
        - { name: KUP_STATE_DIR, value: /state }
        - { name: USER, value: kup }
        - name: KUP_POD_UID
          valueFrom: { fieldRef: { fieldPath: metadata.uid } }
        - { name: "OTEL_EXPORTER_OTLP_ENDPOINT", value: "http://collector.example:4318" }
        - { name: "SUDO", valueFrom: {"secretKeyRef":{"key":"password","name":"sudo"}} }
        volumeMounts:
        - { name: state, mountPath: /state }
        - { name: clusters, mountPath: /cluster, subPathExpr: $(JOB_COMPLETION_INDEX), readOnly: true }
        - { name: snapshots, mountPath: /fleet/snapshots }
      volumes:
      - { name: state, emptyDir: {} }
      - name: snapshots
        persistentVolumeClaim: {"claimName":"kup"}
      # Each pod sees only the folder with its number.
      - name: clusters
        projected:
          defaultMode: 0400
          sources:
          - configMap:
              name: "autumn"
              items:
              - { key: "prod-1", path: 0/run }
              - { key: "prod-2", path: 1/run }
          - secret: { name: "prod-1", optional: true, items: [{ key: kubeconfig, path: 0/kubeconfig }, { key: ssh_config, path: 0/ssh_config }, { key: id, path: 0/id }, { key: known_hosts, path: 0/known_hosts }, { key: hosts.toml, path: 0/hosts.toml }] }
          - secret: { name: "prod-2", optional: true, items: [{ key: kubeconfig, path: 1/kubeconfig }, { key: ssh_config, path: 1/ssh_config }, { key: id, path: 1/id }, { key: known_hosts, path: 1/known_hosts }, { key: hosts.toml, path: 1/hosts.toml }] }
