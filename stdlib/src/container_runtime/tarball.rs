//! The releases of a containerd or a crictl that are plain files. Each release has a folder next to the programs, such as
//! `/usr/local/bin/.kup/containerd-2.3.4`. An installation and its undo both copy from such a folder.

use engine::problem::Failure;
use runtime::action::Context;
use runtime::address::Address;
use runtime::port::Command;

use super::installed::{CRICTL, InstalledProgram, release_of};
use crate::host::runtimes::TABLE;
use crate::host::{Host, binary, failure};
use crate::release::numbers;
use crate::verb::Result;
use crate::{args, scripts};

/// The address of the releases without a mirror.
pub(super) const GITHUB: &str = "https://github.com";

/// The approximate size of an archive of containerd, its programs, and the copies of the old and the new ones.
const SIZE: u64 = 400 << 20;

/// How many patches of a minor version kup looks for. containerd 1.6 had 40.
const MOST_PATCHES: u32 = 60;

/// The directory with one release of a program.
pub(super) struct ReleaseDirectory<'a> {
    /// The folder of the programs that run.
    pub(super) folder: &'a str,
    pub(super) program: &'a str,
    pub(super) release: String,
}

impl<'a> ReleaseDirectory<'a> {
    /// Returns the store of the release that a step installs. For a minor version, it is the newest patch that the node has
    /// downloaded, or else the newest one of the mirror.
    pub(super) async fn of_goal(
        cx: &Context,
        host: &Host,
        installed: &InstalledProgram,
        folder: &'a str,
    ) -> Result<ReleaseDirectory<'a>> {
        let InstalledProgram { program, goal, .. } = installed;
        let store = |release: String| ReleaseDirectory { folder, program, release };
        if goal.is_exact() {
            return Ok(store(goal.0.clone()));
        }
        if *program == CRICTL {
            return Ok(store(format!("{goal}.0")));
        }

        let mut patches: Vec<ReleaseDirectory> =
            (0..MOST_PATCHES).map(|patch| store(format!("{goal}.{patch}"))).collect();
        let downloaded = host.run(Command::read(["ls", "-A", &format!("{folder}/.kup")])).await?.stdout;
        let is_downloaded = |patch: &ReleaseDirectory| {
            downloaded.lines().any(|name| name == format!("{program}-{}", patch.release))
        };
        let newest = match patches.iter().rposition(is_downloaded) {
            Some(newest) => newest,
            None => newest_offered(cx, host, installed, &patches).await?,
        };
        Ok(patches.swap_remove(newest))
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
            return Err(Failure::last(format!("kup cannot install {} from a tarball", self.program)));
        };
        let path = archive.address.replace("{release}", &self.release).replace("{arch}", binary::arch(host));

        let address = format!("{}/{path}", mirror(cx)?);
        let hash = format!("{address}{}", archive.hash_ending);
        Ok([address, hash])
    }

    /// Checks that the node has room, and returns the command that fills the store.
    pub(super) async fn fetch_command(&self, cx: &Context, host: &Host) -> Result<Command> {
        let what = format!("the {} {} files", self.program, self.release);
        host.expect_room(&[self.folder], SIZE, &what).await?;

        let [address, hash] = self.addresses(cx, host)?;
        host.with_proxies(script(&["fetch", &self.path(), &address, &hash])).await
    }

    /// Checks that the program runs on this node, and has the release. Otherwise a later attempt must download it again.
    pub(super) async fn verify(&self, host: &Host) -> Result<()> {
        let failure = match release_of(host, &self.file()).await {
            Ok(release) if numbers(&release) == numbers(&self.release) => return Ok(()),
            Ok(release) => {
                Failure::last(format!("the {} {} tarball contains {release}", self.program, self.release))
            }
            Err(failure) => {
                let text = format!("{} {} does not run on {}", self.program, self.release, host.name);
                let hint = "for an older glibc, serve the `containerd-static-` tarball under the regular name from `runtime_mirror`";
                Failure { message: text, ..failure.clone() }.because(failure.message).with_hint(hint)
            }
        };
        host.change(&["rm", "-rf", &self.path()]).await?;
        Err(failure)
    }

    /// Replaces the programs with those of the store. `keep` gets the old ones.
    pub(super) async fn put(&self, host: &Host, keep: Option<&ReleaseDirectory<'_>>) -> Result<()> {
        let keep = keep.map(ReleaseDirectory::path).unwrap_or_default();
        let output = host.run(script(&["put", &self.path(), self.folder, self.program, &keep])).await?;
        failure::expect_work(&format!("the installation of {}", self.program), &output)
    }
}

/// Asks the mirror for the hash of each patch, because a mirror has no index. Returns the position of the last one that it has.
async fn newest_offered(
    cx: &Context,
    host: &Host,
    installed: &InstalledProgram,
    patches: &[ReleaseDirectory<'_>],
) -> Result<usize> {
    let InstalledProgram { program, goal, .. } = installed;
    let hint = format!("set an exact version, such as {goal}.0, or a different `runtime_mirror`");

    let mut hashes = Vec::new();
    for patch in patches {
        let [_, hash] = patch.addresses(cx, host)?;
        hashes.push(hash);
    }
    let args: Vec<&str> = ["offered", ""].into_iter().chain(hashes.iter().map(String::as_str)).collect();
    let output = host.run(host.with_proxies(Command { changes: false, ..script(&args) }).await?).await?;
    let what = format!("the search for the latest {program} {goal} on {}", host.name);
    failure::expect_work(&what, &output).map_err(|failure| failure.with_hint(&hint))?;

    let newest = hashes.iter().rposition(|hash| output.stdout.lines().any(|found| found == hash));
    let text = format!("{} has no {program} {goal} tarball for {}", mirror(cx)?, host.name);
    newest.ok_or_else(|| Failure::last(text).with_hint(hint))
}

fn script(args: &[&str]) -> Command {
    Command::change(scripts::ARCHIVE.argv(args))
}

/// Returns the address that stands for [`GITHUB`]. A path is a folder on each node.
pub(super) fn mirror(cx: &Context) -> Result<String> {
    let from = args::optional_text(cx, "from").unwrap_or(GITHUB).trim_end_matches('/');
    let address = if from.starts_with('/') { format!("file://{from}") } else { from.to_string() };

    // The journal of the node shows the command of a download.
    if Address(&address).has_login() {
        let hint = "put the credentials in root's .curlrc on each node, or use a directory on the nodes";
        return Err(Failure::last("the `runtime_mirror` URL contains credentials")
            .with_hint(hint)
            .for_certain());
    }
    if !["https://", "http://", "file:///"].iter().any(|scheme| address.starts_with(scheme)) {
        let text = format!("`{}` is not a valid mirror URL", failure::printable(from));
        let hint =
            "use the part before /containerd/containerd/releases, such as https://mirror.example/github.com";
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }
    Ok(address)
}
