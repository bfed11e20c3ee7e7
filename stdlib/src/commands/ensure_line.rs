//! `ensure line`: adds, replaces or removes one line in a file.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use regex::bytes::Regex;
use runtime::action::{Action, Check, Context, Progress};
use runtime::preview::Preview;

use crate::args;
use crate::commands::file::{self, FileAttributes, HostFile};
use crate::commands::replace_file::{self, FileContent};
use crate::verb::{Result, done, needs_with};

pub(super) struct EnsureLine;

#[async_trait]
impl Action for EnsureLine {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let file = HostFile::at(cx, args::text(cx, "path")?)?;
        let is_wanted = args::optional_text(cx, "text").is_some();
        let Some((old, _)) = edit(cx, &file).await? else {
            let has = if is_wanted { "this line" } else { "no such line" };
            return Ok(done(format!("{} has {has}", file.path)));
        };

        let current = if old.is_some() { "different content" } else { "no file" };
        Ok(needs_with(current, "", replace_file::undo_state(&file, old.is_some()).await?))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let file = HostFile::at(cx, args::text(cx, "path")?)?;
        let _guard = lock_of(cx, &file).lock_owned().await;
        if let Some((old, content)) = edit(cx, &file).await? {
            let mode = old.as_ref().map_or(0o644, |old| old.mode);
            replace_file::replace(cx, &file, old.is_some(), &FileContent::Bytes(content), mode).await?;
        }
        Ok(Progress::Done(Value::None))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        replace_file::undo(self, cx, before).await
    }

    async fn preview(&self, cx: &Context) -> Result<Vec<Preview>> {
        let file = HostFile::at(cx, args::text(cx, "path")?)?;
        let Some((old, content)) = edit(cx, &file).await? else { return Ok(Vec::new()) };
        Ok(vec![replace_file::preview(&file, old.as_ref(), FileContent::Bytes(content)).await?])
    }
}

type FileLock = tokio::sync::Mutex<()>;

/// Returns the lock of a file. Without it, parallel steps would overwrite each other's lines.
fn lock_of(cx: &Context, file: &HostFile<'_>) -> Arc<FileLock> {
    static LOCKS: Mutex<BTreeMap<String, Weak<FileLock>>> = Mutex::new(BTreeMap::new());

    // Simulations in one process have the same host names, but each has its own clock.
    let key = format!("{:p} {} {}", Arc::as_ptr(&cx.ports.clock).cast::<()>(), file.host.name, file.path);
    let mut locks = LOCKS.lock().unwrap_or_else(PoisonError::into_inner);
    locks.retain(|_, lock| lock.strong_count() > 0);
    let lock = locks.get(&key).and_then(Weak::upgrade).unwrap_or_default();
    locks.insert(key, Arc::downgrade(&lock));
    lock
}

/// Returns the attributes of the file and its new content, or `None` if nothing changes.
async fn edit(cx: &Context, file: &HostFile<'_>) -> Result<Option<(Option<FileAttributes>, Vec<u8>)>> {
    let edit = LineEdit::new(args::optional_text(cx, "text"), args::optional_text(cx, "replaces"))?;
    let edit = edit.anchored(args::optional_text(cx, "after"), args::optional_text(cx, "before"))?;
    let attributes = file.attributes().await?;
    file::expect_size(file.path, attributes.as_ref().map_or(0, |old| old.size))?;

    let old = file.read().await?.unwrap_or_default();
    let new = edit.apply(&old).map_err(|failure| Failure {
        message: format!("cannot place the line in {} on {}: {}", file.path, file.host.name, failure.message),
        ..failure
    })?;
    Ok(if new == old { None } else { Some((attributes, new)) })
}

struct LineEdit<'c> {
    /// `None` removes the matching lines.
    line: Option<&'c str>,
    replaces: Option<Regex>,
    anchor: Option<LineAnchor>,
}

/// The line next to which a new line goes.
struct LineAnchor {
    pattern: Regex,
    is_after: bool,
}

impl LineAnchor {
    fn side(&self) -> &'static str {
        if self.is_after { "after" } else { "before" }
    }
}

