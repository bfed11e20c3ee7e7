//! `helm upgrade`: upgrades a release to a version of its chart. kup checks the release history first, so a run that
//! was interrupted does not upgrade it twice. If Helm was interrupted and left a pending revision, kup reports it.

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::local_path;
use engine::problem::Failure;
use runtime::action::{Action, Arguments, Check, Context, Progress};
use serde_json::Value as Json;

use crate::addons::helm::{self, Revision};
use crate::addons::wait_rollout::{self, WaitRollout};
use crate::args::{HelmUpgradeArgs, VerbArgs};
use crate::verb::{HealthProblem, Result, done, needs_with, number, record};
use crate::{args, document};

pub(crate) struct HelmUpgrade;

#[async_trait]
impl Action for HelmUpgrade {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    fn local_sources(&self) -> &'static [&'static str] {
        &["chart"]
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let release = args::text(cx, "release")?;
        let wanted = wanted(cx).await?;
        // The values are read even if the chart changes anyway, so that errors in the files appear when the plan is made.
        let values = values(cx).await?;
        let history = settled_history(cx).await?;
        let HelmUpgradeArgs { namespace, must_exist, .. } = HelmUpgradeArgs::of(cx)?;
        if must_exist && history.last().is_none_or(|last| last.status == "uninstalled") {
            return Err(Failure::last(format!("namespace {namespace} has no Helm release named {release}"))
                .with_hint("use the release name and namespace from `helm list --all-namespaces`"));
        }
        let Some(last) = history.last() else {
            return Ok(needs_with(
                "not installed",
                wanted.0.to_string(),
                record([("absent", Value::Bool(true))]),
            ));
        };
        let deployed = history.iter().rfind(|revision| revision.status == "deployed");
        let right = last.status == "deployed" && of_chart(&last.chart).is_some_and(|found| wanted.is(found));
        let kept = match &values {
            Some(values) => right && same(&helm::values(cx).await?, values),
            None => right,
        };
        if kept {
            return Ok(done(format!("{release} is at {}", last.chart)));
        }
        // A release without a deployed revision can still have pods that work, so an undo must not uninstall it.
        let before = match last.status.as_str() {
            "uninstalled" => record([("uninstalled", Value::Bool(true))]),
            _ => record([("revision", number(deployed.unwrap_or(last).revision))]),
        };
        let now = match (last.status.as_str(), right) {
            ("deployed", true) => format!("{} with different values", last.chart),
            ("deployed", false) => last.chart.clone(),
            (status, _) => format!("{} ({status})", last.chart),
        };
        Ok(needs_with(now, wanted.0.to_string(), before))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let release = args::text(cx, "release")?;
        let version = args::text(cx, "version")?;
        let chart = chart(cx)?;
        let files = files(cx)?;
        let mut words = vec!["upgrade", release, &chart, "--install", "--version", version];
        if HelmUpgradeArgs::of(cx)?.must_exist {
            words.retain(|word| *word != "--install");
        }
        words.extend(files.iter().flat_map(|file| ["--values", file]));
        helm::ask(cx, &words, true).await?;
        match helm::history(cx).await?.last() {
            // Accept a release that Helm reports as deployed, regardless of the name of its chart.
            Some(last) if last.status == "deployed" => Ok(Progress::Done(Value::Text(last.chart.clone()))),
            Some(last) => Err(Failure::last(format!("{release} is at {} ({})", last.chart, last.status))
                .with_hint(format!("see `helm status {release}`"))),
            None => Err(Failure::unknown(format!("helm does not list {release} after upgrading it"))),
        }
    }

    async fn poll_undo(&self, cx: &Context, before: &Value) -> Result<HealthProblem> {
        // Without an earlier revision, the release is uninstalled.
        if before.get("revision").is_none() {
            return Ok(None);
        }
        wait_rollout::unfinished(cx, &WaitRollout::Release.names(cx).await?).await
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let release = args::text(cx, "release")?;
        let history = settled_history(cx).await?;
        let Some(last) = history.last() else { return Ok(()) };
        let Some(Value::Number(revision)) = before.get("revision") else {
            return uninstall(cx, last, before).await;
        };
        let is_restored = last.status == "deployed" && last.description == format!("Rollback to {revision}");
        if last.revision == *revision || is_restored {
            return Ok(());
        }
        helm::ask(cx, &["rollback", release, &revision.to_string()], true).await.map(drop)
    }
}

