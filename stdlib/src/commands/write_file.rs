//! `write file`: writes a file on a host.

use std::path::PathBuf;

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::local_files::{self, MAX_COPY, MAX_IN_MEMORY};
use runtime::preview::Preview;
use runtime::secret::MASK;

use crate::commands::file::{self, FileAttributes, HostFile};
use crate::commands::replace_file::{self, FileContent};
use crate::commands::{read_secret, template};
use crate::host::{Host, failure};
use crate::verb::{Result, done, needs_with, read_text};
use crate::{args, document};

pub(crate) struct WriteFile;

#[async_trait]
impl Action for WriteFile {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let file = HostFile::at(cx, args::text(cx, "path")?)?;
        let content = match content(cx, SecretEmbedding::Revealed).await {
            // A plan cannot read every secret. Only the run then finds out whether the file already has this content.
            Err(failure) if is_secret(cx) && cx.is_plan() && !failure.certain => {
                content(cx, SecretEmbedding::Masked).await?;
                None
            }
            content => Some(content?),
        };
        let old = file.attributes().await?;
        let owner = owner(cx)?;
        let mode = mode(cx, old.as_ref())?;
        let before = replace_file::undo_state(&file, old.is_some()).await?;
        let Some(old) = old else { return Ok(needs_with("no file", "", before)) };
        let Some(content) = content else { return Ok(needs_with("", "", before)) };
        if file.hash().await? != content.checksum() {
            return Ok(needs_with("different content", "", before));
        }
        let has_owner = owner.is_none_or(|(user, group)| old.belongs_to(user, group));
        if old.mode == mode && has_owner {
            return Ok(done(format!("{} is up to date", file.path)));
        }
        let wanted = args::optional_text(cx, "owner").map_or_else(|| old.owner(), str::to_string);
        Ok(needs_with(format!("{:o} {}", old.mode, old.owner()), format!("{mode:o} {wanted}"), before))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let file = HostFile::at(cx, args::text(cx, "path")?)?;
        let content = content(cx, SecretEmbedding::Revealed).await?;
        let old = file.attributes().await?;
        replace_file::replace(cx, &file, old.is_some(), &content, mode(cx, old.as_ref())?).await?;
        Ok(Progress::Done(Value::Text(String::new())))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        replace_file::undo(self, cx, before).await
    }

    async fn preview(&self, cx: &Context) -> Result<Vec<Preview>> {
        let Check::Needs { desired, .. } = self.check(cx).await? else { return Ok(Vec::new()) };
        let file = HostFile::at(cx, args::text(cx, "path")?)?;
        let old = file.attributes().await?;

        // `check` describes the desired state only if the content stays the same.
        let mut preview = Preview { subject: file.path.to_string(), ..Preview::default() };
        if desired.is_empty() {
            preview = replace_file::preview(&file, old.as_ref(), content(cx, SecretEmbedding::Masked).await?)
                .await?;
        }

        let mut notes = Vec::from_iter(preview.note.take());
        if let Some(old) = &old {
            let mode = mode(cx, Some(old))?;
            if mode != old.mode {
                notes.push(format!("mode {:o} -> {mode:o}", old.mode));
            }
            if let Some((user, group)) = owner(cx)?
                && !old.belongs_to(user, group)
            {
                notes.push(format!("owner {} -> {user}:{group}", old.owner()));
            }
        }
        let note = if notes.is_empty() { None } else { Some(notes.join(", ")) };
        Ok(vec![Preview { note, has_secret: is_secret(cx), ..preview }])
    }
}

/// How a content contains its secrets.
#[derive(Clone, Copy, PartialEq)]
enum SecretEmbedding {
    Revealed,
    Masked,
}

/// Returns whether the file is a secret, or contains one.
fn is_secret(cx: &Context) -> bool {
    matches!(cx.args.get("secret"), Some(Value::Secret(_))) || !named_secrets(cx).is_empty()
}

fn named_secrets(cx: &Context) -> &[Value] {
    cx.args.get("secrets").map(local_files::items).unwrap_or_default()
}

