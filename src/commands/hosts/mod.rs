//! `kup hosts INVENTORY`: prints an Ansible inventory as a hosts file. It copies no passwords, and names what it leaves out.

mod files;
mod ini;
mod inventory;
mod pattern;
mod ssh;
mod tree;
mod variables;

use std::net::IpAddr;
use std::path::Path;

use indexmap::IndexSet;
use operations::files::atomic_write;
use operations::plan::params::pairs;
use operations::{Error, Exit, Result, shell_word};
use runtime::file;
use runtime::hinted_error::HintedError;
use stdlib::hosts::HostRole;

use self::inventory::{ALL, AnsibleInventory, UNGROUPED};
use self::ssh::SshLogin;
use self::variables::{Variables, is_secret, lookup};
use super::new::{self, hosts_file};
use crate::cli::Cli;
use crate::cli::args::HostsArgs;

/// The variables for the name of a node in Kubespray and kubeasz, if it is not the name in the inventory.
const NODE_NAMES: [&str; 2] = ["kube_override_hostname", "k8s_nodename"];

/// A host of the inventory.
struct Host {
    /// The name of its node.
    name: String,
    login: SshLogin,
    roles: Vec<HostRole>,
    groups: IndexSet<String>,
    /// The names and addresses that its node can have.
    addresses: Vec<String>,
}

/// The meaning of the name of a group for its hosts.
#[derive(PartialEq)]
enum GroupMeaning {
    Role(HostRole),
    /// A group such as `nodes`. Some inventories have the workers in it, and others all machines.
    Nodes,
    /// They are nodes, with any role.
    Cluster,
    Bastion,
}

/// Converts an inventory.
pub(crate) fn hosts(cli: &Cli, args: &HostsArgs) -> Result<Exit> {
    let console = cli.console;
    let inventory = files::read(&args.inventory)?;
    for why in &inventory.skipped {
        console.warn_always(why);
    }

    // Choose the hosts, and their names.
    let set = pairs("--set", "VALUE", &args.set)?.into_iter().map(|(name, value)| (name, value.into()));
    let mistake = |why: HintedError| Error::in_file(&args.inventory, why);
    let mut notes = inventory.notes.clone();
    let (mut hosts, bastions) = select(&inventory, &set.collect(), args.all, &mut notes).map_err(mistake)?;
    if args.match_nodes {
        match_nodes(cli, &mut hosts, &mut notes)?;
    } else if hosts.iter().any(|host| host.name.parse::<IpAddr>().is_ok()) {
        let advice = "if their node names differ, add `--match-nodes`";
        notes.insert(format!("some hosts are named by IP address; {advice}"));
    }

    // Write the hosts file.
    let config = ssh::config(hosts.iter().map(|host| &host.login).chain(&bastions)).map_err(mistake)?;
    let mut text = String::from("# Generated from an Ansible inventory. See `kup doc hosts`.\n");
    if !config.is_empty() {
        text += "# These hosts need the following SSH config, e.g. with `--ssh-config FILE`:\n";
        for line in config.lines() {
            text += &format!("#   {line}\n");
        }
    }
    text.extend(hosts.iter().map(Host::entry));
    let text = hosts_file::checked(text)?;

    let mut next = String::from("kup upgrade --hosts hosts.toml");
    if let Some(file) = &args.write_ssh_config {
        write_config(file, &config)?;
        next += &format!(" --ssh-config {}", shell_word(&file.to_string_lossy()));
    } else if !config.is_empty() {
        let note = "the inventory sets a bastion or key that SSH needs: add `--write-ssh-config ssh_config`";
        notes.insert(note.into());
    }

    console.text(&text);
    for note in &notes {
        console.warn(note);
    }
    if hosts.iter().any(|host| !host.roles.is_empty()) {
        let next = cli.context.global.complete(&next);
        console.say(&format!("save this as hosts.toml, then run: {next}"));
    }
    Ok(Exit::Done)
}

