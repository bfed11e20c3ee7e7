//! Reads the sudo passwords for the nodes, and reports before a run if one is missing. Passwords are kept
//! only in memory.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use dsl::value::Secret;
use engine::inventory::Node;
use indexmap::IndexMap;
use runtime::port::Ports;
use runtime::real::{LocalSecrets, SudoPasswords};
use runtime::secret::SecretSource;
use stdlib::sudo::{self, NodeWithoutRoot};

use crate::files::paths::absolute;
use crate::{Context, Error, Exit, Notice, Result, shell_word};

/// How many wrong passwords a user may type, as in sudo. More of them can lock the account.
const MAX_TRIES: usize = 3;

/// The passwords that the user has typed, so that kup can see later which of them were wrong.
static TYPED: Mutex<Vec<SudoPasswords>> = Mutex::new(Vec::new());

/// The nodes whose sudo has refused this command.
static REFUSED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// The ssh name of a node with a separate password, and the location of this password.
pub type NodePassword = (String, Secret);

/// Reads the common password from the options, and the separate passwords from the hosts file.
pub(crate) async fn passwords(cx: &Context, of_nodes: &[NodePassword]) -> Result<SudoPasswords> {
    let here = LocalSecrets { playbook_dir: absolute(Path::new("."))? };
    let read = async |secret: &Secret, of: &str| {
        let read = here.read(secret).await.and_then(|text| match text.contains(['\n', '\r']) {
            true => Err("it has more than one line".to_string()),
            false => Ok(text),
        });
        read.map_err(|why| Error::environment(format!("cannot read the sudo password{of}: {why}")))
    };
    let common = match (&cx.global.sudo_password, cx.global.ask_sudo_password) {
        (Some(place), _) => {
            let secret =
                Secret::parse(place).map_err(|why| Error::usage(format!("`--sudo-password`: {why}")))?;
            Some(read(&secret, "").await?)
        }
        (None, true) => Some(cx.passwords.sudo_password()?),
        (None, false) => None,
    };
    let mut passwords = SudoPasswords::new(common);
    for (ssh, secret) in of_nodes {
        passwords.insert(ssh, read(secret, &format!(" on {ssh}")).await?);
    }
    if cx.global.ask_sudo_password {
        TYPED.lock().unwrap_or_else(PoisonError::into_inner).push(passwords.clone());
    }
    Ok(passwords)
}

/// Tries sudo on some nodes, and returns those on which it fails. A password goes first to a node that has not refused yet.
pub(crate) async fn nodes_without_root(ports: &Ports, mut nodes: Vec<&Node>) -> Vec<NodeWithoutRoot> {
    nodes.sort_by_key(|node| has_refused(&node.name));
    let closed = sudo::nodes_without_root(ports, nodes).await;

    let refused = closed.iter().filter(|one| !one.is_untried).map(|one| one.node.clone());
    REFUSED.lock().unwrap_or_else(PoisonError::into_inner).extend(refused);
    closed
}

fn has_refused(node: &str) -> bool {
    REFUSED.lock().unwrap_or_else(PoisonError::into_inner).contains(node)
}

/// Returns whether kup should connect and ask again, because the typed password was wrong. It also reports this. The next password
/// needs a node that has not refused yet, because a second refusal could lock the account there.
pub(crate) fn asks_again(cx: &Context, closed: &[NodeWithoutRoot]) -> bool {
    let typed = TYPED.lock().unwrap_or_else(PoisonError::into_inner);
    let wrong = typed.iter().rev().take_while(|passwords| passwords.is_wrong()).count();
    let again = (1..MAX_TRIES).contains(&wrong) && closed.iter().any(|one| !has_refused(&one.node));
    if again {
        cx.report(Notice::WrongPassword);
    }
    again
}

/// Turns `--ask-sudo-password` on, if only a password is missing and a person can type it. Returns whether it has done so, and
/// reports this.
pub(crate) fn begins_to_ask(cx: &mut Context, closed: &[NodeWithoutRoot]) -> bool {
    let has_option = cx.global.ask_sudo_password || cx.global.sudo_password.is_some();
    if has_option || !cx.passwords.is_available() || !closed.iter().all(|closed| closed.asks) {
        return false;
    }

    let nodes: Vec<String> = closed.iter().map(|closed| closed.node.clone()).collect();
    cx.report(Notice::PasswordNeeded { nodes: &nodes });
    cx.global.ask_sudo_password = true;
    true
}

/// Returns the error for nodes on which kup cannot become root, with a solution. Reports the other reasons than a
/// missing password.
pub(crate) fn error(cx: &Context, closed: Vec<NodeWithoutRoot>) -> Error {
    let (asking, others): (Vec<_>, Vec<_>) = closed.into_iter().partition(|closed| closed.asks);
    let mut nodes_of: IndexMap<(String, &str), Vec<&str>> = IndexMap::new();
    for NodeWithoutRoot { node, failure, .. } in &others {
        // An unknown failure has no hint, so print its output.
        let said = if failure.hint.is_empty() { format!(": {}", failure.output) } else { String::new() };
        nodes_of.entry((format!("{}{said}", failure.message), &failure.hint)).or_default().push(node);
    }
    // The one node that has refused a password is the reason for all others.
    nodes_of.sort_by_key(|_, nodes| nodes.len());
    for ((message, hint), nodes) in nodes_of {
        let error = Error::environment(format!("{}: {message}", nodes.join(", "))).hint(hint);
        cx.report(Notice::Error(&error));
    }
    if asking.is_empty() {
        return Error::reported(Exit::Environment);
    }
    let nodes = asking.iter().map(|closed| closed.node.as_str()).collect::<Vec<_>>().join(", ");
    Error::environment(format!("sudo requires a password on {nodes}"))
        .hint(format!("to be prompted for it once: {}", typed_with("--ask-sudo-password")))
        .hint("without a terminal: `--sudo-password 'env(NAME)'`; see `kup doc ssh`")
}

/// Returns the command line of this process with an additional option.
fn typed_with(option: &str) -> String {
    let words = std::env::args_os().skip(1).map(|word| format!(" {}", shell_word(&word.to_string_lossy())));
    format!("kup{} {option}", words.collect::<String>())
}
