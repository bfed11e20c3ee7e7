//! `kup rbac`: the rights that a playbook needs. `tests/security/permissions.rs` checks that they are sufficient.

use expect_test::expect;

use crate::support::Kup;

#[test]
#[expect(clippy::too_many_lines, reason = "it has whole manifests")]
fn rbac_prints_the_rights_of_a_playbook_as_manifests() {
    let text = "use std/node\n\nplaybook \"Empty a node\"\n\nstage one {\n  each n in workers {\n    cordon\n    drain\n  }\n}\n";
    let ran = Kup::new().with("empty.kup", text).run("rbac empty.kup --user ann").exits(0);
    expect![[r##"
        # Minimal RBAC permissions for `kup run empty.kup`.
        apiVersion: rbac.authorization.k8s.io/v1
        kind: ClusterRole
        metadata:
          name: kup
        rules:
        - apiGroups: [""]
          resources: ["events"]
          verbs: [list]
        - apiGroups: [""]
          resources: ["namespaces"]
          verbs: [get, list]
        - apiGroups: [""]
          resources: ["nodes"]
          verbs: [get, list, patch, watch]
        - apiGroups: [""]
          resources: ["persistentvolumeclaims"]
          verbs: [get]
        - apiGroups: [""]
          resources: ["persistentvolumes"]
          verbs: [list]
        - apiGroups: [""]
          resources: ["pods"]
          verbs: [list, watch]
        - apiGroups: [""]
          resources: ["pods/eviction"]
          verbs: [create]
        - apiGroups: [""]
          resources: ["services"]
          verbs: [list]
        - apiGroups: ["admissionregistration.k8s.io"]
          resources: ["mutatingwebhookconfigurations"]
          verbs: [list]
        - apiGroups: ["admissionregistration.k8s.io"]
          resources: ["validatingwebhookconfigurations"]
          verbs: [list]
        - apiGroups: ["apiregistration.k8s.io"]
          resources: ["apiservices"]
          verbs: [list]
        - apiGroups: ["apps"]
          resources: ["daemonsets"]
          verbs: [list]
        - apiGroups: ["apps"]
          resources: ["deployments"]
          verbs: [list]
        - apiGroups: ["apps"]
          resources: ["replicasets"]
          verbs: [list]
        - apiGroups: ["apps"]
          resources: ["statefulsets"]
          verbs: [list]
        - apiGroups: ["batch"]
          resources: ["jobs"]
          verbs: [list]
        - apiGroups: ["discovery.k8s.io"]
          resources: ["endpointslices"]
          verbs: [list]
        - apiGroups: ["policy"]
          resources: ["poddisruptionbudgets"]
          verbs: [list]
        - apiGroups: ["resource.k8s.io"]
          resources: ["resourceslices"]
          verbs: [list]
        - apiGroups: ["storage.k8s.io"]
          resources: ["volumeattachments"]
          verbs: [list]
        ---
        apiVersion: rbac.authorization.k8s.io/v1
        kind: ClusterRoleBinding
        metadata:
          name: kup
        roleRef:
          apiGroup: rbac.authorization.k8s.io
          kind: ClusterRole
          name: kup
        subjects:
        - apiGroup: rbac.authorization.k8s.io
          kind: User
          name: "ann"
        ---
        apiVersion: rbac.authorization.k8s.io/v1
        kind: Role
        metadata:
          name: kup
          namespace: kube-node-lease
        rules:
        - apiGroups: ["coordination.k8s.io"]
          resources: ["leases"]
          verbs: [list]
        ---
        apiVersion: rbac.authorization.k8s.io/v1
        kind: RoleBinding
        metadata:
          name: kup
          namespace: kube-node-lease
        roleRef:
          apiGroup: rbac.authorization.k8s.io
          kind: Role
          name: kup
        subjects:
        - apiGroup: rbac.authorization.k8s.io
          kind: User
          name: "ann"
        ---
        apiVersion: rbac.authorization.k8s.io/v1
        kind: Role
        metadata:
          name: kup
          namespace: kube-system
        rules:
        - apiGroups: [""]
          resources: ["configmaps"]
          verbs: [get]
        - apiGroups: ["coordination.k8s.io"]
          resources: ["leases"]
          verbs: [create, get, patch]
        ---
        apiVersion: rbac.authorization.k8s.io/v1
        kind: RoleBinding
        metadata:
          name: kup
          namespace: kube-system
        roleRef:
          apiGroup: rbac.authorization.k8s.io
          kind: Role
          name: kup
        subjects:
        - apiGroup: rbac.authorization.k8s.io
          kind: User
          name: "ann"
        ---
        # Optional: kup uses a dry run to check that evicted pods can be recreated. This requires `create pods` in all namespaces.
        # RBAC cannot limit it to dry runs, so the user could run pods as any service account. To grant it:
        #   kubectl create clusterrole kup-admission --verb=create --resource=pods
        #   kubectl create clusterrolebinding kup-admission --clusterrole=kup-admission --user=ann
        # To test admission policies too, kup must send the dry run as the workload's controller:
        #   kubectl -n kube-system create role kup-admission --verb=impersonate --resource=serviceaccounts --resource-name=replicaset-controller --resource-name=statefulset-controller
        #   kubectl -n kube-system create rolebinding kup-admission --role=kup-admission --user=ann
        # If kup does not log in to the nodes as root, add this line to /etc/sudoers.d/kup on each node:
        #   ann ALL=(root) NOPASSWD: ALL
        # To use a password instead, see `kup doc ssh`.
        # kup runs these binaries as root: crictl, ctr, etcdctl, kubectl, sh.
        # Restricting sudo to this list adds no protection, because `sh` can run anything.
    "##]]
    .assert_eq(&ran.stdout);
}

#[test]
fn rbac_includes_the_rights_of_a_task_that_only_orders_the_nodes() {
    let text = "playbook \"Busy nodes last\"\n\n\
        stage one {\n  each node in workers order by busy(node) last { run command \"true\" }\n}\n\n\
        task busy (node: node) {\n  let noted = record pods node\n  gives noted.pods > 10\n}\n";
    // Every run can list the pods in kube-system, but `record pods` needs those of all namespaces.
    let rule = "resources: [\"pods\"]\n  verbs: [list]";
    let ran = Kup::new().with("busy.kup", text).run("rbac busy.kup").exits(0);
    let (cluster_role, _) = ran.stdout.split_once("kind: ClusterRoleBinding").unwrap();
    assert!(cluster_role.contains(rule), "{cluster_role}");
}

#[test]
fn rbac_includes_the_rights_of_every_undo_block() {
    let undo = "undo { uncordon node }";
    let step = r#"run command "true" on=node"#;
    let playbooks = [
        format!("stage one {{\n  each node in workers {{\n    {undo}\n    {step}\n  }}\n}}\n"),
        format!(
            "stage one {{ each node in workers {{ work node=node }} }}\n\ntask work (node: node) {{\n  {undo}\n  {step}\n}}\n"
        ),
        format!(
            "stage one {{\n  undo {{ each node in workers {{ uncordon }} }}\n  each node in workers {{ {step} }}\n}}\n"
        ),
    ];
    for text in playbooks {
        let kup = Kup::new().with("undo.kup", format!("playbook \"Undo\"\n\n{text}"));
        kup.run("rbac undo.kup").exits(0).prints("resources: [\"nodes\"]\n  verbs: [get, list, patch]");
    }
}

#[test]
fn rbac_refuses_an_invalid_playbook_or_user() {
    let kup = Kup::new().with("wrong.kup", "playbook \"x\"\n\nstage one { drian }\n").with_main_job();
    kup.run("rbac wrong.kup").exits(2).says("drian");
    kup.run_args(&["rbac", "up.kup", "--user", "a\"\nb"]).exits(2).says("not a valid user name");
}
