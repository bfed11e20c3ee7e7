//! `install binaries`: installs the binaries of a release on a node that was set up without packages. They
//! only run after their systemd units are restarted. `undo` restores the old binaries and restarts the units.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::problem::{Failure, Reason};
use indexmap::IndexMap;
use runtime::action::{Action, Check, Context, Progress};
use runtime::download::Download;

use crate::args;
use crate::binaries::load_balancer;
use crate::components::component::{TOOL, health_problem, named, path_of, release, state};
use crate::host::binary::{self, Binary, version_of};
use crate::host::{Host, background, failure};
use crate::verb::{Result, done, needs_with};

/// How often and how many times `undo` checks whether a unit is healthy.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const MOST_POLLS: u32 = 90;

pub(crate) struct InstallBinaries;

#[async_trait]
impl Action for InstallBinaries {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let wanted = args::version(cx, "version")?;
        let names = names(cx, &host)?;
        let mut before = IndexMap::new();
        let mut now = Vec::new();
        for name in &names {
            let version = version_of(&host, &path_of(&host, name).await?).await?;
            if version != wanted {
                now.push(version.to_string());
                before.insert(name.clone(), Value::Version(version));
            }
        }
        now.dedup();
        if names.is_empty() {
            return Ok(done(format!("{} has no {TOOL}", host.name)));
        }
        if before.is_empty() {
            return Ok(done(format!("{} at {wanted}", names.join(", "))));
        }
        Ok(needs_with(now.join(", "), wanted.to_string(), Value::Record(before)))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        binary::fetch(cx, &host, &binaries(cx, &host).await?).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        binary::follow(cx, &host, handle, &binaries(cx, &host).await?).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }

    async fn downloads(&self, cx: &Context) -> Result<Vec<Download>> {
        let from = args::text(cx, "from")?;
        let binaries = binaries(cx, &Host::of(cx)?).await?;
        Ok(binaries.iter().flat_map(|one| one.downloads(from, binary::RELEASES)).collect())
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let host = Host::of(cx)?;
        let Value::Record(before) = before else { return Ok(()) };
        let mut units = Vec::new();
        for (name, old) in before {
            let Value::Version(old) = old else { continue };
            binary::swap_back(&host, &path_of(&host, name).await?, old).await?;
            if name != TOOL {
                units.push((name.as_str(), old));
            }
        }
        for (name, old) in units {
            back(cx, &host, name, old).await?;
        }
        Ok(())
    }
}

/// Returns the components of the step. A host does not need kubectl.
fn names(cx: &Context, host: &Host) -> Result<Vec<String>> {
    let lacks_tool =
        host.node.as_ref().is_some_and(|node| node.folder().is_some()) && host.program(TOOL).is_none();
    Ok(args::words(cx, "components")?.into_iter().filter(|name| name != TOOL || !lacks_tool).collect())
}

async fn binaries(cx: &Context, host: &Host) -> Result<Vec<Binary>> {
    let mut all = Vec::new();
    for name in names(cx, host)? {
        let path = path_of(host, &name).await?;
        all.push(release(cx, host, &name, path)?);
    }
    Ok(all)
}

