//! Keeps the flags in `kubeadm-flags.env`. systemd accepts comments, further variables and flags without a value there, but the
//! kubeadm releases that rewrite the file understand only one line of `--name=value` words. They drop the rest, or fail.
//! So kup first writes the same flags in that form. kubernetes/kubernetes: cmd/kubeadm/app/phases/kubelet/flags.go.

use dsl::value::{Minor, Version};
use engine::inventory::Node;
use engine::problem::Finding;
use indexmap::IndexMap;
use runtime::action::Context;
use serde::Deserialize;

use super::TABLE;
use crate::components::settings::KubeletSettings;
use crate::finding::LOST_FLAG;
use crate::host::{Host, facts, flags};
use crate::kubeadm::kubelet_files::{FLAGS, INSTANCE, SOCKET_FLAG};
use crate::verb::Result;

const VARIABLE: &str = "KUBELET_KUBEADM_ARGS";

/// The copy of the file as the user wrote it, with its comments.
const BACKUP: &str = "/var/lib/kubelet/kubeadm-flags.env.before-kup";

/// A minor release of kubeadm that reads the file.
#[derive(Deserialize)]
pub(super) struct Reader {
    minor: Minor,
    removes: Option<String>,
    reads_empty_since: Option<Version>,
}

/// The file in the form that kubeadm understands.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FlagsRewrite {
    text: String,
    /// The edit that this form cannot hold.
    lost: Option<String>,
}

type FlagList = Vec<(String, String)>;

/// Returns how the file of a node must change before a kubeadm of this version runs, or `None` if it can stay.
pub(crate) async fn needed_rewrite(
    cx: &Context,
    node: &Node,
    kubeadm: &Version,
) -> Result<Option<FlagsRewrite>> {
    let Some(reader) = TABLE.flags_file.iter().find(|reader| reader.minor == kubeadm.minor()) else {
        return Ok(None);
    };
    let mut kubelet =
        KubeletSettings::read(cx, node, vec![facts::file(FLAGS), facts::file(INSTANCE)]).await?;
    Ok(rewrite(&mut kubelet, reader, kubeadm))
}

/// Rewrites the file just before kubeadm runs. The flags stay the same, so the kubelet needs no restart, and a kill does no harm.
pub(crate) async fn keep(cx: &Context, host: &Host, kubeadm: &Version) -> Result<()> {
    let Some(node) = host.node.as_deref() else { return Ok(()) };
    let Some(rewrite) = needed_rewrite(cx, node, kubeadm).await? else { return Ok(()) };
    super::refuse_losses(cx, Vec::from_iter(rewrite.loss(&node.name, kubeadm)))?;

    if let Some(old) = host.read(FLAGS).await? {
        host.write(BACKUP, &old, 0o600).await?;
    }
    host.write(FLAGS, &rewrite.text, 0o644).await
}

impl FlagsRewrite {
    /// Returns the finding if an edit cannot be kept.
    pub(crate) fn loss(&self, node: &str, kubeadm: &Version) -> Option<Finding> {
        let text = format!("kubeadm {kubeadm} rewrites {FLAGS}, and would lose {}", self.lost.as_ref()?);
        let hint = format!(
            "leave one line in that file, `{VARIABLE}=\"--name=value ...\"`, with each flag once. Move other variables and \
             flags to /etc/default/kubelet (/etc/sysconfig/kubelet with RPM packages), which upgrades keep"
        );
        Some(LOST_FLAG.on(node, text).with_hint(hint))
    }

    /// Returns the warning that announces the rewrite.
    pub(crate) fn announcement(node: &str, kubeadm: &Version) -> Finding {
        let text =
            format!("kubeadm {kubeadm} would misread {FLAGS}, so kup first rewrites it with the same flags");
        LOST_FLAG.on(node, text).with_hint(format!("none needed; the old file stays in {BACKUP}"))
    }
}

