//! `kup new [FILE]`: creates a playbook with a test from a template, and a hosts file if ssh needs one. On a terminal, it
//! asks what the options do not say. It never overwrites a file.

pub(crate) mod hosts_file;

use std::io::ErrorKind;
use std::path::Path;

use operations::environment::{ApiNeed, Environment};
use operations::files::atomic_write;
use operations::options::sim::EXAMPLE_TARGET;
use operations::{Error, Exit, Result, printable, shell_word};
use stdlib::hosts::HostRole;
use stdlib::inventory::{ClusterListing, list};

use crate::cli::Cli;
use crate::cli::args::NewArgs;
use crate::terminal::Console;

/// The name of the hosts file. It is in the folder of the playbook.
const HOSTS: &str = "hosts.toml";

/// A template of a playbook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Template {
    Extension,
    Upgrade,
    Patch,
    Hosts,
    Example,
}

/// The templates, as they are offered on a terminal.
static MENU: [(Template, &str); 5] = [
    (Template::Extension, "add your own steps to the built-in upgrade (recommended)"),
    (Template::Upgrade, "upgrade a kubeadm cluster by one minor version, with your own complete playbook"),
    (Template::Patch, "update OS packages on the workers, rebooting if necessary"),
    (Template::Hosts, "restart a service on your own hosts, without Kubernetes"),
    (Template::Example, "restart a service on every worker; an example to learn the language"),
];

impl Template {
    /// Returns the playbook. `FILE` is in place of its name and the option `--hosts`.
    fn text(self) -> &'static str {
        match self {
            Template::Extension => include_str!("new/extension.kup"),
            Template::Upgrade => include_str!("new/upgrade.kup"),
            Template::Patch => include_str!("new/patch.kup"),
            Template::Hosts => include_str!("new/hosts.kup"),
            Template::Example => include_str!("new/example.kup"),
        }
    }
}

/// Creates a playbook.
pub(crate) fn new(cli: &Cli, args: &NewArgs) -> Result<Exit> {
    let console = cli.console;
    let file = &args.file;
    if file.exists() {
        return Err(exists(file));
    }

    let hosts = file.with_file_name(HOSTS);
    let word = shell_word(&file.display().to_string());
    let with_hosts = format!("{word} --hosts {}", shell_word(&hosts.display().to_string()));

    let template = choose(console, args)?;
    let cluster = match template {
        Template::Extension | Template::Upgrade | Template::Patch => read_cluster(cli, args)?,
        Template::Hosts | Template::Example => None,
    };

    // Decide on the hosts file, and on the command that plans the playbook.
    let (hosts_text, next) = match (template, &cluster) {
        (Template::Hosts, _) => {
            let text = own_hosts(console, &args.host)?;
            (Some(text), cli.context.global.complete(&format!("kup plan {with_hosts} --no-cluster")))
        }
        (Template::Extension | Template::Upgrade, None) => {
            (None, format!("kup plan {word} --sim --set target={EXAMPLE_TARGET}"))
        }
        (Template::Patch | Template::Example, None) => (None, format!("kup plan {word} --sim")),
        (Template::Extension | Template::Upgrade | Template::Patch | Template::Example, Some(cluster)) => {
            let is_upgrade = matches!(template, Template::Extension | Template::Upgrade);
            let target =
                if is_upgrade { format!(" --set target={}", target(cluster)?) } else { String::new() };
            let text = match &args.ssh {
                Some(pattern) => Some(hosts_file::of_cluster(cluster, pattern)?),
                None if hosts.exists() => None,
                None => ask_ssh(console, cluster)?,
            };
            let args = if text.is_some() || hosts.exists() { &with_hosts } else { &word };
            (text, cli.context.global.complete(&format!("kup plan {args}{target}")))
        }
    };

    if let Some(text) = &hosts_text {
        create(console, &hosts, text)?;
    }
    // The example is only simulated, as all tests are.
    let args = if template != Template::Example && hosts.exists() { &with_hosts } else { &word };
    let created = create(console, file, &playbook_text(template, &word, args));
    if created.is_err() && hosts_text.is_some() && std::fs::remove_file(&hosts).is_ok() {
        // The same command must work after the repair.
        console.result(&format!("{}: removed", printable(&hosts.display().to_string())));
    }
    created?;

    console.say(&format!("next: {}", printable(&next)));
    Ok(Exit::Done)
}

/// Fills in the commands in the comments of a template. `kup test` gets only the `file`, and the others get `args`.
fn playbook_text(template: Template, file: &str, args: &str) -> String {
    // A line break in a name would end the comment that contains the name.
    let [file, args] = [file, args].map(|words| printable(words).replace('\n', "\\n"));
    let line =
        |line: &str| line.replace("FILE", if line.contains("kup test") { &file } else { &args }) + "\n";
    template.text().lines().map(line).collect()
}

/// Writes a new file.
fn create(console: Console, file: &Path, text: &str) -> Result<()> {
    let fail = |e: std::io::Error| match e.kind() {
        ErrorKind::AlreadyExists => exists(file),
        _ => Error::of_file(Exit::Usage, "write", file, &e),
    };
    atomic_write::create(file, text.as_bytes(), 0o666).map_err(fail)?;
    console.result(&format!("{}: written", printable(&file.display().to_string())));
    Ok(())
}