/// Uninstalls a release, if it was not installed before the step. `last` is its newest revision.
async fn uninstall(cx: &Context, last: &Revision, before: &Value) -> Result<()> {
    let release = args::text(cx, "release")?;
    let namespace = args::text(cx, "namespace")?;
    if last.status == "uninstalled" {
        return Ok(());
    }
    if before.get("uninstalled").is_some() {
        return helm::ask(cx, &["uninstall", release, "--keep-history"], true).await.map(drop);
    }
    // kup 0.3.0 did not record that a release was absent. Its first revision can only be from this step, if that has worked.
    if before.get("absent").is_some() || (last.revision == 1 && last.status == "deployed") {
        return helm::ask(cx, &["uninstall", release], true).await.map(drop);
    }
    Err(Failure::last(format!("the run did not record whether {release} existed before")).with_hint(format!(
        "check `helm history {release} --namespace {namespace}`, then run `helm rollback` or `helm uninstall` manually"
    )))
}

/// Returns the revisions of the release. Fails if the last one is pending: Helm may still be running, or was interrupted.
async fn settled_history(cx: &Context) -> Result<Vec<Revision>> {
    let history = helm::history(cx).await?;
    let Some(last) = history.last().filter(|last| last.status.starts_with("pending-")) else {
        return Ok(history);
    };
    let release = args::text(cx, "release")?;
    let namespace = args::text(cx, "namespace")?;
    let back = match history.iter().rfind(|revision| revision.status == "deployed") {
        Some(good) => format!("helm rollback {release} {} --namespace {namespace}", good.revision),
        None => format!("helm uninstall {release} --namespace {namespace}"),
    };
    let text =
        format!("revision {} of {release} has been `{}` since {}", last.revision, last.status, last.updated);
    let hint = format!("if helm is no longer running, it was interrupted: run `{back}`, then `kup resume`");
    Err(Failure::transient(text).with_hint(hint))
}

/// The exact version of a chart: `1.19.1`, `v1.19.1`, `4.0.0-rc.1+up2.1.0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ChartVersion<'a>(&'a str);

impl<'a> ChartVersion<'a> {
    fn read(text: &'a str) -> Option<ChartVersion<'a>> {
        let core = text.strip_prefix('v').unwrap_or(text).split(['-', '+']).next().unwrap_or_default();
        let numbers: Vec<&str> = core.split('.').collect();
        let is_number = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        (numbers.len() == 3 && numbers.iter().all(is_number) && !text.contains(char::is_whitespace))
            .then_some(ChartVersion(text))
    }

    /// Returns whether Helm may select the version `found` when this version is requested. A leading `v` is ignored, and so
    /// is build metadata that was not requested. <https://helm.sh/docs/chart_best_practices/conventions/#version-numbers>
    fn is(self, found: ChartVersion<'_>) -> bool {
        let plain = |exact: ChartVersion<'_>| exact.0.trim_start_matches('v').to_string();
        let wanted = plain(self);
        let found = plain(found);
        let without_build = found.split('+').next().unwrap_or_default();
        wanted == found || wanted == without_build
    }
}

/// Finds the version in the name of a chart, such as `cert-manager-v1.19.1`.
fn of_chart(chart: &str) -> Option<ChartVersion<'_>> {
    chart.match_indices('-').find_map(|(at, _)| ChartVersion::read(&chart[at + 1..]))
}

/// Returns the version that the step requests. It must be exact, so that kup can compare it with the release.
/// A local chart must have this version, because Helm ignores the requested version for local charts.
async fn wanted(cx: &Context) -> Result<ChartVersion<'_>> {
    let text = args::text(cx, "version")?;
    let Some(wanted) = ChartVersion::read(text) else {
        return Err(Failure::last(format!("`{text}` is not an exact chart version"))
            .with_hint("use a version such as 1.19.1; `helm search repo CHART --versions` lists them"));
    };
    let chart = chart(cx)?;
    if !chart.starts_with('/') {
        return Ok(wanted);
    }
    let has = match chart.strip_suffix(".tgz") {
        Some(archive) => archive.rsplit('/').next().and_then(of_chart).map(|has| has.0.to_string()),
        None => {
            let about = document::of_file(cx, &format!("{chart}/Chart.yaml")).await?;
            let about = about.and_then(|documents| documents.into_iter().next()).unwrap_or_default();
            about["version"].as_str().map(str::to_string)
        }
    };
    match has.as_deref().and_then(ChartVersion::read) {
        Some(has) if !wanted.is(has) => {
            Err(Failure::last(format!("chart {chart} is version {}, not {text}", has.0)).with_hint(
                "a local chart has only one version; specify that version, or use a different chart",
            ))
        }
        _ => Ok(wanted),
    }
}

