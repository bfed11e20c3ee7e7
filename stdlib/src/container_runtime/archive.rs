//! The releases of a containerd or a crictl that are plain files. Each release has a folder next to the programs, such as
//! `/usr/local/bin/.kup/containerd-2.3.4`. An installation and its undo both copy from such a folder.

use runtime::shell_script::ShellScript;

use super::installed::{CRICTL, Installed, release_of};
use super::releases::step_to;
use crate::host::binary;
use crate::host::runtimes::TABLE;
use crate::release::numbers;
use crate::verb::*;

/// The address of the releases without a mirror.
pub(super) const GITHUB: &str = "https://github.com";

/// The approximate size of an archive of containerd, its programs, and the copies of the old and the new ones.
const SIZE: u64 = 400 << 20;

/// The folder with one release of a program.
pub(super) struct Store<'a> {
    /// The folder of the programs that run.
    pub(super) folder: &'a str,
    pub(super) program: &'a str,
    pub(super) release: String,
}

impl<'a> Store<'a> {
    /// Returns the store of the release that a step installs.
    pub(super) fn of_goal(installed: &Installed, folder: &'a str) -> Result<Store<'a>> {
        let Installed { program, goal, .. } = installed;
        let release = match step_to(program, &goal.0) {
            _ if goal.is_exact() => goal.0.clone(),
            Some(step) => step.patch.clone(),
            None if *program == CRICTL => format!("{goal}.0"),
            None => {
                let text = format!("kup does not know the patches of {program} {goal}");
                return Err(Failure::last(text)
                    .with_hint(format!("name a release, such as {goal}.0"))
                    .for_certain());
            }
        };
        Ok(Store { folder, program, release })
    }

    fn path(&self) -> String {
        format!("{}/.kup/{}-{}", self.folder, self.program, self.release)
    }

    /// Returns the path of the main program in the store.
    pub(super) fn file(&self) -> String {
        format!("{}/{}", self.path(), self.program)
    }

    pub(super) async fn exists(&self, host: &Host) -> Result<bool> {
        host.exists(&self.file()).await
    }

    /// Returns the addresses of the archive and of its hash.
    pub(super) fn addresses(&self, cx: &Context, host: &Host) -> Result<[String; 2]> {
        let Some(archive) = TABLE.archive.iter().find(|archive| archive.program == self.program) else {
            return Err(Failure::last(format!("kup knows no archives of {}", self.program)));
        };
        let path = archive.address.replace("{release}", &self.release).replace("{arch}", binary::arch(host));

        let address = format!("{}/{path}", mirror(cx)?);
        let hash = format!("{address}{}", archive.hash_ending);
        Ok([address, hash])
    }

    /// Checks that the node has room, and returns the command that fills the store.
    pub(super) async fn fetch_command(&self, cx: &Context, host: &Host) -> Result<Command> {
        let what = format!("the files of {} {}", self.program, self.release);
        host.expect_room(&[self.folder], SIZE, &what).await?;

        let [address, hash] = self.addresses(cx, host)?;
        host.with_proxies(script(&["fetch", &self.path(), &address, &hash])).await
    }

    /// Checks that the program runs on this node, and has the release. Otherwise a later attempt must download it again.
    pub(super) async fn verify(&self, host: &Host) -> Result<()> {
        let failure = match release_of(host, &self.file()).await {
            Ok(release) if numbers(&release) == numbers(&self.release) => return Ok(()),
            Ok(release) => {
                Failure::last(format!("the archive of {} {} contains {release}", self.program, self.release))
            }
            Err(failure) => {
                let text = format!("{} {} does not run on {}", self.program, self.release, host.name);
                let hint = "with an older glibc, serve the archive `containerd-static-` under the usual name in `runtime_mirror`";
                Failure { message: text, ..failure.clone() }.because(failure.message).with_hint(hint)
            }
        };
        host.change(&["rm", "-rf", &self.path()]).await?;
        Err(failure)
    }

    /// Replaces the programs with those of the store. `keep` gets the old ones.
    pub(super) async fn put(&self, host: &Host, keep: Option<&Store<'_>>) -> Result<()> {
        let keep = keep.map(Store::path).unwrap_or_default();
        let output = host.run(script(&["put", &self.path(), self.folder, self.program, &keep])).await?;
        failure::expect_work(&format!("the installation of {}", self.program), &output)
    }
}

fn script(args: &[&str]) -> Command {
    const SCRIPT: ShellScript = ShellScript::sh("kup-archive", include_str!("archive.sh"));
    Command::change(SCRIPT.argv(args))
}

/// Returns the address that stands for [`GITHUB`]. A path is a folder on each node.
pub(super) fn mirror(cx: &Context) -> Result<String> {
    let from = args::optional_text(cx, "from").unwrap_or(GITHUB).trim_end_matches('/');
    let address = if from.starts_with('/') { format!("file://{from}") } else { from.to_string() };

    // The journal of the node shows the command of a download.
    if runtime::address::Address(&address).has_login() {
        let hint = "write the login into the file .curlrc of root on each node, or use a folder there";
        return Err(Failure::last("the address in `runtime_mirror` contains a login")
            .with_hint(hint)
            .for_certain());
    }
    if !["https://", "http://", "file:///"].iter().any(|scheme| address.starts_with(scheme)) {
        let text = format!("`{}` is not the address of a mirror", failure::printable(from));
        let hint = "write the part before /containerd/containerd/releases, such as https://mirror.example/github.com";
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }
    Ok(address)
}
