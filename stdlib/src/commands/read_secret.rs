//! `read secret`: makes the output of a read-only command a secret. The journal has only the command, so each step that uses the
//! secret runs it again.

use async_trait::async_trait;
use dsl::value::{LOCAL, Secret, Value};
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::Command;
use runtime::secret;

use crate::args;
use crate::commands::reading_line;
use crate::host::{Host, hash};
use crate::verb::{Result, needs};

pub(super) struct ReadSecret;

#[async_trait]
impl Action for ReadSecret {
    fn lines(&self) -> &'static [&'static str] {
        &["line"]
    }

    async fn check(&self, _: &Context) -> Result<Check> {
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let line = args::text(cx, "line")?;
        let (secret, _) = read(cx, &host, line).await?;
        Ok(Progress::Done(if cx.gives { Value::Secret(secret) } else { Value::None }))
    }
}

/// Returns the content of an optional secret, which can also be on a host.
pub(super) async fn reveal(cx: &Context, value: Option<&Value>) -> Result<Option<String>> {
    let Some(Value::Secret(secret)) = value else { return Ok(None) };
    let Secret::OnHost { host, line, .. } = secret else { return cx.secrets.reveal(secret).await.map(Some) };

    let host = match cx.inventory.nodes.get(&**host) {
        _ if &**host == LOCAL => Host::here(cx),
        Some(node) => Host::named(cx, node),
        None => return Err(Failure::last(format!("there is no node `{host}`"))),
    };
    let (now, content) = read(cx, &host, line).await?;
    if now != *secret {
        let text = format!("`{line}` on {} no longer prints the same secret", host.name);
        return Err(
            Failure::last(text).with_hint("save the secret to a file, and read that file with `read secret`")
        );
    }
    Ok(Some(content))
}

/// Runs the command. From now on, its output is masked.
async fn read(cx: &Context, host: &Host, line: &str) -> Result<(Secret, String)> {
    let output = host.run(Command { sensitive: true, ..reading_line(cx, host, line) }).await?;
    let hint = format!("the output is hidden: run `{line}` on {} to see it", host.name);
    if !output.ok() {
        return Err(Failure::transient(format!("exit code {}", output.code)).with_hint(hint));
    }

    // As for other results, a single line has no line end.
    let trimmed = output.stdout.trim_end_matches(['\r', '\n']);
    let content = if trimmed.contains('\n') { output.stdout.as_str() } else { trimmed };
    if content.trim().len() < secret::MIN_LENGTH {
        return Err(Failure::last("the secret is empty, or too short to mask").with_hint(hint));
    }
    if content.contains(['\0', char::REPLACEMENT_CHARACTER]) {
        return Err(Failure::last("the secret is not valid UTF-8").with_hint("add `| base64` to the command"));
    }

    // Three digits notice almost every change, and are too few to identify a password.
    let checksum = Box::from(&hash::of(content)[..3]);
    let secret = Secret::OnHost { host: host.name.as_str().into(), line: line.into(), checksum };
    cx.secrets.remember(&secret, content);
    Ok((secret, content.to_string()))
}