impl<'c> LineEdit<'c> {
    fn new(line: Option<&'c str>, replaces: Option<&str>) -> Result<LineEdit<'c>> {
        if line.is_some_and(|line| line.contains(['\n', '\r'])) {
            return Err(wrong("the line contains a line break", "use one step per line, or `write file`"));
        }
        if line == Some("") || (line.is_none() && replaces.is_none()) {
            return Err(wrong("the line is empty", "to remove lines, use `none replaces=\"^REGEX\"`"));
        }
        let replaces = replaces.map(|pattern| compile("replaces", pattern)).transpose()?;
        Ok(LineEdit { line, replaces, anchor: None })
    }

    fn anchored(self, after: Option<&str>, before: Option<&str>) -> Result<LineEdit<'c>> {
        let (name, pattern) = match (after, before) {
            (None, None) => return Ok(self),
            (Some(_), Some(_)) => {
                return Err(wrong("both `after` and `before` are set", "remove one of them"));
            }
            (Some(pattern), None) => ("after", pattern),
            (None, Some(pattern)) => ("before", pattern),
        };
        if self.line.is_none() {
            return Err(wrong(
                &format!("`{name}` needs a line to insert"),
                "to remove lines, use only `replaces`",
            ));
        }
        Ok(LineEdit {
            anchor: Some(LineAnchor { pattern: compile(name, pattern)?, is_after: after.is_some() }),
            ..self
        })
    }

    /// The wanted line matches too. Otherwise each run could replace one more line.
    fn matches(&self, line: &[u8]) -> bool {
        let line = without_ending(line);
        self.line.is_some_and(|wanted| wanted.as_bytes() == line)
            || self.replaces.as_ref().is_some_and(|regex| regex.is_match(line))
    }

    fn apply(&self, content: &[u8]) -> Result<Vec<u8>> {
        let mut lines: Vec<&[u8]> = content.split_inclusive(|byte| *byte == b'\n').collect();
        let Some(wanted) = self.line.map(str::as_bytes) else {
            lines.retain(|line| !self.matches(line));
            return Ok(lines.concat());
        };

        let found: Vec<usize> = (0..lines.len()).filter(|at| self.matches(lines[*at])).collect();
        let position = match &self.anchor {
            Some(anchor) => position_at(anchor, &lines, found, wanted)?,
            None => found.last().map_or(LinePosition::Insert(lines.len()), |at| LinePosition::Replace(*at)),
        };

        let (LinePosition::Replace(at) | LinePosition::Insert(at)) = position;
        let (head, tail) = content.split_at(lines[..at].iter().map(|line| line.len()).sum());
        if let LinePosition::Replace(_) = position {
            return Ok([head, wanted, &tail[without_ending(lines[at]).len()..]].concat());
        }
        let last = lines.iter().rfind(|line| line.ends_with(b"\n"));
        let ending = if last.is_some_and(|line| line.ends_with(b"\r\n")) { "\r\n" } else { "\n" };
        let gap = if head.is_empty() || head.ends_with(b"\n") { "" } else { ending };
        Ok([head, gap.as_bytes(), wanted, ending.as_bytes(), tail].concat())
    }
}

/// The index that the wanted line gets.
#[derive(Clone, Copy)]
enum LinePosition {
    Replace(usize),
    Insert(usize),
}

/// Finds the position for a line with an anchor. `found` has the lines that it could replace. These need not be next to the
/// anchor, because several steps can share one.
fn position_at(
    anchor: &LineAnchor,
    lines: &[&[u8]],
    mut found: Vec<usize>,
    wanted: &[u8],
) -> Result<LinePosition> {
    let side = anchor.side();
    let pattern = anchor.pattern.as_str();
    let is_anchor = |at: &usize| anchor.pattern.is_match(without_ending(lines[*at])) && !found.contains(at);
    let anchors: Vec<usize> = (0..lines.len()).filter(is_anchor).collect();
    let at = match anchors[..] {
        [at] => at,
        [] => {
            let hint = format!("set `{side}` to match one line that the step does not replace");
            return Err(Failure::last(format!("no line matches `{pattern}`")).with_hint(hint));
        }
        [first, second, ..] => return Err(ambiguous(side, first, second)),
    };

    // Other sections of an INI or TOML file can have the same key.
    if anchor.is_after && is_section(lines[at]) {
        let end = (at + 1..lines.len()).find(|next| is_section(lines[*next])).unwrap_or(lines.len());
        found.retain(|line| (at..end).contains(line));
    }

    let is_placed = |line: usize| (line > at) == anchor.is_after;
    let are_equal = found.iter().all(|line| without_ending(lines[*line]) == wanted);
    match (&found[..], found.iter().find(|line| is_placed(**line))) {
        ([], _) => Ok(LinePosition::Insert(at + usize::from(anchor.is_after))),
        ([first, second, ..], _) if !are_equal => Err(ambiguous("replaces", *first, *second)),
        (_, Some(line)) => Ok(LinePosition::Replace(*line)),
        ([line, ..], None) => {
            Err(Failure::last(format!("it is on line {}, which is not {side} line {}", line + 1, at + 1))
                .with_hint("remove it from the file, or use `write file`"))
        }
    }
}