/// Returns the chart. The path of a local chart starts at the folder of the playbook.
fn chart(cx: &Context) -> Result<String> {
    let chart = args::text(cx, "chart")?;
    if chart.starts_with(['.', '/', '~']) {
        return Ok(args::path(cx, "chart")?.display().to_string());
    }
    Ok(chart.to_string())
}

fn files(cx: &Context) -> Result<Vec<String>> {
    let path =
        |file: String| Ok(local_path(&cx.playbook_dir, &file).map_err(Failure::last)?.display().to_string());
    args::words(cx, "values")?.into_iter().map(path).collect()
}

/// Reads and merges the values files as Helm does. Returns `None` if there are none.
async fn values(cx: &Context) -> Result<Option<Json>> {
    let mut all = None;
    for file in files(cx)? {
        document::no_pipe(&file)?;
        let Some(read) = document::of_file(cx, &file).await? else {
            return Err(document::missing(&file, "specify a YAML file in the playbook's directory"));
        };
        let into = all.get_or_insert_with(|| Json::Object(serde_json::Map::new()));
        read.into_iter().for_each(|document| overlay(into, document));
    }
    Ok(all)
}

/// Merges values into others: maps by key, everything else as a whole.
fn overlay(into: &mut Json, more: Json) {
    match (into, more) {
        (Json::Object(into), Json::Object(more)) => {
            for (key, value) in more {
                overlay(into.entry(key).or_insert(Json::Null), value);
            }
        }
        (_, Json::Null) => {}
        (into, more) => *into = more,
    }
}

