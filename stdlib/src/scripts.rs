//! The shell scripts that verbs send to nodes. Each file lies beside its verb. The record of a run has only the name of a script,
//! and `kup doc NAME` prints its text.
//!
//! Prefer a command that is an argument list. If a verb needs a shell:
//!
//! 1. Write a `.sh` file next to the verb, and pass every value as an argument. Blank lines and comment lines
//!    are stripped before it is sent, even inside a string.
//! 2. List it here, with a name that starts with `kup-`.
//! 3. Add that name to `sim/src/command/scripts.rs`, unless the script only lists commands that the simulator
//!    knows.
//! 4. Test it, including its failures, in `tests/tools/scripts/`.

use runtime::shell_script::ShellScript;

macro_rules! scripts {
    ($($constant:ident: $shell:ident, $name:literal, $file:literal;)*) => {
        $(pub(crate) const $constant: ShellScript = ShellScript::$shell($name, include_str!($file));)*

        /// All scripts.
        pub const ALL: &[ShellScript] = &[$($constant),*];
    };
}

scripts! {
    ARCHIVE: sh, "kup-archive", "container_runtime/archive.sh";
    ASK: sh, "kup-ask", "packages/ask.sh";
    CLOSED_PORT: sh, "kup-closed-port", "node/service/closed_port.sh";
    COPY_SQLITE: sh, "kup-copy-sqlite", "etcd/copy_sqlite.sh";
    DNS: bash, "kup-dns", "validate/dns.sh";
    ETCD_LOG: sh, "kup-etcd-log", "kubeadm/upgrade/etcd_log.sh";
    FRESH_INDEX: sh, "kup-fresh-index", "packages/fresh_index.sh";
    FILE_STATES: sh, "kup-file-states", "commands/file_states.sh";
    KEEP: sh, "kup-keep", "packages/keep.sh";
    KEEP_CERTIFICATES: sh, "kup-keep-certificates", "kubeadm/upgrade/keep_certificates.sh";
    KUBELET: sh, "kup-kubelet", "inventory/kubelet.sh";
    LIST: sh, "kup-list", "leftovers/list.sh";
    OPEN_PORT: sh, "kup-open-port", "node/service/open_port.sh";
    OWN_FLAGS: sh, "kup-own-flags", "kubeadm/own_flags.sh";
    PIN: sh, "kup-pin", "packages/pin.sh";
    POD_LOG: sh, "kup-pod-log", "host/pod_log.sh";
    PROCESSES: sh, "kup-processes", "inventory/processes.sh";
    PULL: sh, "kup-pull", "kubeadm/upgrade/pull.sh";
    READ_CERTIFICATE: sh, "kup-read-certificate", "kubeadm/read_certificate.sh";
    RENEW_KUBELET: sh, "kup-renew-kubelet", "kubeadm/upgrade/renew_kubelet.sh";
    REWRITE: sh, "kup-rewrite", "kubeadm/encryption/rewrite.sh";
    SHOW_UNIT: sh, "kup-show-unit", "host/show_unit.sh";
    SNAPSHOT_HASH: sh, "kup-snapshot-hash", "etcd/snapshot_hash.sh";
    TEST_HOST: sh, "kup-test-host", "node_test/host.sh";
    TEST_LINKS: sh, "kup-test-links", "node_test/links.sh";
    TEST_PROCESS: sh, "kup-test-process", "node_test/process.sh";
    TEST_REACH: sh, "kup-test-reach", "node_test/reach.sh";
    TEST_REGISTRIES: sh, "kup-test-registries", "node_test/registries.sh";
    TEST_TOOLS: sh, "kup-test-tools", "node_test/tools.sh";
}
