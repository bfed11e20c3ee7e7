//! sudo with a password. The password is written to the standard input of sudo, and only after sudo has asked
//! for it. It is never part of an argument, an environment variable or a file. A node whose sudo does not ask
//! never receives it.
//!
//! ```text
//! kup                                         sudo on the node
//!  | -- sudo -S -p "ASK" -- sh -c 'BEGUN; ..' -> |
//!  | <------------------------------------ ASK - |   only if it needs a password
//!  | -- the password --------------------------> |
//!  | <---------------------------------- BEGUN - |   or ASK again: the password was wrong, and kup gives up
//!  | -- the command's input -------------------> |
//! ```

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::frame::{CommandFrame, split};
use super::login_gate::{LoginAttempt, LoginGate};
use super::persistent_shell::{RawOutput, random};

/// The passwords for sudo, by the ssh name of a node.
#[derive(Clone, Debug, Default)]
pub struct SudoPasswords {
    common: Option<Arc<Password>>,
    own: HashMap<String, Arc<Password>>,
}

impl SudoPasswords {
    /// Creates the passwords. `common` applies to every node that has no separate one.
    pub fn new(common: Option<String>) -> SudoPasswords {
        SudoPasswords { common: common.map(Password::new), own: HashMap::new() }
    }

    /// Adds the password of one node.
    pub fn insert(&mut self, ssh: &str, password: String) {
        self.own.insert(ssh.to_string(), Password::new(password));
    }

    /// Returns whether a node has refused the common password, and none has accepted it.
    pub fn is_wrong(&self) -> bool {
        self.common.as_ref().is_some_and(|password| password.gate.is_refused())
    }

    /// Returns how to use sudo on a node, or `None` if there is no password for it.
    pub(super) fn on(&self, ssh: &str) -> Option<Sudo> {
        let password = self.own.get(ssh).or(self.common.as_ref())?;
        Some(Sudo { node: ssh.to_string(), password: password.clone(), gate: Arc::default() })
    }
}

/// A password. The same account may exist on all nodes, and be locked after a few wrong passwords. So the
/// password is tried on one node first. If that node refuses it, it is not tried anywhere else.
struct Password {
    text: String,
    gate: LoginGate,
}

impl Password {
    fn new(text: String) -> Arc<Password> {
        Arc::new(Password { text, gate: LoginGate::default() })
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Returns whether `sudo -n` has refused a command because it needs a password. The second message is from sudo-rs.
pub(super) fn demands_password((code, _, errors): &RawOutput) -> bool {
    let errors = String::from_utf8_lossy(errors);
    *code != 0
        && ["a password is required", "authentication is required"].iter().any(|sign| errors.contains(sign))
}

/// sudo on one node.
#[derive(Clone)]
pub(super) struct Sudo {
    node: String,
    password: Arc<Password>,
    /// Records whether this node accepts the password.
    gate: Arc<LoginGate>,
}

/// Random words that no other program prints.
pub(super) struct SudoMarks {
    /// The prompt of sudo.
    pub(super) ask: String,
    /// The sign that the command has started.
    begun: String,
}

/// The result of the dialog with sudo.
pub(super) enum SudoStart {
    /// The command has started. Contains what it has written to stderr so far.
    Started(Vec<u8>),
    /// The command was not started. Contains the reason.
    Refused(Vec<u8>),
}

/// The last message of sudo.
enum SudoMessage {
    /// sudo asks for a password.
    Prompt(SudoPrompt),
    /// The command has started. Contains what it has written to stderr so far.
    Started(Vec<u8>),
    /// sudo has ended.
    Ended,
}

impl SudoMarks {
    /// Creates the marks for a command in this frame.
    pub(super) fn new(frame: &CommandFrame) -> SudoMarks {
        // The prompt contains no `%`, because sudo would expand it.
        SudoMarks { ask: format!("kup-{:016x}:", random()), begun: frame.stderr_start() }
    }

    /// Reads the messages of sudo until it asks for a password, starts the command, or ends. `known` is the
    /// form in which it asked before.
    async fn listen(
        &self,
        known: Option<SudoPrompt>,
        said: &mut Vec<u8>,
        stderr: &mut (dyn AsyncRead + Send + Unpin),
    ) -> io::Result<SudoMessage> {
        loop {
            if let Some((_, rest)) = split(said, &self.begun) {
                return Ok(SudoMessage::Started(rest.to_vec()));
            }
            let prompt = prompt(&String::from_utf8_lossy(said), &self.ask);
            if let Some(prompt) = prompt.filter(|prompt| known.is_none_or(|known| known == *prompt)) {
                return Ok(SudoMessage::Prompt(prompt));
            }
            if stderr.read_buf(said).await? == 0 {
                return Ok(SudoMessage::Ended);
            }
        }
    }
}

/// The form in which sudo asks for a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SudoPrompt {
    /// With the prompt of kup. sudo-rs adds the prompt of PAM after it: `[sudo: OURS] Password: `.
    Ours,
    /// With the prompt of PAM only, if sudoers turns off `passprompt_override`.
    Pam,
}

/// Returns the form of the prompt at the end of a text.
fn prompt(said: &str, ask: &str) -> Option<SudoPrompt> {
    let last = said.rsplit('\n').next().unwrap_or_default().trim_end();
    if last.contains(ask) {
        return Some(SudoPrompt::Ours);
    }
    (last.ends_with(':') && last.to_lowercase().contains("password")).then_some(SudoPrompt::Pam)
}

impl Sudo {
    /// Returns the reason why the password must not be tried here, if there is one.
    pub(super) async fn refusal(&self) -> Option<Vec<u8>> {
        self.attempt().await.err()
    }

