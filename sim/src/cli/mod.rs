//! Arguments, results, checksums and patterns, which all simulated command line tools share.

mod args;

use std::fmt::Display;

use engine::hash;
use ring::digest::{SHA512, digest};
use runtime::port::Output;
use serde_json::Value;

pub(crate) use self::args::{ToolArgs, option};

/// The result of a tool. Both variants are its output. `Err` lets `?` end the tool early, as `exit` does.
pub(crate) type ToolResult = Result<Output, Output>;

/// The error of `kubectl` on a control plane whose own apiserver does not run.
pub(crate) const CONNECTION_REFUSED: &str =
    "The connection to the server 127.0.0.1:6443 was refused - did you specify the right host or port?\n";

/// Returns a successful result with a text on standard output.
pub(crate) fn success(stdout: impl Into<String>) -> Output {
    Output { code: 0, stdout: stdout.into(), stderr: String::new() }
}

/// Returns a failed result with a text on standard error.
pub(crate) fn failure(code: i32, stderr: impl Into<String>) -> Output {
    Output { code, stdout: String::new(), stderr: stderr.into() }
}

/// Returns the result of etcd's tools and of helm after an error.
pub(crate) fn error(message: impl Display) -> Output {
    failure(1, format!("Error: {message}\n"))
}

/// Returns an error for arguments that the simulator does not support. An error is better than a wrong answer.
pub(crate) fn unsupported(program: &str, args: &[&str]) -> Output {
    failure(64, format!("{program}: the simulator does not support `{}`\n", args.join(" ")))
}

/// Returns a result with texts on both streams.
pub(crate) fn exit(code: i32, stdout: impl Into<String>, stderr: impl Into<String>) -> Output {
    Output { code, stdout: stdout.into(), stderr: stderr.into() }
}

/// Returns a successful result with JSON in one line.
pub(crate) fn json_line(value: Value) -> Output {
    success(format!("{value}\n"))
}

/// Returns a successful result with indented JSON.
pub(crate) fn pretty_json(value: Value) -> Output {
    success(format!("{value:#}\n"))
}

/// Prints a text or an error for each argument. The exit code is 1 after an error.
pub(crate) fn for_each(args: &[&str], mut print: impl FnMut(&str) -> Result<String, String>) -> Output {
    let mut output = Output::default();
    for arg in args {
        match print(arg) {
            Ok(text) => output.stdout.push_str(&text),
            Err(why) => output = exit(1, output.stdout, output.stderr + &why + "\n"),
        }
    }
    output
}

/// Returns a text with one line for each item.
pub(crate) fn lines(items: impl IntoIterator<Item = impl Display>) -> String {
    items.into_iter().map(|item| format!("{item}\n")).collect()
}

/// The start of a file that represents a large one. The checksum of the original follows.
pub(crate) const STAND_IN: &[u8] = b"\0sha256:";

/// Returns the SHA-256 checksum of a content in hexadecimal digits.
pub(crate) fn sha256(content: impl AsRef<[u8]>) -> String {
    if let Some(checksum) = content.as_ref().strip_prefix(STAND_IN) {
        return String::from_utf8_lossy(checksum).into_owned();
    }
    hash::of(content)
}

/// Returns the SHA-512 checksum of a content in hexadecimal digits.
pub(crate) fn sha512(content: impl AsRef<[u8]>) -> String {
    hash::hex(digest(&SHA512, content.as_ref()).as_ref())
}

/// Returns whether a text matches a pattern in which `*` matches any text.
pub(crate) fn matches_pattern(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((head, tail)) => text.strip_prefix(head).is_some_and(|rest| {
            (0..=rest.len()).any(|at| rest.is_char_boundary(at) && matches_pattern(tail, &rest[at..]))
        }),
    }
}
