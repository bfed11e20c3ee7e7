# Upgrades the cluster dev-1 from a Job. For its service account and its Secret,
# see "Run kup in a Job" in `kup doc automation`.
apiVersion: batch/v1
kind: Job
metadata: { name: dev-1, namespace: kup }
spec:
  backoffLimit: 20
  template:
    spec:
      serviceAccountName: kup
      restartPolicy: Never
      tolerations:   # replace the pod of a lost node after 30 seconds
      - { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
      - { key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
      containers:
      - name: kup
        image: registry.example/kup:0.11.0
        workingDir: /data
        args: [run, std/kubeadm-minor, --set, target=v1.37.4, --key, dev-1, --yes, --stay, --journal, kup-journal,
               --kubeconfig, /cluster/kubeconfig, --ssh-config, /cluster/ssh_config]
        env:
        - { name: KUP_STATE_DIR, value: /data/state }
        - { name: KUP_POD_UID, valueFrom: { fieldRef: { fieldPath: metadata.uid } } }
        volumeMounts:
        - { name: work, mountPath: /data }
        - { name: snapshots, mountPath: /data/snapshots }
        - { name: cluster, mountPath: /cluster }
      volumes:
      - { name: work, emptyDir: {} }
      - { name: snapshots, persistentVolumeClaim: { claimName: snapshots } }
      - { name: cluster, secret: { secretName: dev-1, defaultMode: 0400 } }
