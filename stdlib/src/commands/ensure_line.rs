//! `ensure line`: adds, replaces or removes one line in a file.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use regex::bytes::Regex;

use crate::commands::file::{self, Attributes, File};
use crate::commands::replace_file::{self, Content};
use crate::verb::*;

pub(super) struct EnsureLine;

#[async_trait]
impl Action for EnsureLine {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let file = File::at(cx, args::text(cx, "path")?)?;
        let is_wanted = args::optional_text(cx, "text").is_some();
        let Some((old, _)) = edit(cx, &file).await? else {
            let has = if is_wanted { "this line" } else { "no such line" };
            return Ok(done(format!("{} has {has}", file.path)));
        };

        let current = if old.is_some() { "different content" } else { "no file" };
        Ok(needs_with(current, "", replace_file::undo_state(&file, old.is_some()).await?))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let file = File::at(cx, args::text(cx, "path")?)?;
        let _guard = lock_of(cx, &file).lock_owned().await;
        if let Some((old, content)) = edit(cx, &file).await? {
            let mode = old.as_ref().map_or(0o644, |old| old.mode);
            replace_file::replace(cx, &file, old.is_some(), &Content::Bytes(content), mode).await?;
        }
        Ok(Progress::Done(Value::None))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        replace_file::undo(self, cx, before).await
    }

    async fn preview(&self, cx: &Context) -> Result<Vec<Preview>> {
        let file = File::at(cx, args::text(cx, "path")?)?;
        let Some((old, content)) = edit(cx, &file).await? else { return Ok(Vec::new()) };
        Ok(vec![replace_file::preview(&file, old.as_ref(), Content::Bytes(content)).await?])
    }
}

type FileLock = tokio::sync::Mutex<()>;

/// Returns the lock of a file. Without it, parallel steps would overwrite each other's lines.
fn lock_of(cx: &Context, file: &File<'_>) -> Arc<FileLock> {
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
async fn edit(cx: &Context, file: &File<'_>) -> Result<Option<(Option<Attributes>, Vec<u8>)>> {
    let edit = Edit::new(args::optional_text(cx, "text"), args::optional_text(cx, "replaces"))?;
    let attributes = file.attributes().await?;
    file::expect_size(file.path, attributes.as_ref().map_or(0, |old| old.size))?;

    let old = file.read().await?.unwrap_or_default();
    let new = edit.apply(&old);
    Ok(if new == old { None } else { Some((attributes, new)) })
}

struct Edit<'c> {
    /// `None` removes the matching lines.
    line: Option<&'c str>,
    replaces: Option<Regex>,
}

impl<'c> Edit<'c> {
    fn new(line: Option<&'c str>, replaces: Option<&str>) -> Result<Edit<'c>> {
        let wrong = |text: &str, hint: &str| Failure::last(text).with_hint(hint).for_certain();
        if line.is_some_and(|line| line.contains(['\n', '\r'])) {
            return Err(wrong("the line contains a line break", "use one step per line, or `write file`"));
        }
        if line == Some("") || (line.is_none() && replaces.is_none()) {
            return Err(wrong("the line is empty", "to remove lines, use `none replaces=\"^REGEX\"`"));
        }
        let Some(pattern) = replaces else { return Ok(Edit { line, replaces: None }) };
        if pattern.is_empty() {
            return Err(wrong(
                "`replaces` is empty, so it matches every line",
                "for example, use `replaces=\"^port=\"`",
            ));
        }

        match Regex::new(pattern) {
            Ok(regex) => Ok(Edit { line, replaces: Some(regex) }),
            Err(error) => {
                let error = error.to_string();
                let why = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
                let text = format!("`{pattern}` is not a valid regular expression: {why}");
                Err(wrong(&text, "escape special characters with two backslashes: `\\\\(`"))
            }
        }
    }

    /// The wanted line matches too. Otherwise each run could replace one more line.
    fn matches(&self, line: &[u8]) -> bool {
        let line = without_ending(line);
        self.line.is_some_and(|wanted| wanted.as_bytes() == line)
            || self.replaces.as_ref().is_some_and(|regex| regex.is_match(line))
    }

    fn apply(&self, content: &[u8]) -> Vec<u8> {
        let lines = content.split_inclusive(|byte| *byte == b'\n');
        let Some(wanted) = self.line.map(str::as_bytes) else {
            return lines.filter(|line| !self.matches(line)).flatten().copied().collect();
        };

        let mut start = content.len();
        for line in lines.rev() {
            start -= line.len();
            if self.matches(line) {
                let end = start + without_ending(line).len();
                return [&content[..start], wanted, &content[end..]].concat();
            }
        }

        let ending = if content.ends_with(b"\r\n") { "\r\n" } else { "\n" };
        let gap = if content.is_empty() || content.ends_with(b"\n") { "" } else { ending };
        [content, gap.as_bytes(), wanted, ending.as_bytes()].concat()
    }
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
            let edit = Edit::new(line, replaces).unwrap();
            assert_eq!(edit.apply(old.as_bytes()), new.as_bytes(), "{old:?}");
            assert_eq!(edit.apply(new.as_bytes()), new.as_bytes(), "{old:?} again");
        }
    }

    #[test]
    fn wrong_arguments_block_the_plan() {
        for (line, replaces) in [(Some("a\nb"), None), (None, None), (None, Some("")), (Some("a"), Some("("))]
        {
            assert!(Edit::new(line, replaces).is_err_and(|failure| failure.certain));
        }
    }
}