/// Restarts a unit with its old binary, and waits until it is healthy.
async fn back(cx: &Context, host: &Host, name: &str, old: &Version) -> Result<()> {
    let look = async || state(host, name).await.map_err(|error| failure::shell(&error));
    let is = look().await?;
    // After an interrupted undo, the old binary can run and not be healthy yet.
    if !is.current || !is.is_active() {
        load_balancer::leave(cx, host, name, &is).await?;
        host.change(&["systemctl", "restart", host.unit(name)]).await?;
    }
    let mut missing = Reason::default();
    for _ in 0..MOST_POLLS {
        let is = look().await?;
        missing = match (is.is_active() && is.current, named(name)) {
            (false, _) => format!("{name} on {} is {}", host.name, is.unit).into(),
            (true, Ok(component)) => health_problem(host, component, &is.flags).await.unwrap_or_default(),
            // The kubelet has no health check here. The step that uncordons the node waits for it.
            (true, Err(_)) => Reason::default(),
        };
        if missing.is_empty() {
            return load_balancer::come_back(cx, host, name).await;
        }
        cx.ports.clock.sleep(POLL_INTERVAL).await;
    }
    Err(Failure::transient(format!("{name} {old} is restored, but unhealthy: {missing}")))
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    const BIN: &str = "/usr/local/bin/kube-apiserver";
    const URL: &str = "https://x/v1.34.2/bin/linux/amd64/kube-apiserver";
    const HASH: &str = "cf83e1357eefb8bdf1542850d66d8007d620e4050b5715dc83f4a921d36ce9ce";

    fn node(listed: &str) -> Fixture {
        let start = format!("ExecStart={{ path={BIN} ; argv[]={BIN} --secure-port=6444 ; }}\n");
        Fixture::default()
            .says("systemctl show kube-apiserver -p ExecStart", &start)
            .says(&format!("{BIN} --version"), "Kubernetes v1.33.4\n")
            .says(&format!("{BIN}.kup --version"), "Kubernetes v1.34.2\n")
            .says(&format!("{BIN}.previous --version"), "Kubernetes v1.33.4\n")
            .says(&format!("curl -fsSL --retry 3 --output {BIN}.kup {URL}"), "")
            .says(&format!("curl -fsSL --retry 3 {URL}.sha512"), listed)
            .says(&format!("sha512sum {BIN}.kup"), &format!("{HASH}  {BIN}.kup\n"))
            .says(&format!("chmod 0755 {BIN}.kup"), "")
            .says(&format!("ln -f {BIN} {BIN}.previous"), "")
            .says(&format!("ln -f {BIN}.previous {BIN}.kup"), "")
            .says(&format!("mv -f {BIN}.kup {BIN}"), "")
            .says(
                "systemctl show kube-apiserver -p ActiveState,SubState,NRestarts,MainPID,ExecStart",
                &format!("ActiveState=active\nSubState=running\nNRestarts=0\nMainPID=7\n{start}"),
            )
            .says(&format!("stat -L -c %d:%i /proc/7/exe {BIN}"), "1:2\n1:3\n")
            .says(&format!("stat -L -c %d:%i /proc/7/exe {BIN}"), "1:3\n1:3\n")
            .says("curl -sk -o /dev/null -w %{http_code} --max-time 5 https://127.0.0.1:6444/readyz", "200")
    }

    fn args() -> [(&'static str, Value); 4] {
        [
            ("components", Value::List(vec![Value::Word("kube-apiserver".into())])),
            ("version", Value::Version("v1.34.2".parse().unwrap())),
            ("from", Value::Text("https://x/".into())),
            ("hash", Value::Word("sha512".into())),
        ]
    }

    #[tokio::test]
    async fn installs_a_binary_with_the_right_hash_and_version() {
        let fixture = node(HASH);
        let done = perform(&InstallBinaries, &fixture.step(&args())).await.unwrap();
        assert_eq!(done.to_string(), "v1.34.2");
        let sent = fixture.sent();
        let end = format!("ln -f {BIN} {BIN}.previous\nmv -f {BIN}.kup {BIN}\n");
        assert!(sent.ends_with(&end) && !sent.contains("restart"), "{sent}");
        let other = node("00");
        let failure = perform(&InstallBinaries, &other.step(&args())).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Transient);
        assert!(!other.sent().contains("mv -f"));
    }

    #[tokio::test]
    async fn a_binary_that_does_not_know_a_flag_of_its_unit_is_not_installed() {
        let help = format!("{BIN}.kup --help --secure-port=6444");
        let fixture = node(HASH).ends(&help, 1, "", "Error: unknown flag: --secure-port\n");
        let mut cx = fixture.step(&args());
        let unit = Some("kube-apiserver".to_string());
        let program = engine::inventory::InstalledBinary { path: BIN.into(), unit, version: None };
        crate::testing::fixture::node(&mut cx).programs.insert("kube-apiserver".into(), program);
        let failure = perform(&InstallBinaries, &cx).await.unwrap_err();
        assert!(failure.message.contains("does not support the flag --secure-port"), "{failure:?}");
        assert!(!fixture.sent().contains("mv -f"));
    }

    #[tokio::test]
    async fn undo_restores_the_old_binary_and_waits_until_it_is_healthy() {
        let fixture =
            Fixture::default().says(&format!("{BIN} --version"), "Kubernetes v1.34.2\n").beside(node(HASH));
        let before = Value::Record(
            [("kube-apiserver".to_string(), Value::Version("v1.33.4".parse().unwrap()))]
                .into_iter()
                .collect(),
        );
        InstallBinaries.undo(&fixture.step(&args()), &before).await.unwrap();
        let sent = fixture.sent();
        let swapped = format!("ln -f {BIN}.previous {BIN}.kup\nmv -f {BIN}.kup {BIN}\n");
        assert!(sent.contains(&swapped), "{sent}");
        assert!(sent.contains("systemctl restart kube-apiserver\n"), "{sent}");
        assert!(sent.ends_with("https://127.0.0.1:6444/readyz\n"), "{sent}");
    }
}
