# Applies fleet.toml every hour. It needs a PVC named `kup`, and a Secret named `cluster` with the same files as a Job:
# see "Run kup in a Job" in `kup doc automation`.
apiVersion: batch/v1
kind: CronJob
metadata: { name: kup, namespace: kup }
spec:
  schedule: "7 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        spec:
          restartPolicy: Never
          initContainers:
          - name: git
            image: alpine/git
            command: [git, clone, --depth=1, "https://git.example/fleet", /fleet]
            volumeMounts: [{ name: fleet, mountPath: /fleet }]
          containers:
          - name: kup
            image: registry.example/kup:0.11.0
            workingDir: /fleet
            command: [kup, fleet, apply, --kubeconfig, /cluster/kubeconfig, --ssh-config, /cluster/ssh_config]
            env:
            - { name: KUP_STATE_DIR, value: /var/lib/kup }
            - { name: KUP_PARAM_snapshots, value: /var/lib/kup/snapshots }
            volumeMounts:
            - { name: fleet, mountPath: /fleet }
            - { name: state, mountPath: /var/lib/kup }
            - { name: cluster, mountPath: /cluster }
          volumes:
          - { name: fleet, emptyDir: {} }
          - { name: state, persistentVolumeClaim: { claimName: kup } }
          - { name: cluster, secret: { secretName: cluster, defaultMode: 0400 } }