/// Returns the hosts for the hosts file, and the bastions. If the inventory has a cluster, other hosts are left out, because
/// kup refuses hosts that do not belong to it.
fn select(
    inventory: &AnsibleInventory,
    set: &Variables,
    all: bool,
    notes: &mut IndexSet<String>,
) -> Result<(Vec<Host>, Vec<SshLogin>), HintedError> {
    let mut found = Vec::new();
    for (name, host) in &inventory.hosts {
        let groups = inventory.groups_of(host);
        let meanings: Vec<GroupMeaning> =
            groups.iter().filter_map(|group| meaning(group, inventory)).collect();
        found.push((name, groups, meanings));
    }

    // If kup knows none of the groups, it takes all hosts.
    let is_member =
        |meanings: &[GroupMeaning]| meanings.iter().any(|meaning| *meaning != GroupMeaning::Bastion);
    let takes_all = all || !found.iter().any(|(.., meanings)| is_member(meanings));
    let of_hosts: Vec<&[GroupMeaning]> = found.iter().map(|(.., meanings)| meanings.as_slice()).collect();
    let nodes_are_workers = nodes_are_workers(&of_hosts);

    let mut hosts = Vec::new();
    let mut bastions = Vec::new();
    let mut outside = Vec::new();
    let mut without_ssh = Vec::new();
    for (name, groups, mut meanings) in found {
        if meanings.contains(&GroupMeaning::Nodes) {
            add_role_of_nodes(&mut meanings, nodes_are_workers, notes);
        }
        let mut variables = inventory.variables(name, &groups);
        variables.extend(set.clone());
        let of_host = |why: HintedError| why.about(&format!("host `{name}`"));

        let is_bastion = name == "bastion" || meanings.contains(&GroupMeaning::Bastion);
        if is_bastion {
            bastions.push(SshLogin::of(&variables, notes).map_err(of_host)?);
        }
        if is_member(&meanings) || (takes_all && !is_bastion) {
            match other_connection(&variables).map_err(of_host)? {
                Some(other) => without_ssh
                    .push(format!("{name} was skipped because its connection is `{other}`, not ssh")),
                None => hosts.push(Host::new(&variables, &groups, &meanings, notes).map_err(of_host)?),
            }
        } else if !is_bastion {
            outside.push(name.as_str());
        }
    }

    if !outside.is_empty() {
        notes.insert(format!(
            "skipped hosts that are not in a cluster group: {}; use `--all` to include them",
            outside.join(", ")
        ));
    }
    use_first_bastion(&mut hosts, &bastions, notes);
    if hosts.is_empty() {
        return Err(no_host(inventory, &without_ssh, &bastions));
    }
    notes.extend(without_ssh);
    Ok((hosts, bastions))
}

/// Returns whether the group of nodes means only the workers, from the meanings of each host's groups.
fn nodes_are_workers(of_hosts: &[&[GroupMeaning]]) -> bool {
    let has_host_with = |wanted: &[GroupMeaning]| {
        of_hosts.iter().any(|meanings| wanted.iter().all(|meaning| meanings.contains(meaning)))
    };
    let nodes_are_all = has_host_with(&[GroupMeaning::Nodes, GroupMeaning::Role(HostRole::ControlPlane)])
        && has_host_with(&[GroupMeaning::Role(HostRole::Worker)]);
    has_host_with(&[GroupMeaning::Role(HostRole::ControlPlane)]) && !nodes_are_all
}

/// Gives a host in a group such as `nodes` the role of a worker, or notes that its role is unknown.
fn add_role_of_nodes(
    meanings: &mut Vec<GroupMeaning>,
    nodes_are_workers: bool,
    notes: &mut IndexSet<String>,
) {
    if nodes_are_workers {
        meanings.push(GroupMeaning::Role(HostRole::Worker));
    } else if !meanings.iter().any(|meaning| matches!(meaning, GroupMeaning::Role(_))) {
        let advice = "add `roles` to the hosts file, or use the groups `control_plane` and `workers`";
        notes.insert(format!(
            "a group such as `nodes` can contain any kind of machine, so some hosts have no role; {advice}"
        ));
    }
}

/// Lets ssh reach all hosts through the first bastion, if there is one.
fn use_first_bastion(hosts: &mut [Host], bastions: &[SshLogin], notes: &mut IndexSet<String>) {
    if let Some(bastion) = bastions.first() {
        for host in hosts.iter_mut() {
            host.login.through(bastion);
        }
    }
    if bastions.len() > 1 {
        notes.insert(format!("found several bastions; using {}", bastions[0].address));
    }
}

/// Explains why an inventory gives no host.
fn no_host(inventory: &AnsibleInventory, without_ssh: &[String], bastions: &[SshLogin]) -> HintedError {
    match without_ssh.first() {
        Some(why) => HintedError::new(
            format!("it has no SSH hosts: {why}"),
            "if these hosts are also reachable over SSH, add `--set ansible_connection=ssh`",
        ),
        None if !bastions.is_empty() => "it contains only bastions".to_string().into(),
        None if !inventory.skipped.is_empty() => {
            HintedError::new("it has no hosts", "see the warnings for what was skipped")
        }
        None => HintedError::new("it has no hosts", "lines that start with `#` are comments"),
    }
}

/// Returns the connection of a host that Ansible does not reach with ssh.
fn other_connection(variables: &Variables) -> Result<Option<String>, HintedError> {
    let connection = lookup(variables, &["ansible_connection"])?;
    Ok(connection.filter(|kind| !["ssh", "smart", "paramiko"].iter().any(|ssh| kind.ends_with(ssh))))
}

/// Returns the name of a group with only the characters that a label can have.
fn label(group: &str, notes: &mut IndexSet<String>) -> String {
    let label = group.replace(|c: char| !c.is_ascii_alphanumeric() && !"-_./".contains(c), "_");
    if label != group {
        notes.insert(format!("the group `{group}` becomes the label `group/{label}`"));
    }
    label
}

