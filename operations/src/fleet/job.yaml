apiVersion: batch/v1
kind: Job
metadata:
  name: {name}
  namespace: {namespace}
  labels:
    kup.dev/fleet: {fleet}
  annotations:
    kup.dev/request: {request}
    kup.dev/clusters: {names}
spec:
  suspend: {is_closed}
  completionMode: Indexed
  completions: {count}
  parallelism: {at_once}
  maxFailedIndexes: {may_fail}
  backoffLimitPerIndex: {retries}
  template:
    spec:
      serviceAccountName: kup
      restartPolicy: Never
      # If the node of a pod is lost, another one continues after half a minute, and not after five.
      tolerations:
      - {{ key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }}
      - {{ key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }}
      containers:
      - name: kup
        image: {image}
        imagePullPolicy: IfNotPresent
        workingDir: /fleet
        command: [sh, /cluster/run]
        terminationMessagePolicy: FallbackToLogsOnError
        env:
        - {{ name: KUP_STATE_DIR, value: /state }}
        - {{ name: USER, value: kup }}
        - name: KUP_POD_UID
          valueFrom: {{ fieldRef: {{ fieldPath: metadata.uid }} }}
{env}        volumeMounts:
        - {{ name: state, mountPath: /state }}
        - {{ name: clusters, mountPath: /cluster, subPathExpr: $(JOB_COMPLETION_INDEX), readOnly: true }}
{snapshots_mount}      volumes:
      - {{ name: state, emptyDir: {{}} }}
{snapshots_volume}      # Each pod sees only the folder with its number.
      - name: clusters
        projected:
          defaultMode: 0400
          sources:
          - configMap:
              name: {fleet}
              items:
