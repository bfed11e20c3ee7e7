//! `write file`: writes a file on a host. The new file replaces the old one in a single step, so no program reads half of
//! it. For the undo, a copy of the old file stays next to the new one, because a journal must not contain it.

use crate::commands::template;
use crate::host::hash;
use crate::verb::*;

/// What `stat` prints: the mode, the user and the group by their numbers, then by their names, and the type.
const FORMAT: &str = "%a|%u|%g|%U|%G|%F";

pub(crate) struct WriteFile;

#[async_trait]
impl Action for WriteFile {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let file = File::of(cx)?;
        let content = match content(cx).await {
            // A plan cannot read secrets, so only the run finds out whether the file already has this content.
            Err(failure) if is_secret(cx) && !failure.certain => None,
            content => Some(content?),
        };
        let old = file.attributes().await?;
        let owner = owner(cx)?;
        let mode = mode(cx, old.as_ref())?;
        let Some(old) = old else {
            return Ok(needs_with("no file", "", record([("new", Value::Bool(true))])));
        };
        let before = record([("new", Value::Bool(false))]);
        let Some(content) = content else { return Ok(needs_with("", "", before)) };
        if file.hash().await? != hash::of(&content) {
            return Ok(needs_with("other content", "", before));
        }
        let has_owner = owner.is_none_or(|(user, group)| old.belongs_to(user, group));
        if old.mode == mode && has_owner {
            return Ok(done(format!("{} has this content", file.path)));
        }
        let wanted = args::optional_text(cx, "owner").map_or_else(|| old.owner(), str::to_string);
        Ok(needs_with(format!("{:o} {}", old.mode, old.owner()), format!("{mode:o} {wanted}"), before))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let file = File::of(cx)?;
        let content = content(cx).await?;
        let old = file.attributes().await?;
        let mode = format!("{:o}", mode(cx, old.as_ref())?);
        let same = format!("--reference={}", file.path);
        let owner = args::optional_text(cx, "owner").or(old.is_some().then_some(same.as_str()));
        match &old {
            Some(_) => file.keep(cx).await?,
            None => file.expect_folder().await?,
        }
        let part = file.part("new");
        let written = file.host.shell.write(&part, &content, 0o600).await;
        written.map_err(|error| failure::shell(&error))?;
        if let Some(owner) = owner {
            file.change(["chown", owner, &part]).await?;
        }
        // `chown` can clear bits of the mode, so this comes later.
        file.change(["chmod", &mode, &part]).await?;
        file.put(&part).await?;
        // Events show the result, so there is one only if a later step uses it.
        let changed = record([("changed", Value::Bool(true))]);
        Ok(Progress::Done(if cx.gives { changed } else { Value::Text(String::new()) }))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let file = File::of(cx)?;
        if before.get("new") == Some(&Value::Bool(true)) {
            return file.change(["rm", "-f", file.path]).await;
        }
        let kept = file.kept(cx);
        if file.is("-e", &kept).await? {
            return file.put(&kept).await;
        }
        // There is no old file to restore if the step failed early, or if an earlier undo has already restored it.
        match self.check(cx).await? {
            Check::Needs { .. } => Ok(()),
            Check::Done(_) => Err(Failure::last(format!("{} no longer has {kept}", file.host.name))
                .with_hint(format!("this was {} before the run: restore it yourself", file.path))),
        }
    }
}

/// A file on its host.
struct File<'c> {
    host: Host,
    path: &'c str,
}