/// Returns the meaning of the usual names of groups, such as `kube_control_plane`, `k3s-masters` or `agent`.
fn meaning(group: &str, inventory: &AnsibleInventory) -> Option<GroupMeaning> {
    let name = group.to_lowercase().replace(['-', '_'], "");
    let short =
        ["kubernetes", "kube", "k8s", "k3s", "rke2"].iter().find_map(|prefix| name.strip_prefix(prefix));
    // Many inventories without Kubernetes also have `servers`.
    let has_k3s = ["agent", "agents", "k3s_cluster"].iter().any(|name| inventory.groups.contains_key(*name));

    Some(match short.unwrap_or(&name).trim_end_matches('s').trim_end_matches("node") {
        "controlplane" | "master" | "controller" | "cp" => GroupMeaning::Role(HostRole::ControlPlane),
        "server" if short.is_some() || has_k3s => GroupMeaning::Role(HostRole::ControlPlane),
        "etcd" => GroupMeaning::Role(HostRole::Etcd),
        "" if !name.trim_end_matches('s').ends_with("node") => GroupMeaning::Cluster,
        // In Kubespray and kubeasz, `kube_node` always has the workers.
        "" if name != "kubenode" => GroupMeaning::Nodes,
        "" | "worker" | "agent" | "minion" => GroupMeaning::Role(HostRole::Worker),
        "cluster" => GroupMeaning::Cluster,
        "bastion" => GroupMeaning::Bastion,
        _ => return None,
    })
}

impl Host {
    fn new(
        variables: &Variables,
        groups: &[&str],
        meanings: &[GroupMeaning],
        notes: &mut IndexSet<String>,
    ) -> Result<Host, HintedError> {
        let own = lookup(variables, &["inventory_hostname"])?.unwrap_or_default();
        let own = pattern::split_user(&own)?.1.to_string();

        for name in variables.keys().filter(|name| name.starts_with("ansible_") && is_secret(name)) {
            let is_for_sudo = name.contains("become") || name.contains("sudo");
            let instead = if is_for_sudo { "use `--ask-sudo-password`" } else { "kup logs in with a key" };
            notes.insert(format!("`{name}` is not copied: {instead}; see `kup doc ssh`"));
        }

        let mut roles = vec![HostRole::ControlPlane, HostRole::Etcd, HostRole::Worker];
        roles.retain(|role| meanings.contains(&GroupMeaning::Role(*role)));
        // For Ansible, a control plane node that runs pods is also a worker.
        if roles.contains(&HostRole::ControlPlane) {
            roles.retain(|role| *role != HostRole::Worker);
        }

        let name =
            lookup(variables, &NODE_NAMES)?.unwrap_or(own.clone()).to_lowercase().replace(['_', ':'], "-");
        let login = SshLogin::of(variables, notes)?;

        // `--match-nodes` finds the node of the host by these names and addresses.
        let inner = ["ip", "access_ip"].into_iter().filter_map(|name| lookup(variables, &[name]).ok()?);
        let addresses = inner.chain([login.address.clone(), own, name.clone()]).collect();

        let mut labels = IndexSet::new();
        for group in groups {
            if ![ALL, UNGROUPED].contains(group) {
                labels.insert(label(group, notes));
            }
        }
        Ok(Host { name, login, roles, groups: labels, addresses })
    }

    /// Formats the host. The labels of its groups have a prefix, so that they replace no label of its node.
    fn entry(&self) -> String {
        let labels: Vec<String> =
            self.groups.iter().map(|group| format!("\"group/{group}\" = \"yes\"")).collect();
        let labels =
            if labels.is_empty() { String::new() } else { format!("labels = {{ {} }}\n", labels.join(", ")) };
        hosts_file::entry(&self.name, &self.login.destination(), &self.roles) + &labels
    }
}

/// Gives each host the name of the node that has one of its names or addresses.
fn match_nodes(cli: &Cli, hosts: &mut [Host], notes: &mut IndexSet<String>) -> Result<()> {
    let cluster = new::list_nodes(cli, true)?.map(|cluster| cluster.nodes).unwrap_or_default();
    for host in hosts {
        let mut fitting = Vec::new();
        for node in &cluster {
            if node.name_and_addresses().any(|(_, one)| host.addresses.iter().any(|own| own == one)) {
                fitting.push(node.name.as_str());
            }
        }

        match fitting[..] {
            [] => drop(notes.insert(format!("no node matches the name or address of {}", host.name))),
            [node] => host.name = node.to_string(),
            ref several => {
                let message = format!("host `{}` matches several nodes: {}", host.name, several.join(", "));
                let hint = "compare the inventory with `kubectl get nodes -o wide`, and check `--context`";
                return Err(Error::usage(message).hint(hint));
            }
        }
    }
    Ok(())
}

/// Writes the configuration of ssh, unless the file has it already. It never replaces a file.
fn write_config(file: &Path, config: &str) -> Result<()> {
    // With `--ssh-config`, ssh reads no other configuration by itself.
    let text = format!("{config}Host *\n  Include ~/.ssh/config /etc/ssh/ssh_config\n");
    if file::read_text(file).is_ok_and(|before| before == text) {
        return Ok(());
    }
    atomic_write::create(file, text.as_bytes(), 0o600).map_err(|e| {
        Error::of_file(Exit::Usage, "write", file, &e)
            .hint("choose a new file name; kup never overwrites a file")
    })
}
