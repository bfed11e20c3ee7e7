//! Control plane nodes in a fixture, whose members of etcd and API servers answer when kup asks them.

use serde_json::json;

use super::fixture::Fixture;

/// The command that finds the member of a node.
pub(crate) const FIND: &str = "crictl ps --name ^etcd$ --label io.kubernetes.pod.namespace=kube-system -q";

/// The command that asks the API server of a node.
pub(crate) const READYZ: &str =
    "curl -sk -o /dev/null -w %{http_code} --max-time 5 https://127.0.0.1:6443/readyz";

const ETCDCTL: &str = "crictl exec abc1 etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/kubernetes/pki/etcd/ca.crt \
    --cert=/etc/kubernetes/pki/etcd/server.crt --key=/etc/kubernetes/pki/etcd/server.key";

/// The state of a control plane node of kubeadm. The API server of a broken member still answers, so that a test sees only one
/// problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerState {
    Healthy,
    StoppedMember,
    FailingMember,
    FailingApiServer,
    /// The member and the API server run, and both fail.
    NoQuorum,
    Alarm,
    NoSudo,
    Unreachable,
}

/// Returns healthy control plane nodes.
pub(crate) fn healthy(names: &[&str]) -> Fixture {
    with(&Vec::from_iter(names.iter().map(|name| (*name, ServerState::Healthy))))
}

/// Returns control plane nodes in these states. Each of them has a member of etcd.
pub(crate) fn with(nodes: &[(&str, ServerState)]) -> Fixture {
    let error = |state: ServerState| match state {
        ServerState::Healthy | ServerState::FailingApiServer | ServerState::NoSudo => "",
        ServerState::Alarm => "Active Alarm(s): NOSPACE ",
        ServerState::StoppedMember
        | ServerState::FailingMember
        | ServerState::NoQuorum
        | ServerState::Unreachable => "context deadline exceeded",
    };
    let health = |(name, state): &(&str, ServerState)| json!({ "endpoint": format!("https://{name}:2379"), "health": error(*state).is_empty(), "error": error(*state) });
    let member = |(name, _): &(&str, ServerState)| json!({ "name": name, "clientURLs": [format!("https://{name}:2379")] });
    let members = json!({ "members": Vec::from_iter(nodes.iter().map(member)) }).to_string();
    let all = json!(Vec::from_iter(nodes.iter().map(health))).to_string();
    let mut fixture = Fixture::unreachable();
    for node @ (name, state) in nodes.iter().filter(|(_, state)| *state != ServerState::Unreachable) {
        fixture = match state {
            ServerState::NoSudo => fixture.on(name).ends(FIND, 1, "", "sudo: a password is required\n"),
            ServerState::StoppedMember => fixture.on(name).says(FIND, ""),
            _ => fixture.on(name).says(FIND, "abc1\n"),
        };
        let code = i32::from(!error(*state).is_empty());
        let fails = matches!(state, ServerState::FailingApiServer | ServerState::NoQuorum);
        fixture = fixture
            .ends(&format!("{ETCDCTL} endpoint health -w json"), code, &json!([health(node)]).to_string(), "")
            .says(&format!("{ETCDCTL} member list -w json"), &members)
            .says(&format!("{ETCDCTL} endpoint health --cluster -w json"), &all)
            .says(READYZ, if fails { "500" } else { "200" });
    }
    fixture
}

/// Returns healthy servers of k3s or RKE2, which run as this unit.
pub(crate) fn rancher(unit: &str, names: &[&str]) -> Fixture {
    let program = unit.trim_end_matches("-server");
    let start =
        format!("ExecStart={{ path=/usr/local/bin/{program} ; argv[]=/usr/local/bin/{program} server ; }}");
    let rke2 = "/var/lib/rancher/rke2/bin/kubectl --kubeconfig /etc/rancher/rke2/rke2.yaml get --raw /readyz";
    names.iter().fold(Fixture::unreachable(), |fixture, name| {
        let fixture = fixture.on(name).says(&format!("systemctl show {unit} -p ExecStart"), &start);
        fixture.says("/usr/local/bin/k3s kubectl get --raw /readyz", "ok").says(rke2, "ok")
    })
}