fn rewrite(kubelet: &mut KubeletSettings, reader: &Reader, kubeadm: &Version) -> Option<FlagsRewrite> {
    let moves_socket = kubelet.facts.of(INSTANCE).is_empty();
    let removed =
        Vec::from_iter(reader.removes.as_deref().into_iter().chain(moves_socket.then_some(SOCKET_FLAG)));
    if removed.is_empty() {
        return None;
    }

    let old = kubelet.facts.of(FLAGS).to_string();
    let mut variables: IndexMap<String, String> = flags::variables(&old).into_iter().collect();
    let own_words = variables.shift_remove(VARIABLE).unwrap_or_default();
    let own = flag_list(&own_words);

    // kubeadm takes the socket from this file alone, and then overwrites the one in the configuration.
    let socket =
        kubelet.configuration["containerRuntimeEndpoint"].as_str().filter(|socket| !socket.is_empty());
    let needs_socket = moves_socket && socket.is_some() && kubelet.flag(SOCKET_FLAG).is_none();
    let needs_flag = own.is_empty() && reader.reads_empty_since.as_ref().is_none_or(|since| kubeadm < since);
    let added =
        (needs_socket || needs_flag).then(|| (SOCKET_FLAG.to_string(), runtime_socket(kubelet, socket)));

    let is_readable = old.trim_start().starts_with(&format!("{VARIABLE}=")) && added.is_none();
    let is_rewritten = removed.iter().any(|flag| old.contains(&format!("--{flag}")));
    let in_effect = kubelet.flags_with(FLAGS, &old);
    let mut keeps_flags = |list: &FlagList| {
        let mut as_kubeadm_writes = list.clone();
        as_kubeadm_writes.sort();
        kubelet.flags_with(FLAGS, &line(&as_kubeadm_writes)) == in_effect
    };
    if is_readable && (!is_rewritten || (words(&old) == words(&line(&own)) && keeps_flags(&own))) {
        return None;
    }

    // Another variable has no effect if a later file sets it too.
    let all_words = variables.values().fold(own_words, |all, value| format!("{all} {value}"));
    let kept = [flag_list(&all_words), own.clone()].into_iter().find(|list| keeps_flags(list));
    let holds_no_flags = |(_, value): &(&String, &String)| !value.is_empty() && !value.starts_with('-');
    let lost = match (variables.iter().find(holds_no_flags), stray_word(&all_words), &kept) {
        (Some((name, _)), ..) => Some(format!("the variable {name}")),
        (None, Some(word), _) => Some(format!("`{word}`")),
        (None, None, None) => Some("the order in which its flags override others".to_string()),
        (None, None, Some(_)) => None,
    };

    let mut list = kept.unwrap_or(own);
    list.extend(added.filter(|(name, _)| list.iter().all(|(known, _)| known != name)));
    Some(FlagsRewrite { text: line(&list), lost })
}

/// Returns the socket that the kubelet uses now.
fn runtime_socket(kubelet: &KubeletSettings, configured: Option<&str>) -> String {
    kubelet.flag(SOCKET_FLAG).or(configured).unwrap_or("unix:///run/containerd/containerd.sock").to_string()
}

fn flag_list(words: &str) -> FlagList {
    flags::pairs(words.split_whitespace().map(String::from)).collect()
}

/// Returns a word that is neither a long flag nor the value of one, such as `-v=2`.
fn stray_word(words: &str) -> Option<&str> {
    let mut awaits_value = false;
    words.split_whitespace().find(|word| {
        let is_value = awaits_value && !word.starts_with('-');
        awaits_value = word.starts_with("--") && !word.contains('=');
        !is_value && !word.starts_with("--")
    })
}

fn line(list: &FlagList) -> String {
    let words: Vec<String> = list.iter().map(|(name, value)| format!("--{name}={value}")).collect();
    format!("{VARIABLE}=\"{}\"\n", words.join(" "))
}