fn exists(file: &Path) -> Error {
    let error = Error::usage(format!("`{}` already exists", file.display()));
    if file.ends_with(HOSTS) {
        return error
            .hint("create the playbook in another directory, or remove this file if nothing uses it");
    }
    error.hint("choose another name: `kup new NAME.kup`")
}

/// Selects the template by the options. Without them, asks on a terminal.
fn choose(console: Console, args: &NewArgs) -> Result<Template> {
    let chosen = [
        (args.extension, Template::Extension),
        (args.upgrade, Template::Upgrade),
        (args.patch, Template::Patch),
        (!args.host.is_empty(), Template::Hosts),
        (!console.can_ask(), Template::Example),
    ];
    for (is_chosen, template) in chosen {
        if is_chosen {
            return Ok(template);
        }
    }

    let mut question = String::from("What should the playbook do?\n");
    for (i, (_, about)) in MENU.iter().enumerate() {
        question += &format!("  {}  {about}\n", i + 1);
    }
    question += "Number [1]: ";

    loop {
        let answer = ask(console, &question)?;
        let number = if answer.is_empty() { Ok(1) } else { answer.parse::<usize>() };
        match number.ok().and_then(|number| MENU.get(number.checked_sub(1)?)) {
            Some((template, _)) => return Ok(*template),
            None => question = format!("enter a number from 1 to {}: ", MENU.len()),
        }
    }
}

/// Asks for a line of text. Fails if there is no answer.
fn ask(console: Console, question: &str) -> Result<String> {
    let answer = console.ask_text(&printable(question));
    answer.ok_or_else(|| Error::usage("no answer was given, so nothing was written"))
}

/// Reads the nodes of the cluster if the hosts file or a question needs them. Returns `None` if there is no cluster.
fn read_cluster(cli: &Cli, args: &NewArgs) -> Result<Option<ClusterListing>> {
    let is_needed = args.ssh.is_some();
    if !is_needed && !cli.console.can_ask() {
        return Ok(None);
    }
    match list_nodes(cli, is_needed) {
        Err(error) if !is_needed => {
            cli.console.say(&format!("note: cannot list your nodes: {}", printable(&error.message)));
            Ok(None)
        }
        read => read,
    }
}

/// Lists the nodes of the cluster. Returns `None` if there is no kubeconfig, and the cluster is not needed.
pub(super) fn list_nodes(cli: &Cli, is_needed: bool) -> Result<Option<ClusterListing>> {
    let api = if is_needed { ApiNeed::Required } else { ApiNeed::IfConfigured };
    let environment = Environment::Real { hosts: None, api, passwords: Vec::new() };
    environment.block_on(async {
        let Some(kube) = environment.connect(&cli.context).await?.kube else { return Ok(None) };
        list(&kube).await.map(Some).map_err(Error::of_failure)
    })
}

/// Returns the version to which an upgrade leads. Fails if kubeadm did not set up the cluster.
fn target(cluster: &ClusterListing) -> Result<String> {
    let has_control_plane = cluster.nodes.iter().any(|node| node.roles.contains(&HostRole::ControlPlane));
    match (&cluster.version, &cluster.next) {
        (Some(version), next) if has_control_plane && version.vendor.is_empty() => {
            Ok(next.as_ref().unwrap_or(version).to_string())
        }
        _ => Err(Error::usage("this is not a kubeadm cluster").hint(
            "`kup upgrade` chooses the playbook for k3s, RKE2, EKS, GKE and AKS, and `kup doc playbooks` lists them",
        )),
    }
}

/// Asks how ssh reaches the nodes. Returns a hosts file, or `None` if it reaches them by their names.
fn ask_ssh(console: Console, cluster: &ClusterListing) -> Result<Option<String>> {
    let Some(node) = cluster.nodes.first() else { return Ok(None) };
    let address = node.addresses.first().map_or(&node.name, |(_, address)| address);
    let question = format!("SSH destination for {0}, e.g. ops@{address} [{0}]: ", node.name);
    loop {
        let answer = ask(console, &question)?;
        if answer.is_empty() || answer == node.name {
            return Ok(None);
        }
        match hosts_file::of_cluster(cluster, &answer) {
            Ok(text) => return Ok(Some(text)),
            Err(error) => console.error(&error),
        }
    }
}

/// Returns a hosts file for hosts without Kubernetes. Without names, asks for them.
fn own_hosts(console: Console, names: &[String]) -> Result<String> {
    if !names.is_empty() {
        return hosts_file::of_hosts(names);
    }
    loop {
        let answer = ask(console, "SSH destinations of your hosts, e.g. web1 ops@10.0.0.7: ")?;
        let names: Vec<String> = answer.split_whitespace().map(str::to_string).collect();
        match hosts_file::of_hosts(&names) {
            Ok(text) => return Ok(text),
            Err(error) => console.error(&error),
        }
    }
}