fn ambiguous(name: &str, first: usize, second: usize) -> Failure {
    Failure::last(format!("`{name}` matches lines {} and {}", first + 1, second + 1))
        .with_hint(format!("make `{name}` match only one line, for example with `^` and `$`"))
}

fn is_section(line: &[u8]) -> bool {
    let line = line.split(|byte| matches!(byte, b'#' | b';')).next().unwrap_or_default().trim_ascii();
    line.starts_with(b"[") && line.ends_with(b"]")
}

/// Compiles the regular expression in the argument `name`.
fn compile(name: &str, pattern: &str) -> Result<Regex> {
    if pattern.is_empty() {
        let text = format!("`{name}` is empty, so it matches every line");
        return Err(wrong(&text, &format!("for example, use `{name}=\"^port=\"`")));
    }
    Regex::new(pattern).map_err(|error| {
        let error = error.to_string();
        let why = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
        let text = format!("`{pattern}` is not a valid regular expression: {why}");
        wrong(&text, "escape special characters with two backslashes: `\\\\(`")
    })
}

fn wrong(text: &str, hint: &str) -> Failure {
    Failure::last(text).with_hint(hint).for_certain()
}

fn without_ending(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_added_replaced_or_removed_once() {
        for (old, line, replaces, new) in [
            ("", Some("a=1"), None, "a=1\n"),
            ("b", Some("a=1"), Some("^a="), "b\na=1\n"),
            ("a=1\nb", Some("a=1"), None, "a=1\nb"),
            ("a=10\r\n", Some("a=1"), None, "a=10\r\na=1\r\n"),
            ("#a=0\r\na=2\r\nb\r\n", Some("a=$1"), Some("^#?a=.$"), "#a=0\r\na=$1\r\nb\r\n"),
            ("x swap\nb\ny swap", None, Some(r"\sswap"), "b\n"),
            ("", None, Some("a"), ""),
        ] {
            let edit = LineEdit::new(line, replaces).unwrap();
            assert_eq!(edit.apply(old.as_bytes()).unwrap(), new.as_bytes(), "{old:?}");
            assert_eq!(edit.apply(new.as_bytes()).unwrap(), new.as_bytes(), "{old:?} again");
        }
    }

    #[test]
    fn a_line_goes_next_to_its_anchor_once() {
        for (old, after, before, new) in [
            ("x\ny\n", Some("^x$"), None, "x\na=1\ny\n"),
            ("x\r\ny", None, Some("^x$"), "a=1\r\nx\r\ny"),
            ("x", Some("."), None, "x\na=1\n"),
            ("x\nb=1\na=0\n", Some("x"), None, "x\nb=1\na=1\n"),
            ("[w]\na=0\n[x]\n[y]\na=1\n", Some("x"), None, "[w]\na=0\n[x]\na=1\n[y]\na=1\n"),
        ] {
            let edit = LineEdit::new(Some("a=1"), Some("^a=")).unwrap().anchored(after, before).unwrap();
            assert_eq!(edit.apply(old.as_bytes()).unwrap(), new.as_bytes(), "{old:?}");
            assert_eq!(edit.apply(new.as_bytes()).unwrap(), new.as_bytes(), "{old:?} again");
        }
    }

    #[test]
    fn an_unclear_position_is_an_error() {
        let edit = LineEdit::new(Some("a=1"), Some("^a=")).unwrap().anchored(Some("x"), None).unwrap();
        for (old, message) in [
            ("", "no line matches `x`"),
            ("x\nxx\n", "`after` matches lines 1 and 2"),
            ("x\na=1\na=2\n", "`replaces` matches lines 2 and 3"),
            ("a=1\nx\n", "it is on line 1, which is not after line 2"),
        ] {
            assert_eq!(edit.apply(old.as_bytes()).unwrap_err().message, message);
        }
        assert!(edit.anchored(Some("x"), Some("y")).is_err());
        assert!(LineEdit::new(None, Some("a")).unwrap().anchored(Some("x"), None).is_err());
    }

    #[test]
    fn wrong_arguments_block_the_plan() {
        for (line, replaces) in [(Some("a\nb"), None), (None, None), (None, Some("")), (Some("a"), Some("("))]
        {
            assert!(LineEdit::new(line, replaces).is_err_and(|failure| failure.certain));
        }
    }
}
