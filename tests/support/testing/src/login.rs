//! The login of the test sshds.

/// Runs the command that the client has sent.
pub const CLIENT_COMMAND: &str = "sh -c \"$SSH_ORIGINAL_COMMAND\"";

/// Returns the sshd option for a German login that prints on both streams, before and after a command. Its greeting has no final
/// newline, and looks like a password prompt.
pub fn noisy(command: &str) -> String {
    let greeting = "printf 'Welcome\\nto production'; printf 'Renew your password:' >&2";
    let farewell = "code=$?; echo Goodbye; echo Goodbye >&2; exit $code";
    format!("ForceCommand=export LANGUAGE=de; {greeting}; {command}; {farewell}")
}
