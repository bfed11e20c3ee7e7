//! The add-ons that EKS manages. Each minor release has a default release of each add-on.
//! <https://docs.aws.amazon.com/eks/latest/userguide/updating-an-add-on.html>

use async_trait::async_trait;
use dsl::value::Minor;
use engine::problem::Failure;
use runtime::action::Context;
use serde_json::Value as Json;
use stdlib::args;
use stdlib::checks::{Findings, nameless};
use stdlib::packages::numbers;
use stdlib::verb::Result;

use crate::eks::{EksPart, target};
use crate::managed::{PartVersions, ask, items, text};
use crate::node_groups::named_in_leave;
use crate::one_by_one::PartList;

/// The add-ons that each cluster has, unless it uses Auto Mode. `eks.kup` has a step for each.
const BASIC: [&str; 3] = ["vpc-cni", "kube-proxy", "coredns"];

/// Returns the names of the installed add-ons.
pub(crate) async fn names(cx: &Context) -> Result<Vec<String>> {
    let list = ask(cx, "aws eks list-addons --cluster-name {cluster} --output json", &[]).await?;
    Ok(items(&list, "/addons").filter_map(Json::as_str).map(str::to_string).collect())
}

/// An installed add-on, and its releases for the target.
struct Addon {
    name: String,
    version: String,
    status: String,
    /// The release that EKS installs with the target.
    default: Option<String>,
    /// Whether the installed release supports the target.
    fits: bool,
}

impl Addon {
    async fn read(cx: &Context, name: &str) -> Result<Addon> {
        const INSTALLED: &str =
            "aws eks describe-addon --cluster-name {cluster} --addon-name {} --output json";
        const OFFERED: &str =
            "aws eks describe-addon-versions --addon-name {} --kubernetes-version {} --output json";
        let (_, to) = target(cx)?;
        let installed = ask(cx, INSTALLED, &[name]).await?;
        let offered = ask(cx, OFFERED, &[name, &to]).await?;

        let version = text(&installed, "/addon/addonVersion").to_string();
        let mut default = None;
        let mut fits = false;
        for release in items(&offered, "/addons/0/addonVersions") {
            for one in items(release, "/compatibilities").filter(|one| one["clusterVersion"] == *to) {
                fits |= text(release, "/addonVersion") == version;
                if one["defaultVersion"] == true {
                    default = Some(text(release, "/addonVersion").to_string());
                }
            }
        }
        let status = text(&installed, "/addon/status").to_string();
        Ok(Addon { name: name.to_string(), version, status, default, fits })
    }

    /// Returns the current and the wanted release. Fails if kup knows no release for the target.
    fn versions(&self, to: Minor) -> Result<PartVersions> {
        let Addon { name, version, .. } = self;
        let settled = |why: String| PartVersions { settled: why, ..PartVersions::new(version, version, "") };
        match &self.default {
            // The user may have installed a newer release.
            Some(default) if numbers(version) > numbers(default) => {
                Ok(settled(format!("already at {version}, newer than the default {default}")))
            }
            Some(default) => {
                let unfinished = if self.status == "UPDATE_FAILED" { self.status.as_str() } else { "" };
                Ok(PartVersions::new(version, default, unfinished))
            }
            None if self.fits => Ok(settled(format!("already at {version}, which supports {to}"))),
            None => {
                let text = format!(
                    "add-on {name} {version} does not support {to}, and EKS has no default version that does"
                );
                Err(Failure::last(text).with_hint("wait for one, or add the add-on to `leave`"))
            }
        }
    }
}

/// Returns the versions of the add-on that a step names.
pub(crate) async fn versions(cx: &Context) -> Result<PartVersions> {
    let name = args::text(cx, "addon")?;
    if !names(cx).await?.iter().any(|one| one == name) {
        let settled = format!("{name} is not an EKS-managed add-on: upgrade it yourself");
        return Ok(PartVersions { settled, ..PartVersions::default() });
    }
    Addon::read(cx, name).await?.versions(target(cx)?.0)
}

/// Checks that each add-on is healthy, and has a release for the target. `cluster` is the description of the cluster.
pub(crate) async fn check(
    cx: &Context,
    names: &[String],
    cluster: &Json,
    findings: &mut Findings,
) -> Result<()> {
    let (to, _) = target(cx)?;
    let left = named_in_leave(cx)?;
    for name in names {
        let addon = Addon::read(cx, name).await?;
        if !matches!(addon.status.as_str(), "ACTIVE" | "UPDATING" | "") {
            let command = format!(
                "aws eks describe-addon --cluster-name {} --addon-name {name}",
                args::text(cx, "cluster")?
            );
            let text = format!("add-on {name} is {}", addon.status);
            findings
                .warn(nameless(text).with_hint(format!("its update may fail; `{command}` shows the cause")));
        }

        if left.contains(name) {
            if !addon.fits {
                let text = format!("add-on {name} stays at {}, which does not support {to}", addon.version);
                findings.warn(nameless(text).with_hint("upgrade it yourself, or remove it from `leave`"));
            }
        } else if let Err(failure) = addon.versions(to) {
            findings.refuse(nameless(failure.message).with_hint(failure.hint));
        } else if !addon.fits && args::is(cx, "addons", "basic") && !BASIC.contains(&name.as_str()) {
            let text = format!("add-on {name} {} does not support {to}", addon.version);
            let hint = "to upgrade it, add `addons=all` to `check eks` and `upgrade eks control plane`";
            findings.warn(nameless(text).with_hint(hint));
        }
    }

    let is_auto_mode = cluster["cluster"]["computeConfig"]["enabled"] == true;
    let own: Vec<&str> = BASIC.into_iter().filter(|basic| !names.iter().any(|name| name == basic)).collect();
    if !own.is_empty() && !is_auto_mode {
        let text = format!("kup does not upgrade add-ons that EKS does not manage: {}", own.join(", "));
        findings.warn(
            nameless(text)
                .with_hint("if the cluster runs them, upgrade them yourself after the control plane"),
        );
    }
    Ok(())
}