impl<'c> File<'c> {
    fn of(cx: &'c Context) -> Result<File<'c>> {
        let path = args::text(cx, "path")?;
        if !path.starts_with('/') || path.ends_with('/') {
            return Err(Failure::last(format!("`{path}` is not the full path of a file"))
                .with_hint("write for example `write file \"/etc/app.conf\"`")
                .for_certain());
        }
        Ok(File { host: Host::of(cx)?, path })
    }

    fn reading<const N: usize>(&self, argv: [&str; N]) -> Command {
        Command { root: !self.host.is_local(), ..Command::read(argv) }
    }

    async fn change<const N: usize>(&self, argv: [&str; N]) -> Result<()> {
        let command = Command { root: !self.host.is_local(), ..Command::change(argv) };
        self.host.ask(command).await.map(drop)
    }

    /// Returns the attributes of the file, or `None` if it does not exist.
    async fn attributes(&self) -> Result<Option<Attributes>> {
        let output = self.host.run(self.reading(["stat", "-c", FORMAT, self.path])).await?;
        if !output.ok() && output.stderr.contains("No such file or directory") {
            return Ok(None);
        }
        let line = failure::expect("stat", output)?.stdout;
        let unreadable = || Failure::last(format!("`stat` printed `{}`", failure::tail(&line)));
        let fields: Vec<&str> = line.trim_end().split('|').collect();
        let [mode, uid, gid, user, group, kind] = fields[..] else { return Err(unreadable()) };
        let mode = u32::from_str_radix(mode, 8).map_err(|_| unreadable())?;
        if !kind.starts_with("regular") {
            let text = format!("{} on {} is a {kind}", self.path, self.host.name);
            return Err(Failure::last(text).with_hint("write the path of the file itself").for_certain());
        }
        let user = [uid, user].map(str::to_string);
        let group = [gid, group].map(str::to_string);
        Ok(Some(Attributes { mode, user, group }))
    }

    async fn hash(&self) -> Result<String> {
        let output = self.host.ask(self.reading(["sha256sum", self.path])).await?;
        Ok(hash::in_line(&output).to_string())
    }

    fn folder(&self) -> &str {
        match self.path.rsplit_once('/') {
            Some(("", _)) | None => "/",
            Some((folder, _)) => folder,
        }
    }

    async fn expect_folder(&self) -> Result<()> {
        let folder = self.folder();
        if self.is("-d", folder).await? {
            return Ok(());
        }
        let hint = format!("create it in an earlier step: `run command \"mkdir -p {folder}\"`");
        Err(Failure::last(format!("{} has no folder {folder}", self.host.name)).with_hint(hint))
    }

    /// Returns what `test` says about a path.
    async fn is(&self, flag: &str, path: &str) -> Result<bool> {
        Ok(self.host.run(self.reading(["test", flag, path])).await?.ok())
    }

    /// Returns the path of another version of the file, in the same folder. Programs that read all files of a folder, such
    /// as the kubelet and cron, ignore names with a dot at the beginning.
    fn part(&self, version: &str) -> String {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        format!("{}/.{name}.kup-{version}", self.folder().trim_end_matches('/'))
    }

    /// Returns the path at which this step keeps the old file.
    fn kept(&self, cx: &Context) -> String {
        self.part(&format!("{}-{}", cx.run_id, background::step_hash(cx)))
    }

    /// Keeps a copy of the old file. It gets its name at the end, so no copy with this name is incomplete.
    async fn keep(&self, cx: &Context) -> Result<()> {
        let kept = self.kept(cx);
        let part = self.part("new");
        if self.is("-e", &kept).await? {
            // An earlier attempt may have replaced the file.
            return Ok(());
        }
        self.change(["cp", "-a", self.path, &part]).await?;
        self.change(["mv", "-f", "-T", &part, &kept]).await
    }

    /// Replaces the file by another one in the same folder.
    async fn put(&self, part: &str) -> Result<()> {
        self.change(["mv", "-f", "-T", part, self.path]).await?;
        self.host.relabel(&[self.path]).await
    }
}

/// The attributes of a file. The user and the group have a number and a name.
struct Attributes {
    mode: u32,
    user: [String; 2],
    group: [String; 2],
}

impl Attributes {
    fn owner(&self) -> String {
        format!("{}:{}", self.user[1], self.group[1])
    }

