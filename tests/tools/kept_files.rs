//! Backs up and restores real files with the local shell.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};

use dsl::value::Value;
use engine::hash::Sha256;
use engine::problem::{Failure, Remedy};
use runtime::action::{Context, Progress};
use runtime::real::SshOptions;

use super::{begin, context};
use crate::support::tool;

/// A run in a temporary directory, whose name is also its ID.
struct Run(tempfile::TempDir);

impl Run {
    fn with(files: &[&str]) -> Option<Run> {
        if !tool::has(&["sha256sum", "timeout"]) {
            return None;
        }
        let run = Run(tempfile::Builder::new().prefix("files").tempdir().unwrap());
        for file in files {
            run.put(file, "old\n");
        }
        Some(run)
    }

    fn id(&self) -> &str {
        self.0.path().file_name().unwrap().to_str().unwrap()
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn put(&self, name: &str, text: &str) {
        fs::create_dir_all(self.0.path().join(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or("missing".to_string())
    }

    fn backups(&self) -> String {
        format!("/var/tmp/kup-{}.backups", self.id())
    }

    /// Returns where an undo of the step `edit` has saved a file.
    fn undone(&self, number: u32, name: &str) -> String {
        format!("{}/undone/{}-{number}{}", self.backups(), step_hash(), self.path(name))
    }

    fn step(&self, key: &str, keeps: &[&str], texts: &[(&str, &str)]) -> Context {
        let paths = Value::List(keeps.iter().map(|name| Value::Text(self.path(name))).collect());
        let mut args = vec![("on", Value::Node("local".into())), ("keeps", paths.clone()), ("paths", paths)];
        args.extend(texts.iter().map(|(name, text)| (*name, Value::Text(text.to_string()))));
        let mut cx = context(runtime::real::ports(None, SshOptions::default()), self.0.path(), key, &args);
        cx.run_id = self.id().to_string();
        cx
    }

    async fn command(&self, key: &str, line: &str, keeps: &[&str]) -> Result<Progress, Failure> {
        let line = format!("cd '{}' && {line}", self.path(""));
        begin(&self.step(key, keeps, &[("line", &line)]), "run command").await
    }

    async fn undo(&self, keeps: &[&str], again: bool) -> Result<Progress, Failure> {
        begin(&Context { again, ..self.step("edit/undo/1", keeps, &[]) }, "restore kept files").await
    }
}

fn step_hash() -> String {
    let mut hash = Sha256::default();
    hash.update("edit");
    hash.hex()[..10].to_string()
}

impl Drop for Run {
    fn drop(&mut self) {
        for note in fs::read_dir("/var/tmp").unwrap().flatten() {
            if note.file_name().to_string_lossy().starts_with(&format!("kup-{}", self.id())) {
                fs::remove_file(note.path()).or_else(|_| fs::remove_dir_all(note.path())).unwrap();
            }
        }
    }
}

#[tokio::test]
async fn a_later_edit_stops_the_undo_and_a_retry_saves_it() {
    let Some(run) = Run::with(&["a", "b"]) else { return };
    let keeps = ["a", "b"];
    run.command("edit", "echo new | tee a b", &keeps).await.unwrap();
    run.put("b", "later\n");

    let conflict = run.undo(&keeps, false).await.unwrap_err();
    assert_eq!(conflict.hint.remedies(), [Remedy::SKIP, Remedy::RETRY]);
    assert_eq!(keeps.map(|name| run.text(name)), ["new\n", "later\n"]);

    run.undo(&keeps, true).await.unwrap();
    assert_eq!(
        ["a", "b", run.undone(1, "b").as_str()].map(|name| run.text(name)),
        ["old\n", "old\n", "later\n"]
    );
}

#[tokio::test]
async fn an_edit_by_the_same_run_is_no_conflict_and_hides_none() {
    for has_foreign_edit in [false, true] {
        let Some(run) = Run::with(&["a"]) else { return };
        run.command("edit", "echo new > a", &["a"]).await.unwrap();
        if has_foreign_edit {
            run.put("a", "later\n");
        }
        run.command("more", "echo more >> a", &[]).await.unwrap();
        assert_eq!(run.undo(&["a"], false).await.is_err(), has_foreign_edit);
    }
}

#[tokio::test]
async fn patterns_and_directories_get_back_only_what_the_step_changed() {
    let Some(run) = Run::with(&["a b.list", "c.list", "pki/etcd/.key", "pki/ca"]) else { return };
    symlink("ca", run.path("pki/link")).unwrap();
    fs::set_permissions(run.path("pki/etcd"), fs::Permissions::from_mode(0o710)).unwrap();
    let keeps = ["*.list", "pki/", "pki/ca", "new"];
    let line = "rm -r pki/etcd pki/link && mkdir -p new/x && echo new | tee 'a b.list' d.list pki/ca new/x/y";
    run.command("edit", line, &keeps).await.unwrap();
    run.put("c.list", "later\n");
    run.put("pki/other", "later\n");

    run.undo(&keeps, false).await.unwrap();
    assert_eq!(["a b.list", "pki/etcd/.key", "pki/link"].map(|name| run.text(name)), ["old\n"; 3]);
    assert_eq!(["c.list", "pki/other"].map(|name| run.text(name)), ["later\n"; 2]);
    assert_eq!(fs::metadata(run.path("pki/etcd")).unwrap().permissions().mode() & 0o777, 0o710);
    assert_eq!(fs::read_dir(run.0.path()).unwrap().count(), 3);
}

#[tokio::test]
async fn a_retry_starts_from_the_original_although_unless_succeeds() {
    let Some(run) = Run::with(&["a"]) else { return };
    let line = format!("echo new >> '{}'; false", run.path("a"));
    let unless = format!("grep -q new '{}'", run.path("a"));
    let args = [("line", line.as_str()), ("unless", unless.as_str())];
    for args in [&args[..1], &args[..1], &args[..]] {
        begin(&run.step("edit", &["a"], args), "run command").await.unwrap_err();
        assert_eq!(run.text("a"), "old\nnew\n");
    }
}

#[tokio::test]
async fn a_resumed_command_that_has_ended_keeps_its_work() {
    let Some(run) = Run::with(&["a"]) else { return };
    for _ in 0..2 {
        run.command("edit", "echo new >> a", &["a"]).await.unwrap();
        assert_eq!(run.text("a"), "old\nnew\n");
    }
}

#[tokio::test]
async fn the_undo_of_a_line_stops_at_a_later_edit() {
    let Some(run) = Run::with(&["a"]) else { return };
    let cx = run.step("line", &[], &[("path", &run.path("a")), ("text", "new")]);
    begin(&cx, "ensure line").await.unwrap();
    let verb = operations::library::actions().get("ensure line").unwrap().clone();

    run.put("a", "old\nnew\nlater\n");
    verb.undo(&cx, &Value::None).await.unwrap_err();
    run.put("a", "old\nnew\n");
    verb.undo(&cx, &Value::None).await.unwrap();
    assert_eq!(run.text("a"), "old\n");
}

#[tokio::test]
async fn parallel_steps_lose_no_line() {
    let Some(run) = Run::with(&["a"]) else { return };
    let [one, mut two] =
        ["1", "2"].map(|text| run.step(text, &[], &[("path", &run.path("a")), ("text", text)]));
    two.session = one.session.clone();
    tokio::try_join!(begin(&one, "ensure line"), begin(&two, "ensure line")).unwrap();
    assert_eq!(run.text("a").lines().count(), 3);
}

#[tokio::test]
async fn files_that_kup_0_6_has_kept_are_restored() {
    let Some(run) = Run::with(&["a", "created", "b.list"]) else { return };
    let id = format!("{}-{}", run.id(), step_hash());
    run.put(&format!(".a.kup-{id}"), "original\n");
    let missing = format!("{}\n{}\n", run.path("created"), run.path("*.list"));
    fs::write(format!("/var/tmp/kup-{id}.kept"), missing).unwrap();

    for _ in 0..2 {
        run.undo(&["a", "created", "*.list"], false).await.unwrap();
        let texts = ["a", run.undone(1, "a").as_str(), "created", "b.list"].map(|name| run.text(name));
        assert_eq!(texts, ["original\n", "old\n", "missing", "old\n"]);
    }
}

#[tokio::test]
async fn an_edit_by_a_command_that_keeps_another_file_is_no_conflict() {
    let Some(run) = Run::with(&["a", "b"]) else { return };
    run.command("edit", "echo new > a", &["a"]).await.unwrap();
    run.command("more", "echo more | tee a b", &["b"]).await.unwrap();
    run.undo(&["a"], false).await.unwrap();
    assert_eq!(run.text("a"), "old\n");
}

#[tokio::test]
async fn an_undo_deletes_nothing_and_no_backup_is_beside_its_file() {
    let Some(run) = Run::with(&["a"]) else { return };
    let mode = |path: String| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    for round in [1, 2] {
        let line = format!("echo {round} | tee a key && chmod 440 key");
        run.command(&format!("edit/again/{round}"), &line, &["a", "key"]).await.unwrap();
        assert_eq!(fs::read_dir(run.0.path()).unwrap().count(), 2);
        run.undo(&["a", "key"], false).await.unwrap();
    }

    assert_eq!(["a", "key"].map(|name| run.text(name)), ["old\n", "missing"]);
    for name in ["a", "key"] {
        assert_eq!([1, 2].map(|round| run.text(&run.undone(round, name))), ["1\n", "2\n"]);
    }
    assert_eq!([run.backups(), run.undone(1, "key")].map(mode), [0o700, 0o440]);
}

#[tokio::test]
async fn a_backup_directory_that_others_can_read_is_refused() {
    let Some(run) = Run::with(&["a"]) else { return };
    fs::create_dir(run.backups()).unwrap();
    fs::set_permissions(run.backups(), fs::Permissions::from_mode(0o755)).unwrap();
    let failure = run.command("edit", "echo new > a", &["a"]).await.unwrap_err();
    assert!(failure.message.contains("other users can access it"), "{failure:?}");
    assert_eq!(run.text("a"), "old\n");
}

#[tokio::test]
async fn files_that_kup_0_7_has_kept_are_restored() {
    let Some(run) = Run::with(&["a"]) else { return };
    run.command("edit", "echo new > a", &["a"]).await.unwrap();
    fs::remove_dir_all(run.backups()).unwrap();
    assert!(run.undo(&["a"], false).await.unwrap_err().message.contains("is missing"));

    let id = format!("{}-{}", run.id(), step_hash());
    let path = format!("/var/tmp/kup-{id}.backup");
    let mut note: serde_json::Value = serde_json::from_str(&run.text(&path)).unwrap();
    note.as_object_mut().unwrap().retain(|field, _| field != "directory" && field != "is_restored");
    fs::write(path, note.to_string()).unwrap();
    run.put(&format!(".a.kup-{id}"), "old\n");

    run.undo(&["a"], false).await.unwrap();
    assert_eq!(run.text("a"), "old\n");
    assert_eq!(fs::read_dir(run.0.path()).unwrap().count(), 1);
}

#[tokio::test]
async fn a_deleted_directory_returns_with_its_attributes() {
    let Some(run) = Run::with(&["d/inner/a"]) else { return };
    // Not every file system has extended attributes, and the same copy preserves the time.
    let modified = || fs::metadata(run.path("d/inner")).unwrap().modified().unwrap();
    let before = modified();

    run.command("edit", "rm -r d", &["d"]).await.unwrap();
    run.undo(&["d"], false).await.unwrap();

    assert_eq!(run.text("d/inner/a"), "old\n");
    assert_eq!(modified(), before);
}