/// Returns the content that the file should have.
async fn content(cx: &Context, secrets: SecretEmbedding) -> Result<FileContent> {
    let from = args::optional_text(cx, "from");
    let text = args::optional_text(cx, "text");
    let secret = cx.args.get("secret");
    let values = values(cx, secrets).await?;
    match (from, text, matches!(secret, Some(Value::Secret(_)))) {
        (Some(_), None, false) => {}
        // The plan has rendered the template into `text`.
        (None, Some(text), false) if let Some(template) = args::optional_text(cx, "template") => {
            return if values.is_empty() {
                Ok(FileContent::Bytes(text.into()))
            } else {
                fill(template, text, &values, "$")
            };
        }
        // Without values, `${NAME}` is meant for the program that reads the file.
        (None, Some(text), false) if values.is_empty() => {
            return Ok(FileContent::Bytes(text.replace("$${", "${").into_bytes()));
        }
        (None, Some(text), false) => return fill("`text`", text, &values, "\\$"),
        (None, None, true) if values.is_empty() && secrets == SecretEmbedding::Masked => {
            return Ok(FileContent::Bytes(MASK.into()));
        }
        (None, None, true) if values.is_empty() => {
            return Ok(FileContent::Bytes(
                read_secret::reveal(cx, secret).await?.unwrap_or_default().into_bytes(),
            ));
        }
        _ => {
            let hint = "use one of `from`, `template`, `text` and `secret`; for secrets inside a file, use `secrets={ name: \"TOKEN\", value: token }`";
            return Err(Failure::last("the content needs exactly one source").with_hint(hint).for_certain());
        }
    }

    let path = args::path(cx, "from")?.display().to_string();
    let missing = || document::missing(&path, "paths are relative to the playbook's directory");
    let size = std::fs::metadata(&path).map_or(0, |about| about.len());
    if values.is_empty() && size > MAX_IN_MEMORY {
        return large_content(&path, size).await;
    }
    file::expect_size(&path, size as usize)?;
    if values.is_empty() {
        let bytes = Host::here(cx).shell.read(&path).await.map_err(|error| failure::shell(&error))?;
        return bytes.map(FileContent::Bytes).ok_or_else(missing);
    }
    fill(&path, &document::read(cx, &path).await?.ok_or_else(missing)?, &values, "$")
}

async fn large_content(path: &str, size: u64) -> Result<FileContent> {
    if size > MAX_COPY {
        let text = format!("{path} exceeds the {} GiB limit for copied files", MAX_COPY >> 30);
        return Err(Failure::last(text)
            .with_hint("copy it with rsync, in a `run command` with `on=local`")
            .for_certain());
    }

    let source = PathBuf::from(path);
    let read = move || local_files::checksum(&source).map(|checksum| FileContent::Large { source, checksum });
    let content = tokio::task::spawn_blocking(read).await.map_err(std::io::Error::other).flatten();
    content.map_err(|error| Failure::last(format!("cannot read `{path}`: {error}")))
}

/// Returns the values and the secrets of a template, each as `NAME=value`.
async fn values(cx: &Context, secrets: SecretEmbedding) -> Result<Vec<String>> {
    let mut values = args::words(cx, "values")?;
    for named in named_secrets(cx) {
        let name = read_text(named.get("name"));
        if name.is_empty() || name.contains('=') {
            let text = format!("`{name}` is not a valid secret name");
            return Err(Failure::last(text).with_hint("for example, use `name: \"TOKEN\"`").for_certain());
        }

        let content = match named.get("value") {
            _ if secrets == SecretEmbedding::Masked => Some(MASK.to_string()),
            Some(Value::Secret(secret)) if cx.is_plan() => cx.secrets.remembered(secret),
            value => read_secret::reveal(cx, value).await?,
        };
        let content = content.ok_or_else(|| Failure::last(format!("cannot read the secret `{name}`")))?;
        values.push(format!("{name}={content}"));
    }
    Ok(values)
}

/// Replaces the names in a text by their values. `dollar` is how the user writes a `$` before a `{` in this place.
fn fill(place: &str, text: &str, values: &[String], dollar: &str) -> Result<FileContent> {
    template::fill(text, values).map(|text| FileContent::Bytes(text.into_bytes())).map_err(|why| {
        let hint = format!("`values=\"PORT=80\"` replaces `{dollar}{{PORT}}`; to keep it in the file, write `${dollar}{{PORT}}`");
        Failure::last(format!("{place}: {why}")).with_hint(hint).for_certain()
    })
}

/// Returns the mode that the file should have. Without the argument `mode`, a file keeps its mode, but a secret is never
/// readable for everyone.
fn mode(cx: &Context, old: Option<&FileAttributes>) -> Result<u32> {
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
        Ok(_) | Err(_) => Err(Failure::last(format!("`{text}` is not a valid file mode"))
            .with_hint("use an octal mode, such as `mode=\"640\"`")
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
        Some(_) | None => Err(Failure::last(format!("`{text}` is not in the form USER:GROUP"))
            .with_hint("for example, use `owner=\"root:root\"`")
            .for_certain()),
    }
}

#[cfg(test)]
mod tests {
    use runtime::port::{Command, Shell};
    use sim::{Cluster, Shape};

