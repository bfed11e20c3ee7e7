//! Tests of the text form of plans.

use expect_test::{Expect, expect};

use super::*;
use crate::plan::{expect_work, show};

fn check(nodes: (usize, usize), done: impl Fn(&crate::plan::Step) -> bool, expect: Expect) {
    let inventory = inventory(nodes.0, nodes.1);
    let mut plan = plan(&upgrade(), &inventory);
    let probes = probes(&plan, done);
    expect_work(&mut plan, &probes);
    expect.assert_eq(&show(&plan, &inventory));
}

#[test]
fn a_fresh_cluster() {
    check(
        (2, 4),
        |step| step.action == "uncordon" || step.action == "restart kubelet",
        expect![[r#"
            Upgrade
              target=v1.34.2

            node          role           now -> target       steps
            cp1           control plane  v1.33.4 -> v1.34.2  7 of 8
            cp2           control plane  v1.33.4 -> v1.34.2  6 of 7
            w1 .. w4 (4)  worker         v1.33.4 -> v1.34.2  6 of 7

            preflight
              = check nodes ready  5 nodes ready

            backup
              + etcd snapshot  v1.33.4 -> v1.34.2

            control_plane
              2 lanes, one at a time
              cp1
                + install kubeadm version=v1.34.2   v1.33.4 -> v1.34.2
                + kubeadm upgrade apply to=v1.34.2  v1.33.4 -> v1.34.2
                + drain                             v1.33.4 -> v1.34.2
                + install kubelet version=v1.34.2   v1.33.4 -> v1.34.2
                + restart kubelet
                ? wait healthy
                + uncordon
              cp2
                + install kubeadm version=v1.34.2  v1.33.4 -> v1.34.2
                + kubeadm upgrade node             v1.33.4 -> v1.34.2
                + drain                            v1.33.4 -> v1.34.2
                + install kubelet version=v1.34.2  v1.33.4 -> v1.34.2
                + restart kubelet
                ? wait healthy
                + uncordon

            workers
              4 lanes, 2 at a time, one canary first
              w1
                upgrade worker
                  + install kubeadm version=v1.34.2  v1.33.4 -> v1.34.2
                  + kubeadm upgrade node             v1.33.4 -> v1.34.2
                  + drain                            v1.33.4 -> v1.34.2
                  + install kubelet version=v1.34.2  v1.33.4 -> v1.34.2
                  + restart kubelet
                  ? wait healthy
                  + uncordon
              w3, w4, w2: same as w1

            validate
              ? wait healthy cluster

            no rollback after control_plane/cp1/kubeadm-upgrade-apply: kubeadm cannot downgrade a control plane
            37 changes, 7 to check, 1 already done, 0 not needed
        "#]],
    );
}

/// Returns the first line of each stage. `after` contains for each stage the indexes of those that it waits for.
fn heads(after: &[&[u32]]) -> Vec<String> {
    let look = || vec![call(HEALTHY, vec![word("cluster"), lit(Value::None)])];
    let stages = after.iter().zip(["s1", "s2", "s3", "s4"]).map(|(after, name)| stage(name, after, look()));
    let inventory = inventory(1, 1);
    let shown = show(&plan(&program(stages.collect()), &inventory), &inventory);
    shown.lines().filter(|line| line.starts_with('s')).map(str::to_string).collect()
}

#[test]
fn a_stage_names_those_that_it_waits_for_if_these_are_not_all_stages_above_it() {
    assert_eq!(heads(&[&[], &[0], &[1]]), ["s1", "s2", "s3"]);
    let overtakes = ["s1", "s2 (waits for no other stage)", "s3 (waits only for s2)"];
    assert_eq!(heads(&[&[], &[], &[1]]), overtakes);
    let joins = ["s1", "s2", "s3 (waits only for s1)", "s4"];
    assert_eq!(heads(&[&[], &[0], &[0], &[1, 2]]), joins);
    let turned = ["s1 (waits only for s2)", "s2 (waits for no other stage)"];
    assert_eq!(heads(&[&[1], &[]]), turned);
}

#[test]
fn a_cluster_that_is_upgraded_already() {
    check(
        (1, 2),
        |step| step.effect != Effect::Reads && !step.prepares,
        expect![[r#"
            Upgrade
              target=v1.34.2

            node    role           now -> target  steps
            cp1     control plane  v1.33.4        0 of 8
            w1, w2  worker         v1.33.4        0 of 7

            preflight
              = check nodes ready  5 nodes ready

            backup
              - etcd snapshot  no later step needs snapshot(cluster)

            control_plane
              1 lane, one at a time
              cp1
                = install kubeadm version=v1.34.2   is v1.34.2
                = kubeadm upgrade apply to=v1.34.2  is v1.34.2
                - drain                             no later step needs drained(cp1)
                = install kubelet version=v1.34.2   is v1.34.2
                = restart kubelet                   is v1.34.2
                - wait healthy                      no earlier step changes cp1
                = uncordon                          is v1.34.2

            workers
              2 lanes, 2 at a time, one canary first
              w1
                upgrade worker
                  = install kubeadm version=v1.34.2  is v1.34.2
                  = kubeadm upgrade node             is v1.34.2
                  - drain                            no later step needs drained(w1)
                  = install kubelet version=v1.34.2  is v1.34.2
                  = restart kubelet                  is v1.34.2
                  - wait healthy                     no earlier step changes w1
                  = uncordon                         is v1.34.2
              w2: same as w1

            validate
              - wait healthy cluster  no earlier step changes anything

            0 changes, 0 to check, 16 already done, 8 not needed
        "#]],
    );
}
