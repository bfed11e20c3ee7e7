//! Lets a downloaded containerd read the configuration of its node, and compares its answer with that of the installed one. Nothing has
//! changed at this point. The answers can contain the passwords of registries, so messages have only the names of settings.

use engine::problem::{Failure, Finding, Note};
use runtime::action::Context;
use runtime::failed_read::if_available;
use runtime::port::{Command, Output};
use serde_json::Value as Json;

use super::configuration::{broken_settings, disables_cri, file_in, without_cri};
use crate::components::containerd::ContainerdSettings;
use crate::finding::{BROKEN_CONFIGURATION, IGNORED_SETTING};
use crate::host::runtimes::CONTAINERD;
use crate::host::{Host, binary, failure, systemd};
use crate::packages::downloaded::{BinaryAnswer, DownloadedBinary};
use crate::verb::Result;

/// Asks the new containerd, and pulls its sandbox image. `program` is its file or its package.
pub(super) async fn ask(cx: &Context, host: &Host, program: String, release: &str) -> Result<Note> {
    let title = format!("{CONTAINERD} {release}");
    let shown = host.run(systemd::show(CONTAINERD, "ExecStart")).await?.stdout;
    let file = file_in(&shown);
    let dump = ["--config", file, "config", "dump"].map(String::from);

    let said = match DownloadedBinary::in_file(CONTAINERD, program).ask(host, &dump, "").await? {
        BinaryAnswer::Accepted(said) => said,
        BinaryAnswer::Unasked(warning) => return Ok(Note::from(title).with_warnings([warning])),
        BinaryAnswer::Refused(errors) => {
            let why = errors.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
            let text = format!("{title} cannot read {file}: {}", why.trim_start_matches("containerd: "));
            let finding =
                BROKEN_CONFIGURATION.on(&host.name, text).with_hint("fix this file or the files it imports");
            return expect_accepted(cx, vec![finding]).map(|()| Note::from(title));
        }
    };
    let Ok(configuration) = toml::from_str::<Json>(&said.stdout) else {
        let warning = format!("cannot parse the {title} config dump of {file} on {}", host.name);
        return Ok(Note::from(title).with_warnings([warning]));
    };
    let new = ContainerdSettings::of(&configuration);

    let installed = binary::find_in_unit(host, CONTAINERD, CONTAINERD).await?;
    let installed = DownloadedBinary::in_file(CONTAINERD, installed.as_deref().unwrap_or(CONTAINERD));
    let mut old = settings(host, &installed, &dump).await?;
    let is_printed = !old.is_empty();
    if !is_printed {
        old = ContainerdSettings::parse(&host.read(file).await?.unwrap_or_default());
    }
    let defaults = settings(host, &installed, &["config", "default"].map(String::from)).await?;

    let mut found = broken_settings(&host.name, file, &configuration, release);
    if disables_cri(&configuration) {
        found.push(without_cri(&host.name, file));
    }
    for path in old.ignored_by(&new, &defaults, &said.stderr) {
        found.push(ignored(&host.name, &title, file, path));
    }
    expect_accepted(cx, found)?;

    let mut warnings = Vec::new();
    if !is_printed {
        warnings.push(format!(
            "containerd on {} does not print its settings, so kup compared only those in {file}",
            host.name
        ));
    }
    if let Some(image) = new.sandbox().filter(|image| old.sandbox() != Some(image)) {
        warnings.extend(pull_sandbox(host, &title, image).await?);
    }

    let changed = old.switched_in(&new);
    let text =
        if changed.is_empty() { title } else { format!("{title}; new defaults: {}", changed.join(", ")) };
    Ok(Note::from(text).with_warnings(warnings))
}

async fn settings(host: &Host, program: &DownloadedBinary, args: &[String]) -> Result<ContainerdSettings> {
    Ok(match program.ask(host, args, "").await? {
        BinaryAnswer::Accepted(said) => ContainerdSettings::parse(&said.stdout),
        BinaryAnswer::Refused(_) | BinaryAnswer::Unasked(_) => ContainerdSettings::default(),
    })
}

fn ignored(node: &str, title: &str, file: &str, path: &str) -> Finding {
    let text = format!("{title} ignores the setting {} in {file} on {node}", failure::printable(path));
    let hint = if path.contains(".registry.") {
        "move this registry's settings to its hosts.toml under `config_path`, and restart containerd"
    } else {
        "replace the setting, or remove it if you do not need it"
    };
    IGNORED_SETTING.at(ContainerdSettings::name(path), text).with_hint(hint)
}

fn expect_accepted(cx: &Context, mut found: Vec<Finding>) -> Result<()> {
    found.retain(|finding| !cx.accepted.contains(&finding.name()));
    if found.is_empty() { Ok(()) } else { Err(Failure::of(found)) }
}

/// Pulls the image without which the new containerd starts no pod. Returns a warning if kup cannot use crictl on the node.
async fn pull_sandbox(host: &Host, title: &str, image: &str) -> Result<Option<String>> {
    let listed = host.run(Command::read(["crictl", "images", "-o", "json"]).as_root()).await;
    let Some(listed) = if_available(listed)?.filter(Output::ok) else {
        return Ok(Some(format!(
            "crictl does not work on {}, so kup did not pull {image}, which {title} needs",
            host.name
        )));
    };
    if listed.stdout.contains(&format!("\"{image}\"")) {
        return Ok(None);
    }

    host.change(&["crictl", "pull", image]).await.map_err(|failure| {
        let message = format!("{title} needs the image {image} to start pods, but {} cannot pull it", host.name);
        let hint = "add the image to your mirror, or set containerd's `sandbox_image` to an image that the nodes have";
        Failure { message, ..failure.clone() }.because(failure.message).with_hint(hint)
    })?;
    Ok(None)
}