/// Splits a file into the words that kubeadm sees, so that `--v 2` equals `--v=2`.
fn words(text: &str) -> Vec<&str> {
    text.split(|c: char| c.is_whitespace() || "=\"".contains(c)).filter(|word| !word.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::components::settings::tests::SHOW;
    use crate::testing::fixture::Fixture;

    const UNIT: &str = "ExecStart={ argv[]=/usr/bin/kubelet $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS ; }\n";
    const SOCKET: &str = "--container-runtime-endpoint=unix:///run/c.sock";

    async fn on(fixture: Fixture, file: &str, kubeadm: &str) -> Option<FlagsRewrite> {
        let cx = fixture.says(SHOW, UNIT).file(FLAGS, file).step(&[]);
        needed_rewrite(&cx, &cx.inventory.nodes[0], &kubeadm.parse().unwrap()).await.unwrap()
    }

    fn file(flags: &str) -> String {
        format!("{VARIABLE}=\"{flags}\"\n")
    }

    #[tokio::test]
    async fn leaves_a_file_that_kubeadm_understands_or_does_not_rewrite() {
        let with_proxy = format!("{}HTTP_PROXY=http://proxy\n", file(SOCKET));
        for (text, kubeadm) in [
            (file(&format!("{SOCKET} --node-ip=10.0.0.21")), "v1.34.3"),
            (file(&format!(" --node-ip 10.0.0.21  {SOCKET} ")), "v1.34.3"),
            (file(""), "v1.35.1"),
            (with_proxy.clone(), "v1.37.1"),
            (format!("# ours\n{with_proxy}"), "v1.33.9"),
        ] {
            assert_eq!(on(Fixture::default(), &text, kubeadm).await, None, "{text}");
        }

        for kubeadm in ["v1.34.4", "v1.35.4", "v1.36.1"] {
            let moved = Fixture::default().file(INSTANCE, "containerRuntimeEndpoint: unix:///run/c.sock\n");
            assert_eq!(on(moved, &with_proxy, kubeadm).await, None);
            assert!(on(Fixture::default(), &with_proxy, kubeadm).await.is_some());
        }
    }

    #[tokio::test]
    async fn writes_the_same_flags_in_the_form_of_kubeadm() {
        let usual = file(SOCKET);
        let default_socket = "--container-runtime-endpoint=unix:///run/containerd/containerd.sock";
        for (text, flags) in [
            (format!("{usual}KUBELET_EXTRA_ARGS=\"--max-pods=66\"\n"), format!("{SOCKET} --max-pods=66")),
            (format!("# ours\r\n{}\r\n", usual.trim()), SOCKET.to_string()),
            (
                file(&format!("--rotate-server-certificates {SOCKET}")),
                format!("--rotate-server-certificates=true {SOCKET}"),
            ),
            (file(&format!("{SOCKET} \\\n  --v=2")), format!("{SOCKET} --v=2")),
            (file(""), default_socket.to_string()),
            (String::new(), default_socket.to_string()),
        ] {
            let rewrite = on(Fixture::default(), &text, "v1.34.3").await;
            assert_eq!(rewrite, Some(FlagsRewrite { text: file(&flags), lost: None }), "{text}");
            assert_eq!(on(Fixture::default(), &file(&flags), "v1.34.3").await, None);
        }
    }

    #[tokio::test]
    async fn a_flag_without_effect_does_not_come_to_life() {
        let overridden = Fixture::default().file("/etc/default/kubelet", "KUBELET_EXTRA_ARGS=\n");
        let text = format!("{}KUBELET_EXTRA_ARGS=--max-pods=66\n", file(SOCKET));
        assert_eq!(
            on(overridden, &text, "v1.34.3").await,
            Some(FlagsRewrite { text: file(SOCKET), lost: None })
        );
    }

    #[tokio::test]
    async fn carries_the_socket_of_the_configuration_over() {
        let crio = Fixture::default()
            .file("/var/lib/kubelet/config.yaml", "containerRuntimeEndpoint: unix:///run/c.sock\n");
        assert_eq!(on(crio, &file("--v=2"), "v1.34.3").await.unwrap().text, file(&format!("--v=2 {SOCKET}")));
    }

    #[tokio::test]
    async fn names_what_this_form_cannot_hold() {
        for (text, lost) in [
            (format!("{}HTTP_PROXY=http://proxy\n", file(SOCKET)), "the variable HTTP_PROXY"),
            (file(&format!("{SOCKET} -v=2")), "`-v=2`"),
            (file(&format!("{SOCKET} --v=4 --v=2")), "the order in which its flags override others"),
        ] {
            assert_eq!(on(Fixture::default(), &text, "v1.34.3").await.unwrap().lost.unwrap(), lost);
        }
    }
}