    fn belongs_to(&self, user: &str, group: &str) -> bool {
        self.user.iter().any(|known| known == user) && self.group.iter().any(|known| known == group)
    }
}

fn is_secret(cx: &Context) -> bool {
    matches!(cx.args.get("secret"), Some(Value::Secret(_)))
}

/// Returns the content that the file should have.
async fn content(cx: &Context) -> Result<Vec<u8>> {
    let from = args::optional_text(cx, "from");
    let text = args::optional_text(cx, "text");
    let values = args::words(cx, "values")?;
    match (from, text, is_secret(cx)) {
        (Some(_), None, false) => {}
        (None, Some(text), false) => return fill("`text`", text, &values),
        (None, None, true) if values.is_empty() => {
            return Ok(args::secret(cx, "secret").await?.unwrap_or_default().into_bytes());
        }
        _ => {
            return Err(Failure::last("the content must come from one place")
                .with_hint("use either `from`, `text` or `secret`; `values` are not for a secret")
                .for_certain());
        }
    }
    let path = args::path(cx, "from")?.display().to_string();
    let missing = || document::missing(&path, "a path is relative to the playbook's folder");
    if values.is_empty() {
        let bytes = Host::here(cx).shell.read(&path).await.map_err(|error| failure::shell(&error))?;
        return bytes.ok_or_else(missing);
    }
    fill(&path, &document::read(cx, &path).await?.ok_or_else(missing)?, &values)
}

/// Replaces the names in a text by their values.
fn fill(place: &str, text: &str, values: &[String]) -> Result<Vec<u8>> {
    template::fill(text, values).map(String::into_bytes).map_err(|why| {
        Failure::last(format!("{place}: {why}"))
            .with_hint("`values=\"PORT=80\"` replaces `${PORT}`; to write `${PORT}` itself, use `$${PORT}`")
            .for_certain()
    })
}

/// Returns the mode that the file should have. Without the argument `mode`, a file keeps its mode, but a secret is never
/// readable for everyone.
fn mode(cx: &Context, old: Option<&Attributes>) -> Result<u32> {
    let Some(text) = args::optional_text(cx, "mode") else {
        return Ok(match (old, is_secret(cx)) {
            (Some(old), false) => old.mode,
            (Some(old), true) => old.mode & !0o007,
            (None, false) => 0o644,
            (None, true) => 0o600,
        });
    };
    match u32::from_str_radix(text, 8) {
        Ok(mode @ ..=0o7777) => Ok(mode),
        Ok(_) | Err(_) => Err(Failure::last(format!("`{text}` is not the mode of a file"))
            .with_hint("write it as for `chmod`, for example `mode=\"640\"`")
            .for_certain()),
    }
}

/// Returns the user and the group in the argument `owner`.
fn owner(cx: &Context) -> Result<Option<(&str, &str)>> {
    let Some(text) = args::optional_text(cx, "owner") else { return Ok(None) };
    match text.split_once(':') {
        Some((user, group)) if !user.is_empty() && !group.is_empty() && !user.starts_with('-') => {
            Ok(Some((user, group)))
        }
        Some(_) | None => Err(Failure::last(format!("`{text}` is not a user with a group"))
            .with_hint("write for example `owner=\"root:root\"`")
            .for_certain()),
    }
}

#[cfg(test)]
mod tests {
    use runtime::port::Shell;
    use sim::{Cluster, Shape};

    use super::*;
    use crate::testing::fixture::Fixture;

    const PATH: &str = "/etc/app.conf";

    /// Runs a test on a simulated host.
    fn on_host<F: Future<Output = ()>>(test: impl FnOnce(Cluster) -> F) {
        sim::runtime().block_on(async {
            test(Cluster::start(Shape::parse("hosts:n1").unwrap(), 7, Vec::new())).await;
        });
    }

    fn text(text: &str) -> Value {
        Value::Text(text.into())
    }