    /// Waits until the password may be tried on this node. Until this node has accepted the password, it receives it
    /// only once, and not with every waiting command.
    async fn attempt(&self) -> Result<(LoginAttempt<'_>, LoginAttempt<'_>), Vec<u8>> {
        let here = self.gate.attempt(Duration::MAX).await.map_err(String::into_bytes)?;
        let anywhere = self.password.gate.attempt(Duration::MAX).await;
        let anywhere = anywhere.map_err(|node| {
            format!("sudo: the password was not tried on {}, because {node} rejected it", self.node)
        });
        Ok((here, anywhere.map_err(String::into_bytes)?))
    }

    /// Answers sudo until the command has started or was refused.
    pub(super) async fn authenticate(
        &self,
        marks: &SudoMarks,
        stdin: &mut (dyn AsyncWrite + Send + Unpin),
        stderr: &mut (dyn AsyncRead + Send + Unpin),
    ) -> io::Result<SudoStart> {
        let mut said = Vec::new();
        let prompt = match marks.listen(None, &mut said, stderr).await? {
            SudoMessage::Started(rest) => return Ok(SudoStart::Started(rest)),
            SudoMessage::Ended => return Ok(SudoStart::Refused(said)),
            SudoMessage::Prompt(prompt) => prompt,
        };
        let (here, anywhere) = match self.attempt().await {
            Ok(attempt) => attempt,
            Err(why) => return Ok(SudoStart::Refused(why)),
        };
        stdin.write_all(format!("{}\n", self.password.text).as_bytes()).await?;
        stdin.flush().await?;
        said.clear();
        let answer = marks.listen(Some(prompt), &mut said, stderr).await?;
        let text = String::from_utf8_lossy(&said).trim().to_string();
        // sudo reports that a command is forbidden only after the right password.
        let is_forbidden =
            ["sudoers", "not allowed", "I'm afraid I can't"].iter().any(|sign| text.contains(sign));
        match answer {
            SudoMessage::Started(rest) => {
                here.accepted().await;
                anywhere.accepted().await;
                Ok(SudoStart::Started(rest))
            }
            SudoMessage::Ended if is_forbidden => {
                anywhere.accepted().await;
                Ok(SudoStart::Refused(said))
            }
            SudoMessage::Prompt(_) | SudoMessage::Ended => {
                let why = format!("sudo: the password was refused on {}", self.node);
                here.refused(why.clone()).await;
                // If other nodes have accepted the password, only this node has a different one.
                if anywhere.is_first() {
                    anywhere.refused(self.node.clone()).await;
                }
                Ok(SudoStart::Refused(why.into_bytes()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, BufReader};

    use super::*;

    /// Simulates a sudo that writes these pieces, and reads a line of input between them. Returns everything
    /// that was sent to it, and whether the command has started.
    async fn talk(pieces: &[&str]) -> (String, bool) {
        let sudo = SudoPasswords::new(Some("hunter2".into())).on("w1").unwrap();
        let marks = SudoMarks { ask: "ASK:".into(), begun: "BEGUN".into() };
        let (mut ours, theirs) = tokio::io::duplex(1000);
        // A network may deliver only a few bytes at a time.
        let (mut errors, mut said) = tokio::io::duplex(3);
        let mut input = BufReader::new(theirs);
        let program = async {
            let mut sent = String::new();
            for (n, piece) in pieces.iter().enumerate() {
                if n > 0 {
                    input.read_line(&mut sent).await.unwrap();
                }
                // kup may have stopped listening.
                let _ = said.write_all(piece.as_bytes()).await;
            }
            drop(said);
            sent
        };
        let admit = async {
            let started = sudo.authenticate(&marks, &mut ours, &mut errors).await.unwrap();
            drop((ours, errors));
            matches!(started, SudoStart::Started(_))
        };
        let (has_begun, mut sent) = tokio::join!(admit, program);
        input.read_to_string(&mut sent).await.unwrap();
        (sent, has_begun)
    }

    #[tokio::test]
    async fn every_sudo_gets_the_password_once_and_only_when_it_asks() {
        let once = "hunter2\n".to_string();
        assert_eq!(talk(&["BEGUN"]).await, (String::new(), true));
        for ask in [
            "ASK:",
            "We trust you have received\nthe usual lecture.\n\nASK:",
            "[sudo: ASK:] Password: ",
            "LDAP Password: ",
        ] {
            assert_eq!(talk(&[ask, "BEGUN"]).await, (once.clone(), true), "{ask}");
            assert_eq!(
                talk(&[ask, &format!("Sorry, try again.\n{ask}")]).await,
                (once.clone(), false),
                "{ask}"
            );
            assert_eq!(
                talk(&[ask, "sudo: 1 incorrect password attempt\n"]).await,
                (once.clone(), false),
                "{ask}"
            );
        }
        assert_eq!(talk(&["sudo: sorry, you must have a tty to run sudo\n"]).await, (String::new(), false));
    }
}
