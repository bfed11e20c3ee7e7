//! The systemd service `etcd`, on a host of an external etcd or on a self-built control plane. Its settings
//! are environment variables, as packages and installers configure it.

use indoc::formatdoc;

use crate::world::etcd::MemberData;
use crate::world::layout::url;
use crate::world::node::ETCD_DATA_DIR;
use crate::world::{World, unit};

/// The process ID of the running service. For a stopped service, systemd reports 0.
const PID: u32 = 731;

/// Writes the `/proc` files of the service on each host. Must be called after all members have been added.
pub(crate) fn set_up(world: &mut World) {
    let members = &world.etcd.members;
    let peers: Vec<String> =
        members.iter().map(|(name, m)| format!("{name}={}", url(&m.address, 2380))).collect();
    for (name, member) in members {
        let Some(node) = world.nodes.get_mut(name).filter(|node| node.serves_etcd()) else { continue };
        let settings = settings(name, &member.address, &peers.join(","));
        let environment = format!("PATH=/usr/local/bin:/usr/bin:/bin\n{settings}").replace('\n', "\0");
        node.files.write("/etc/etcd.env", settings, 0o640);
        node.files.write(&format!("/proc/{PID}/environ"), environment, 0o400);
        node.files.write(&format!("/proc/{PID}/cmdline"), "/usr/bin/etcd\0", 0o444);
    }
}

/// Starts or stops the service on a host. It starts with the data in its data directory.
pub(crate) fn set_running(world: &mut World, name: &str, up: bool) {
    let data = world.nodes.get(name).and_then(|node| MemberData::read(&node.files, ETCD_DATA_DIR));
    if up && data.is_some() {
        world.etcd.set_data(name, data);
    }
    world.etcd.set_running(name, up);
    if up {
        world.apply_etcd_restore();
    }
    world.nodes_changed();
}

/// Returns the properties of the service that kup reads with `systemctl show`.
pub(crate) fn properties(world: &World, name: &str) -> String {
    let (state, pid) = match (world.nodes[name].serves_etcd(), world.etcd.is_up(name)) {
        (false, _) => (unit::NOT_FOUND, 0),
        (true, false) => (unit::INACTIVE, 0),
        (true, true) => (unit::RUNNING, PID),
    };
    formatdoc! {"
        MainPID={pid}
        {state}
        ExecStart={{ path=/usr/bin/etcd ; argv[]=/usr/bin/etcd ; ignore_errors=no ; pid=0 ; code=(null) ; status=0/0 }}
        EnvironmentFiles=/etc/etcd.env (ignore_errors=yes)
    "}
}

fn settings(name: &str, address: &str, peers: &str) -> String {
    let client = url(address, 2379);
    let peer = url(address, 2380);
    formatdoc! {"
        ETCD_NAME={name}
        ETCD_DATA_DIR=/var/lib/etcd
        ETCD_LISTEN_CLIENT_URLS={client},https://127.0.0.1:2379
        ETCD_ADVERTISE_CLIENT_URLS={client}
        ETCD_INITIAL_ADVERTISE_PEER_URLS={peer}
        ETCD_INITIAL_CLUSTER={peers}
        ETCD_TRUSTED_CA_FILE=/etc/etcd/pki/ca.crt
        ETCD_CERT_FILE=/etc/etcd/pki/{name}.crt
        ETCD_KEY_FILE=/etc/etcd/pki/{name}.key
        ETCD_CLIENT_CERT_AUTH=true
    "}
}