/// The add-ons that have no step of their own.
pub(crate) struct OtherAddons;

#[async_trait]
impl PartList for OtherAddons {
    type One = EksPart;
    const ARGUMENT: &'static str = "addon";

    fn one(&self) -> EksPart {
        EksPart::Addon
    }

    async fn left(&self, cx: &Context) -> Result<Vec<(String, PartVersions)>> {
        let excluded = named_in_leave(cx)?;
        let mut left = Vec::new();
        for name in names(cx).await? {
            if BASIC.contains(&name.as_str()) || excluded.contains(&name) {
                continue;
            }
            let versions = Addon::read(cx, &name).await?.versions(target(cx)?.0)?;
            if versions.done().is_none() {
                left.push((name, versions));
            }
        }
        Ok(left)
    }

    fn none_left(&self) -> String {
        "no other add-on needs an upgrade".to_string()
    }
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use fixtures::fixture::{Fixture, perform};
    use runtime::action::{Action, Check};
    use serde_json::json;

    use super::*;
    use crate::one_by_one::OneByOne;

    const EBS: &str = "aws-ebs-csi-driver";

    fn installed(fixture: Fixture, version: &str) -> Fixture {
        let line = format!("aws eks describe-addon --cluster-name prod --addon-name {EBS} --output json");
        fixture.says(&line, &json!({ "addon": { "addonVersion": version, "status": "ACTIVE" } }).to_string())
    }

    /// Returns a cluster with v1.30.0 of the add-on. EKS offers these releases, and says which one is the default.
    fn cluster(offered: &[(&str, bool)]) -> Fixture {
        let release = |(version, is_default): &(&str, bool)| json!({ "addonVersion": version, "compatibilities": [{ "clusterVersion": "1.34", "defaultVersion": is_default }] });
        let offered =
            json!({ "addons": [{ "addonVersions": offered.iter().map(release).collect::<Json>() }] });
        installed(Fixture::default(), "v1.30.0")
            .says("aws eks list-addons --cluster-name prod --output json", &json!({ "addons": [EBS] }).to_string())
            .says(
                &format!("aws eks describe-addon-versions --addon-name {EBS} --kubernetes-version 1.34 --output json"),
                &offered.to_string(),
            )
    }

    fn step(fixture: &Fixture, leave: &[&str]) -> Context {
        let leave = Value::List(leave.iter().map(|name| Value::Text(name.to_string())).collect());
        let to = Value::Minor("v1.34".parse().unwrap());
        fixture.step(&[("cluster", Value::Text("prod".into())), ("to", to), ("leave", leave)])
    }

    #[tokio::test]
    async fn each_addon_needs_a_release_for_the_target() {
        let judge = async |offered: &[(&str, bool)], leave: &[&str]| {
            let auto_mode = json!({ "cluster": { "computeConfig": { "enabled": true } } });
            let mut findings = Findings::default();
            check(&step(&cluster(offered), leave), &[EBS.to_string()], &auto_mode, &mut findings)
                .await
                .unwrap();
            findings
                .conclude(String::new(), "")
                .map(|note| note.to_string())
                .map_err(|failure| failure.message)
        };
        assert_eq!(judge(&[("v1.55.0", true)], &[]).await, Ok(String::new()));
        assert_eq!(judge(&[("v1.30.0", false)], &[]).await, Ok(String::new()));
        assert!(judge(&[], &[]).await.unwrap_err().contains("v1.30.0 does not support v1.34"));
        assert!(
            judge(&[], &[EBS]).await.unwrap().contains("warning: add-on aws-ebs-csi-driver stays at v1.30.0")
        );
    }

    #[tokio::test]
    async fn an_incompatible_addon_that_stays_is_a_warning() {
        for (addons, offered, warns) in
            [("basic", "v1.55.0", true), ("basic", "v1.30.0", false), ("all", "v1.55.0", false)]
        {
            let fixture = cluster(&[(offered, true)]);
            let cx = fixture.step(&[
                ("cluster", Value::Text("prod".into())),
                ("to", Value::Minor("v1.34".parse().unwrap())),
                ("leave", Value::List(Vec::new())),
                ("addons", Value::Word(addons.into())),
            ]);
            let mut findings = Findings::default();
            check(&cx, &[EBS.to_string()], &json!({}), &mut findings).await.unwrap();
            let note = findings.conclude(String::new(), "").unwrap().to_string();
            assert_eq!(note.contains("does not support v1.34"), warns, "{note}");
        }
    }

    #[tokio::test]
    async fn the_step_for_the_other_addons_names_them_and_keeps_their_old_releases() {
        let fixture = cluster(&[("v1.55.0", true)]);
        let Ok(Check::Needs { current, desired, undo_state: before, .. }) =
            OneByOne(OtherAddons).check(&step(&fixture, &[])).await
        else {
            panic!()
        };
        assert_eq!((current.as_str(), desired.as_str()), ("aws-ebs-csi-driver v1.30.0", "v1.55.0"));
        assert_eq!(before.get(EBS).and_then(Value::as_text), Some("v1.30.0"));

        let said = perform(&OneByOne(OtherAddons), &step(&fixture, &[EBS])).await;
        assert_eq!(said, Ok(Value::Text("no other add-on needs an upgrade".into())));
    }
}