    /// Returns a step on the host.
    fn step(cluster: &Cluster, args: &[(&str, Value)]) -> Context {
        let given = [("path", text(PATH)), ("values", Value::List(Vec::new()))];
        let args: Vec<(&str, Value)> = given.into_iter().chain(args.iter().cloned()).collect();
        let mut cx = Fixture::default().step(&args);
        cx.ports = cluster.ports();
        cx
    }

    /// Returns the content of the file, its mode and its owner.
    async fn state(shell: &dyn Shell) -> Option<(Vec<u8>, String)> {
        let stat = Command::read(["stat", "-c", "%a %U:%G", PATH]);
        Some((shell.read(PATH).await.unwrap()?, shell.run(&stat).await.unwrap().stdout))
    }

    async fn undo_state(cx: &Context, wanted: (&str, &str)) -> Value {
        match WriteFile.check(cx).await.unwrap() {
            Check::Needs { current, desired, undo_state } => {
                assert_eq!((current.as_str(), desired.as_str()), wanted);
                undo_state
            }
            Check::Done(why) => panic!("{why}"),
        }
    }

    #[test]
    fn replaces_a_file_once_and_restores_it_exactly() {
        on_host(|cluster| async move {
            let shell = cluster.ports().shells.on("n1");
            let old = vec![0xff, 0, b'\n'];
            shell.write(PATH, &old, 0o640).await.unwrap();
            shell.run(&Command::change(["chown", "app:adm", PATH])).await.unwrap();
            let was = state(&*shell).await;
            assert_eq!(was, Some((old, "640 app:adm\n".into())));

            let cx = step(&cluster, &[("text", text("port = 80\n"))]);
            let before = undo_state(&cx, ("other content", "")).await;
            // A repeated attempt must not keep the new file instead of the old one.
            for _ in 0..2 {
                WriteFile.start(&cx, &before).await.unwrap();
                assert_eq!(state(&*shell).await, Some((b"port = 80\n".to_vec(), "640 app:adm\n".into())));
            }
            assert!(matches!(WriteFile.check(&cx).await, Ok(Check::Done(_))));

            // The answer to the first undo may be lost.
            for _ in 0..2 {
                WriteFile.undo(&cx, &before).await.unwrap();
                assert_eq!(state(&*shell).await, was);
            }
        });
    }

    #[test]
    fn creates_a_file_with_its_mode_and_owner_and_removes_it() {
        on_host(|cluster| async move {
            let shell = cluster.ports().shells.on("n1");
            let mut args = vec![("text", text("a")), ("mode", text("0750")), ("owner", text("app:1000"))];
            let cx = step(&cluster, &args);
            let before = undo_state(&cx, ("no file", "")).await;
            WriteFile.start(&cx, &before).await.unwrap();
            assert_eq!(state(&*shell).await, Some((b"a".to_vec(), "750 app:1000\n".into())));
            assert!(matches!(WriteFile.check(&cx).await, Ok(Check::Done(_))));

            args[1].1 = text("600");
            undo_state(&step(&cluster, &args), ("750 app:1000", "600 app:1000")).await;
            WriteFile.undo(&cx, &before).await.unwrap();
            assert_eq!(state(&*shell).await, None);
        });
    }

    #[test]
    fn the_result_is_the_same_as_after_a_lost_answer() {
        on_host(|cluster| async move {
            let cx = Context { gives: true, ..step(&cluster, &[("text", text("a"))]) };
            let gives = dsl::value::Type::Record(vec![("changed".into(), dsl::value::Type::Bool)]);
            assert_eq!(
                WriteFile.start(&cx, &Value::None).await,
                Ok(Progress::Done(gives.implied_result(true).unwrap()))
            );
            assert_eq!(gives.implied_result(false).unwrap().get("changed"), Some(&Value::Bool(false)));
        });
    }