    use super::*;
    use crate::testing::fixture::Fixture;
    use crate::verb::{record, texts};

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
            let before = undo_state(&cx, ("different content", "")).await;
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
    fn only_old_originals_that_no_run_needs_expire() {
        on_host(|cluster| async move {
            let mut cx = step(&cluster, &[("text", text("a"))]);
            cx.run_id = "20990101-000000-0000".to_string();
            let host = Host::of(&cx).unwrap();
            let path =
                |day: u32, part: &str| format!("/var/lib/kup/backups/200001{day:02}-000000-0000/{part}");
            for day in 1..=13 {
                host.make_folder(&path(day, "original")).await.unwrap();
            }
            host.make_folder(&path(3, "undone")).await.unwrap();
            host.write_private("/var/lib/kup/pending-0", "20000102-000000-0000").await.unwrap();
            host.write(PATH, "old", 0o644).await.unwrap();

            WriteFile.start(&cx, &Value::None).await.unwrap();

            for day in 1..=13 {
                assert_eq!(host.exists(&path(day, "original")).await.unwrap(), day != 1 && day != 3, "{day}");
            }
            assert!(host.exists(&path(3, "undone")).await.unwrap());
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
            cx.session = std::sync::Arc::new(cx.for_probes());
            undo_state(&cx, ("", "")).await;
        });
    }

    #[test]
    fn a_template_with_a_secret_has_no_work_in_the_next_plan() {
        on_host(|cluster| async move {
            let token = Value::Secret(dsl::value::Secret::Env("TOKEN".into()));
            let secrets = Value::List(vec![record([("name", text("PW")), ("value", token)])]);
            let mut cx = step(&cluster, &[("text", text("pw=${PW}")), ("secrets", secrets)]);
            let preview = WriteFile.preview(&cx).await.unwrap().remove(0);
            assert_eq!((preview.new.as_deref(), preview.has_secret), (Some("pw=***"), true));

            WriteFile.start(&cx, &Value::None).await.unwrap();
            let shell = cluster.ports().shells.on("n1");
            assert_eq!(state(&*shell).await, Some((b"pw=hunter2".to_vec(), "600 root:root\n".into())));
            cx.session = std::sync::Arc::new(cx.for_probes());
            assert!(matches!(WriteFile.check(&cx).await, Ok(Check::Done(_))));
        });
    }

    #[test]
    fn a_text_without_values_keeps_its_variables() {
        on_host(|cluster| async move {
            let cx = step(&cluster, &[("text", text("${ARGS} $${MORE}"))]);
            assert_eq!(
                content(&cx, SecretEmbedding::Revealed).await.unwrap(),
                FileContent::Bytes(b"${ARGS} ${MORE}".into())
            );
        });
    }

    #[test]
    fn a_huge_template_is_refused() {
        on_host(|cluster| async move {
            let huge = tempfile::NamedTempFile::new().unwrap();
            huge.as_file().set_len(200 << 20).unwrap();
            let cx = step(
                &cluster,
                &[
                    ("from", Value::Path(huge.path().display().to_string())),
                    ("values", Value::List(vec![text("A=1")])),
                ],
            );
            let failure = WriteFile.check(&cx).await.unwrap_err();
            assert!(failure.certain && failure.message.contains("exceeds the 64 MiB limit"), "{failure:?}");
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
                "/playbooks/app.conf: line 1 uses `${PORT}`, but `values` does not set `PORT`"
            );
        });
    }

    #[test]
    fn wrong_arguments_are_reported_before_the_run() {
        on_host(|cluster| async move {
            let content = ("text", text("a"));
            let secret = ("secret", Value::Secret(dsl::value::Secret::Env("TOKEN".into())));
            for (args, wrong) in [
                (vec![], "the content needs exactly one source"),
                (vec![content.clone(), secret], "the content needs exactly one source"),
                (
                    vec![content.clone(), ("from", Value::Path("x".into()))],
                    "the content needs exactly one source",
                ),
                (vec![("from", Value::Path("x".into()))], "/playbooks/x does not exist"),
                (
                    vec![("text", text("${A}")), ("values", texts(&["B=1".into()]))],
                    "`text`: line 1 uses `${A}`, but `values` does not set `A`",
                ),
                (vec![content.clone(), ("mode", text("rw"))], "`rw` is not a valid file mode"),
                (vec![content.clone(), ("owner", text("app"))], "`app` is not in the form USER:GROUP"),
                (
                    vec![content.clone(), ("path", text("app.conf"))],
                    "`app.conf` is not an absolute file path",
                ),
                (vec![content.clone(), ("path", text("/etc"))], "/etc on n1 is a directory"),
            ] {
                let failure = WriteFile.check(&step(&cluster, &args)).await.unwrap_err();
                assert_eq!((failure.message.as_str(), failure.certain), (wrong, true));
            }
        });
    }

    #[test]
    fn creates_the_missing_folders_and_removes_them() {
        on_host(|cluster| async move {
            let shell = cluster.ports().shells.on("n1");
            let has = async |folder| shell.run(&Command::read(["test", "-d", folder])).await.unwrap().ok();
            let cx = step(&cluster, &[("text", text("a")), ("path", text("/etc/app/app.d/a.conf"))]);
            let before = undo_state(&cx, ("no file", "")).await;
            WriteFile.start(&cx, &before).await.unwrap();
            assert!(matches!(WriteFile.check(&cx).await, Ok(Check::Done(_))));

            WriteFile.undo(&cx, &before).await.unwrap();
            assert_eq!((has("/etc").await, has("/etc/app").await), (true, false));
        });
    }
}
