//! Tests the shipped playbook, from its text to its plan.

use std::path::{Path, PathBuf};

use dsl::source::{LoadError, Loader};
use expect_test::expect;

use super::*;

/// Loads modules and playbooks from the repository.
pub(crate) struct Folders;

impl Loader for Folders {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
        let file = match path.strip_prefix("std/") {
            Some(name) => module(&Path::new(root).join("stdlib"), &format!("{name}.kup")),
            None => Some(Path::new(root).join(path)),
        };
        let file = file.ok_or(LoadError::NotFound)?;
        std::fs::read_to_string(file).map_err(|_| LoadError::NotFound)
    }
}

/// Finds the header file of a shipped module.
fn module(folder: &Path, name: &str) -> Option<PathBuf> {
    let entries = std::fs::read_dir(folder).ok()?.map(|entry| entry.unwrap().path());
    entries.filter(|path| !path.ends_with("tests")).find_map(|path| match path.is_dir() {
        true => module(&path, name),
        false => path.ends_with(name).then_some(path),
    })
}

fn shipped() -> Program {
    let checked = dsl::check("playbooks/kubeadm-minor.kup", &Folders, &["std/node", "std/run"]);
    checked.program.unwrap_or_else(|| panic!("{:#?}", checked.diagnostics))
}

fn values(program: &Program, inventory: &Inventory) -> Vec<Value> {
    let given = [("target".to_string(), crate::params::GivenValue::set("v1.34.2"))].into_iter().collect();
    crate::params::resolve(program, &given, inventory).expect("values")
}

pub(crate) fn shipped_plan() -> Plan {
    let program = shipped();
    let inventory = inventory(2, 3);
    crate::plan::build(&program, &inventory, &values(&program, &inventory)).expect("a plan")
}

#[test]
#[expect(clippy::too_many_lines, reason = "it has a whole plan")]
fn the_shipped_playbook_becomes_the_official_order() {
    let plan = shipped_plan();
    let inventory = inventory(2, 3);
    expect![[r#"
        Upgrade a kubeadm cluster by one minor version, control plane first
          target=v1.34.2  emptydir=refuse  unmanaged=refuse  grace=none  drain_timeout=15m  gpu_drain_timeout=3h  job_wait=none  job_selector=none  bypass_pdbs=  health=wait  recovery_timeout=10m  surge=false  balancer_wait=15s  gates=none  canary_pods=false  first_workers=  url=  max_downtime=none  max_api_downtime=none  api_leave=none  api_join=none  turn_off=  mirror=none  key=keep  window=none  container_runtime=none  runtime_mirror=none  batch=10%  canary=1  soak=0s  canary_question=none  failures=0  windows_from=https://dl.k8s.io/release  candidates=refuse  unsaved=refuse  patches=none  skip_phases=  ignore_preflight_errors=  overwrite_edits=refuse  graceful_shutdown=false  snapshots=./snapshots  encrypt_to=  rollback_window=0s  move_once=false  in_place=false  etcd_patch=  addons=  conflicts=refuse  charts=

        node  role           now -> target       steps
        cp1   control plane  v1.33.4 -> v1.34.2  12 of 17
        cp2   control plane  v1.33.4 -> v1.34.2  11 of 15
        w1    worker         v1.33.4 -> v1.34.2  9 of 11
        w2    worker         v1.33.4 -> v1.34.2  9 of 14
        w3    worker         v1.33.4 -> v1.34.2  9 of 11

        preflight
          check kubeadm upgrade
            check common risks
              ? check nodes ready
              ? check disruption budgets
              ? check removed apis to=v1.34.2 unseen=note
              ? check addons to=v1.34.2
              ? check webhooks
              ? check certificate requests
              ? check single points
              ? note helm releases to=v1.34.2
            check upgrade
              ? check etcd to=v1.34.2
              ? check version skew to=v1.34.2
              ? check packages version=v1.34.2
            ? check kubeadm options to=v1.34.2
            check cluster risks
              ? check bad releases to=v1.34.2
              ? check images to=v1.34.2
              ? check manifests
              ? check kubelet configuration
              check node risks
                ? check machines to=v1.34.2
                ? check flags to=v1.34.2

        downloads
          download upgrade
            in any order
              2 lanes, 20 at a time
              cp1
                ? download packages version=v1.34.2
                ? download images version=v1.34.2
              cp2: same as cp1
              3 lanes, 20 at a time
              w1
                ? download packages version=v1.34.2
                ? download images version=v1.34.2
              w2, w3: same as w1

        backup
          ? etcd snapshot into=./snapshots
          ? record workloads into=./snapshots

        control_plane
          2 lanes, one at a time
          cp1
            ? check manifests
            ? package repository minor=v1.34
            ? install kubeadm version=v1.34.2
            ? wait healthy control_plane
            ? kubeadm upgrade plan to=v1.34.2
            ? leave service
            ? kubeadm upgrade apply to=v1.34.2
            ? drain
            ? install kubelet, kubectl version=v1.34.2
            ? restart kubelet
            ? wait healthy
            ? uncordon
            ? return to service
            ? wait applications
          cp2
            ? check manifests
            ? package repository minor=v1.34
            ? install kubeadm version=v1.34.2
            ? wait healthy control_plane
            ? leave service
            ? kubeadm upgrade node
            ? drain
            ? install kubelet, kubectl version=v1.34.2
            ? restart kubelet
            ? wait healthy
            ? uncordon
            ? return to service
            ? wait applications
          ? wait healthy control_plane

        addons
          nothing

        workers
          upgrade workers
            3 lanes, one at a time, one canary first
            w1
              upgrade worker
                ? package repository minor=v1.34
                ? install kubeadm version=v1.34.2
                ? kubeadm upgrade node
                replace kubelet
                  ? drain
                  switch kubelet
                    ? install kubelet, kubectl version=v1.34.2
                    ? restart kubelet
                    ? wait healthy
                  ? uncordon
              ? wait applications
            w3: same as w1
            w2
              upgrade worker
                ? package repository minor=v1.34
                ? install kubeadm version=v1.34.2
                ? kubeadm upgrade node
                replace kubelet
                  ? record pods
                  ? drain
                  switch kubelet
                    ? install kubelet, kubectl version=v1.34.2
                    ? restart kubelet
                    ? wait healthy
                    ? wait gpus
                  ? uncordon
                  ? wait pods ‹was.owners›
              ? wait applications

        validate
          validate cluster
            ? wait healthy cluster
            ? check versions are=v1.34.2
          ? wait workloads recorded=./snapshots

        no rollback after control_plane/cp1/kubeadm-upgrade-apply: kubeadm cannot downgrade a control plane; std/rollback-control-plane downgrades by one minor version
        51 changes, 40 to check, 0 already done, 0 not needed
    "#]].assert_eq(&crate::plan::show(&plan, &inventory));
}
