//! `install` on a node without packages of Kubernetes: replaces its programs with the files of a release.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};

use crate::args;
use crate::host::Host;
use crate::host::binary::{self, version_of};
use crate::node::{install, restart_kubelet};
use crate::packages::KUBERNETES;
use crate::packages::files::{download, kept, next, outdated};
use crate::verb::{Result, done, needs_with};

/// Implements `install`.
pub(crate) struct InstallFiles;

#[async_trait]
impl Action for InstallFiles {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let version = args::version(cx, "version")?;
        let outdated = outdated(cx, &host).await?;
        let Some(newest) = outdated.iter().map(|(_, now)| now).max() else {
            return Ok(done(format!("{} has {version}", host.name)));
        };
        if *newest > version && !install::may_go_down(cx, &version).await? {
            return Err(install::newer(&host, "binaries", &version));
        }
        if *newest < version && args::is(cx, "down", "only") {
            return Ok(done(format!("{} has nothing newer than {version}", host.name)));
        }
        let before = outdated.iter().map(|(binary, now)| (binary.asset.clone(), Value::Version(now.clone())));
        Ok(needs_with(newest.to_string(), version.to_string(), Value::Record(before.collect())))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        install(cx, None).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        install(cx, Some(handle)).await
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let host = Host::of(cx)?;
        let old = |name: &str| match before.get(name) {
            Some(Value::Version(old)) => Some((host.program(name)?, old)),
            _ => None,
        };
        // Without a new file and a new process, the step has not changed the kubelet.
        let mut has_new_kubelet =
            restart_kubelet::reports_version(cx, &host, &args::version(cx, "version")?).await;
        for (program, version) in KUBERNETES.into_iter().filter_map(old) {
            has_new_kubelet |= version_of(&host, &program.path).await? != *version;
            binary::swap_back(&host, &program.path, version).await?;
        }
        match old("kubelet").filter(|_| has_new_kubelet) {
            Some((_, version)) => restart_kubelet::go_back(cx, &host, Some(version.clone())).await,
            None => Ok(()),
        }
    }
}

/// Downloads what is missing, and then replaces the programs.
async fn install(cx: &Context, handle: Option<&Value>) -> Result<Progress> {
    let host = Host::of(cx)?;
    if let running @ Progress::Pending { .. } = download(cx, &host, handle).await? {
        return Ok(running);
    }
    for (binary, _) in outdated(cx, &host).await? {
        let next = next(&binary.path);
        // The swap overwrites the previous program.
        match kept(&host, &binary).await? {
            Some(path) if path == next => {}
            Some(previous) => host.change(&["ln", "-f", &previous, &next]).await?,
            None => {
                return Err(Failure::transient(format!("{next} on {} is not {}", host.name, binary.version)));
            }
        }
        binary::swap(&host, &next, &binary.path).await?;
    }
    Ok(Progress::Done(Value::Version(args::version(cx, "version")?)))
}