/// Compares values as Helm stores them: null means that a value is missing, and integers equal floating-point numbers.
fn same(one: &Json, other: &Json) -> bool {
    match (one, other) {
        (Json::Object(a), Json::Object(b)) => {
            a.keys().chain(b.keys()).all(|key| same(&one[key], &other[key]))
        }
        (Json::Null, Json::Object(map)) | (Json::Object(map), Json::Null) => map.values().all(Json::is_null),
        (Json::Array(a), Json::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b)),
        (Json::Number(a), Json::Number(b)) => a.as_f64() == b.as_f64(),
        (a, b) => a == b,
    }
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    const HISTORY: &str = "helm history cilium --max 20 --output json --namespace kube-system";
    const UPGRADE: &str = "helm upgrade cilium cilium/cilium --install --version 1.18.2 --values /playbooks/v.yaml --namespace kube-system";

    fn history(revisions: &[(i64, &str, &str)]) -> String {
        let all: Vec<Json> = revisions
            .iter()
            .map(|(revision, status, chart)| json!({ "revision": revision, "status": status, "chart": chart, "updated": "2026" }))
            .collect();
        json!(all).to_string()
    }

    fn step(fixture: &Fixture) -> Context {
        fixture.step(&[
            ("release", Value::Text("cilium".into())),
            ("chart", Value::Text("cilium/cilium".into())),
            ("version", Value::Text("1.18.2".into())),
            ("namespace", Value::Text("kube-system".into())),
            ("values", Value::List(vec![Value::Path("v.yaml".into())])),
        ])
    }

    fn fixture(revisions: &[(i64, &str, &str)]) -> Fixture {
        Fixture::default()
            .file("/playbooks/v.yaml", "mtu: 1400\nipam: { mode: kubernetes }\n")
            .says(HISTORY, &history(revisions))
    }

    #[tokio::test]
    async fn upgrades_a_release_once_and_undo_rolls_it_back() {
        let fixture = fixture(&[(1, "superseded", "cilium-1.17.3"), (2, "deployed", "cilium-1.17.4")])
            .says(HISTORY, &history(&[(2, "deployed", "cilium-1.17.4")]))
            .says(HISTORY, &history(&[(2, "superseded", "cilium-1.17.4"), (3, "deployed", "cilium-1.18.2")]))
            .says(UPGRADE, "Release \"cilium\" has been upgraded.")
            .says(
                "helm get values cilium --output json --namespace kube-system",
                "{\"ipam\":{\"mode\":\"kubernetes\"},\"mtu\":1400}",
            )
            .says("helm rollback cilium 2 --namespace kube-system", "Rollback was a success!");
        let cx = step(&fixture);
        let Ok(Check::Needs { current: now, desired: then, undo_state: before }) =
            HelmUpgrade.check(&cx).await
        else {
            panic!()
        };
        assert_eq!((now.as_str(), then.as_str()), ("cilium-1.17.4", "1.18.2"));
        let done = perform(&HelmUpgrade, &cx).await.unwrap();
        assert_eq!(done.to_string(), "cilium-1.18.2");
        assert_eq!(HelmUpgrade.check(&cx).await, Ok(Check::Done("cilium is at cilium-1.18.2".into())));
        fixture.sent();
        HelmUpgrade.undo(&cx, &before).await.unwrap();
        assert_eq!(
            fixture.sent(),
            format!("here: {HISTORY}\nhere: helm rollback cilium 2 --namespace kube-system\n")
        );
    }

    #[tokio::test]
    async fn other_values_need_an_upgrade_and_undo_uninstalls_a_new_release() {
        let fixture = fixture(&[(1, "deployed", "cilium-1.18.2")])
            .says("helm get values cilium --output json --namespace kube-system", "{\"mtu\":1500}")
            .says("helm uninstall cilium --namespace kube-system", "");
        let Ok(Check::Needs { current: now, .. }) = HelmUpgrade.check(&step(&fixture)).await else {
            panic!()
        };
        assert_eq!(now, "cilium-1.18.2 with different values");
        let none = Fixture::default().file("/playbooks/v.yaml", "a: 1").ends(
            HISTORY,
            1,
            "",
            "Error: release: not found",
        );
        let Ok(Check::Needs { current: now, undo_state, .. }) = HelmUpgrade.check(&step(&none)).await else {
            panic!()
        };
        assert_eq!(now, "not installed");
        HelmUpgrade.undo(&step(&fixture), &undo_state).await.unwrap();
        assert!(fixture.sent().ends_with("helm uninstall cilium --namespace kube-system\n"));
    }

    #[tokio::test]
    async fn an_undo_never_removes_a_release_that_existed() {
        for (status, undo) in [
            ("failed", "helm rollback cilium 1 --namespace kube-system"),
            ("superseded", "helm rollback cilium 1 --namespace kube-system"),
            ("uninstalled", "helm uninstall cilium --keep-history --namespace kube-system"),
        ] {
            let before = fixture(&[(1, status, "cilium-1.17.4")]);
            let Ok(Check::Needs { undo_state, .. }) = HelmUpgrade.check(&step(&before)).await else {
                panic!()
            };
            let after = fixture(&[(1, "superseded", "cilium-1.17.4"), (2, "deployed", "cilium-1.18.2")])
                .says(undo, "");
            HelmUpgrade.undo(&step(&after), &undo_state).await.unwrap();
            assert_eq!(after.sent(), format!("here: {HISTORY}\nhere: {undo}\n"));
            // The step has failed before Helm changed anything.
            before.sent();
            HelmUpgrade.undo(&step(&before), &undo_state).await.unwrap();
            assert_eq!(before.sent(), format!("here: {HISTORY}\n"));
        }
    }

    #[tokio::test]
    async fn the_undo_of_an_older_run_uninstalls_only_a_first_revision() {
        let new = fixture(&[(1, "deployed", "cilium-1.18.2")])
            .says("helm uninstall cilium --namespace kube-system", "");
        HelmUpgrade.undo(&step(&new), &record([])).await.unwrap();
        assert!(new.sent().contains("helm uninstall"));
        let older = fixture(&[(1, "superseded", "cilium-1.17.4"), (2, "deployed", "cilium-1.18.2")]);
        let failure = HelmUpgrade.undo(&step(&older), &record([])).await.unwrap_err();
        assert_eq!(failure.message, "the run did not record whether cilium existed before");
    }

    #[tokio::test]
    async fn a_release_that_must_exist_is_never_installed() {
        let existing = |fixture: &Fixture| {
            let mut cx = step(fixture);
            std::sync::Arc::make_mut(&mut cx.args).insert("must_exist".into(), Value::Bool(true));
            cx
        };
        for revisions in [&[][..], &[(1, "uninstalled", "cilium-1.17.4")]] {
            let failure = HelmUpgrade.check(&existing(&fixture(revisions))).await.unwrap_err();
            assert_eq!(failure.message, "namespace kube-system has no Helm release named cilium");
        }

        // Someone can uninstall the release after the check.
        let fixture =
            fixture(&[(1, "deployed", "cilium-1.17.4")]).says(&UPGRADE.replace(" --install", ""), "");
        perform(&HelmUpgrade, &existing(&fixture)).await.unwrap();
    }

    #[tokio::test]
    async fn reports_a_pending_revision() {
        let fixture = fixture(&[(4, "deployed", "cilium-1.17.4"), (5, "pending-upgrade", "cilium-1.18.2")]);
        let failure = HelmUpgrade.check(&step(&fixture)).await.unwrap_err();
        assert_eq!(
            (failure.class, failure.message.as_str()),
            (FailureClass::Transient, "revision 5 of cilium has been `pending-upgrade` since 2026")
        );
        assert!(failure.hint.contains("helm rollback cilium 4 --namespace kube-system"));
    }

    #[tokio::test]
    async fn reports_a_missing_helm_and_a_missing_chart() {
        let none = Fixture::default().file("/playbooks/v.yaml", "a: 1").ends(
            HISTORY,
            127,
            "",
            "env: 'helm': No such file or directory",
        );
        assert_eq!(
            HelmUpgrade.check(&step(&none)).await.unwrap_err().message,
            "helm is not installed on this machine"
        );
        let missing = "Error: chart \"cilium\" matching 1.18.2 not found in cilium index. (try 'helm repo update'): no chart version found for cilium-1.18.2\n";
        let fixture = fixture(&[(1, "deployed", "cilium-1.17.4")]).ends(UPGRADE, 1, "", missing);
        let failure = perform(&HelmUpgrade, &step(&fixture)).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Final);
        assert!(failure.hint.contains("helm repo update"), "{failure:?}");
    }

    #[test]
    fn ignores_a_leading_v_and_build_metadata() {
        let is = |wanted: &str, chart: &str| {
            let wanted = ChartVersion::read(wanted).unwrap();
            let found = of_chart(chart).unwrap();
            wanted.is(found)
        };
        assert!(is("1.19.1", "cert-manager-v1.19.1") && is("v1.19.1", "cert-manager-1.19.1"));
        assert!(is("107.0.0", "rancher-monitoring-107.0.0+up69.8.2") && is("1.2.3-rc.1", "a-2-b-1.2.3-rc.1"));
        assert!(!is("1.19.1", "cert-manager-v1.19.11") && !is("1.2.3", "a-1.2.3-rc.1"));
        for range in
            ["~1.19", "^1.2.3", "1.19", "1.x", ">=1.2.3", "1.2.3 - 2.0.0", "1.2.3 || 1.2.4", "latest", ""]
        {
            assert_eq!(ChartVersion::read(range), None, "{range}");
        }
    }

    #[tokio::test]
    async fn rejects_a_range_of_versions() {
        let fixture = fixture(&[(1, "deployed", "cilium-1.17.4")]);
        let mut cx = step(&fixture);
        std::sync::Arc::make_mut(&mut cx.args).insert("version".into(), Value::Text("~1.18".into()));
        let failure = HelmUpgrade.check(&cx).await.unwrap_err();
        assert_eq!(
            (failure.class, failure.message.as_str()),
            (FailureClass::Final, "`~1.18` is not an exact chart version")
        );
    }

    #[tokio::test]
    async fn accepts_a_deployed_release_with_any_chart_name() {
        let fixture = fixture(&[(1, "deployed", "cilium-1.17.4")])
            .says(HISTORY, &history(&[(1, "superseded", "cilium-1.17.4"), (2, "deployed", "cilium-v1.18.2")]))
            .says(UPGRADE, "");
        assert_eq!(perform(&HelmUpgrade, &step(&fixture)).await.unwrap().to_string(), "cilium-v1.18.2");
    }

    #[tokio::test]
    async fn a_local_chart_must_have_the_version() {
        let fixture =
            fixture(&[]).file("/playbooks/charts/cilium/Chart.yaml", "name: cilium\nversion: 1.18.0\n");
        let mut cx = step(&fixture);
        std::sync::Arc::make_mut(&mut cx.args).insert("chart".into(), Value::Text("./charts/cilium".into()));
        let failure = HelmUpgrade.check(&cx).await.unwrap_err();
        assert!(failure.message.contains("is version 1.18.0, not 1.18.2"), "{failure:?}");
    }

    #[test]
    fn merges_and_compares_values_like_helm() {
        let mut all = json!({ "a": { "b": 1, "c": [1, 2] } });
        overlay(&mut all, json!({ "a": { "c": [3] }, "d": "x" }));
        assert_eq!(all, json!({ "a": { "b": 1, "c": [3] }, "d": "x" }));
        assert!(same(&json!({ "a": 1.0, "b": null }), &json!({ "a": 1 })));
        assert!(!same(&json!({ "a": 1 }), &json!({ "a": 2 })) && same(&Json::Null, &json!({})));
    }
}