    #[test]
    fn a_secret_is_only_in_the_file() {
        on_host(|cluster| async move {
            let secret = Value::Secret(dsl::value::Secret::Env("TOKEN".into()));
            let mut cx = step(&cluster, &[("secret", secret)]);
            let before = undo_state(&cx, ("no file", "")).await;
            let done = WriteFile.start(&cx, &before).await;
            assert_eq!(done, Ok(Progress::Done(Value::Text(String::new()))));
            let shell = cluster.ports().shells.on("n1");
            assert_eq!(state(&*shell).await, Some((b"hunter2".to_vec(), "600 root:root\n".into())));
            assert!(matches!(WriteFile.check(&cx).await, Ok(Check::Done(_))));
            // A service may read it as a member of its group.
            shell.run(&Command::change(["chmod", "640", PATH])).await.unwrap();
            assert!(matches!(WriteFile.check(&cx).await, Ok(Check::Done(_))));
            shell.run(&Command::change(["chmod", "644", PATH])).await.unwrap();
            undo_state(&cx, ("644 root:root", "640 root:root")).await;
            // A plan cannot read secrets, so it cannot compare the content.
            cx.secrets = std::sync::Arc::new(runtime::secret::Secrets::closed());
            undo_state(&cx, ("", "")).await;
        });
    }

    #[test]
    fn a_template_gets_its_values() {
        on_host(|cluster| async move {
            let files = cluster.ports().shells.here();
            files.write("/playbooks/app.conf", b"port = ${PORT}\n", 0o600).await.unwrap();
            let values = |values: &[&str]| Value::List(values.iter().map(|value| text(value)).collect());
            let from = ("from", Value::Path("./app.conf".into()));
            let cx = step(&cluster, &[from.clone(), ("values", values(&["PORT=80"]))]);
            WriteFile.start(&cx, &Value::None).await.unwrap();
            let shell = cluster.ports().shells.on("n1");
            assert_eq!(shell.read(PATH).await.unwrap().as_deref(), Some(&b"port = 80\n"[..]));
            let failure = WriteFile.check(&step(&cluster, &[from, ("values", values(&["P=80"]))])).await;
            assert_eq!(
                failure.unwrap_err().message,
                "/playbooks/app.conf: line 1 has `${PORT}`, and `values` has no `PORT`"
            );
        });
    }

    #[test]
    fn wrong_arguments_are_reported_before_the_run() {
        on_host(|cluster| async move {
            let content = ("text", text("a"));
            let secret = ("secret", Value::Secret(dsl::value::Secret::Env("TOKEN".into())));
            for (args, wrong) in [
                (vec![], "the content must come from one place"),
                (vec![content.clone(), secret], "the content must come from one place"),
                (
                    vec![content.clone(), ("from", Value::Path("x".into()))],
                    "the content must come from one place",
                ),
                (vec![("from", Value::Path("x".into()))], "there is no file /playbooks/x"),
                (vec![("text", text("${A}"))], "`text`: line 1 has `${A}`, and `values` has no `A`"),
                (vec![content.clone(), ("mode", text("rw"))], "`rw` is not the mode of a file"),
                (vec![content.clone(), ("owner", text("app"))], "`app` is not a user with a group"),
                (
                    vec![content.clone(), ("path", text("app.conf"))],
                    "`app.conf` is not the full path of a file",
                ),
                (vec![content.clone(), ("path", text("/etc"))], "/etc on n1 is a directory"),
            ] {
                let failure = WriteFile.check(&step(&cluster, &args)).await.unwrap_err();
                assert_eq!((failure.message.as_str(), failure.certain), (wrong, true));
            }
            let cx = step(&cluster, &[content, ("path", text("/etc/none/app.conf"))]);
            let failure = WriteFile.start(&cx, &Value::None).await.unwrap_err();
            assert_eq!(failure.message, "n1 has no folder /etc/none");
        });
    }
}
