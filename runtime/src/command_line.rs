//! A command as the journal and the logs show it.

use engine::text::shell_word;

use crate::port::Command;
use crate::session::Session;

/// The most characters of a command in a record. The plan has the whole text of a user's command.
const LONGEST: usize = 2000;

/// Masks secrets, and replaces the ID of the run. So two equal runs have equal journals.
pub(crate) fn cleaned(session: &Session, text: &str) -> String {
    let text = session.secrets.mask(text.to_string());
    if session.run_id.is_empty() { text } else { text.replace(&session.run_id, "RUN") }
}

/// Returns a command as one line, and the unit in which it runs.
pub(crate) fn describe(session: &Session, command: &Command) -> (String, String) {
    let mut variables: Vec<String> =
        command.env.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let mut words = command.argv.clone();
    let mut unit = String::new();

    // The options of systemd-run are the same for each unit.
    if words.first().is_some_and(|program| program == "systemd-run")
        && let Some(end) = words.iter().position(|word| word == "--")
    {
        for option in words.drain(..=end) {
            if let Some(name) = option.strip_prefix("--unit=") {
                unit = cleaned(session, name);
            }
            let variable = option
                .strip_prefix("--setenv=")
                .filter(|set| !matches!(*set, "HOME=/root" | "LC_ALL=C" | "LANGUAGE="));
            variables.extend(variable.map(str::to_string));
        }
        words.iter_mut().for_each(|word| *word = word.replace("$$", "$"));
    }

    // One of kup's scripts appears by its name, without the shell and the code before it.
    let is_script = |four: &[String]| {
        matches!(four[0].as_str(), "sh" | "bash") && four[1] == "-c" && four[3].starts_with("kup-")
    };
    if let Some(at) = words.windows(4).position(is_script) {
        words.drain(at..at + 3);
    }

    // Quotes can hide a secret, so each word is masked before it gets them. An option and its password are two words.
    let quoted: Vec<String> =
        variables.iter().chain(&words).map(|word| quoted(&cleaned(session, word))).collect();
    let mut line = session.secrets.mask(quoted.join(" "));
    if let Some((end, _)) = line.char_indices().nth(LONGEST) {
        line.replace_range(end.., " ...");
    }
    if !command.stdin.is_empty() {
        line += &format!(" < ({} bytes)", command.stdin.len());
    }
    (line, unit)
}

/// Quotes a word. Its line breaks stay readable.
pub(crate) fn quoted(word: &str) -> String {
    if word.contains(['\n', '\t']) { format!("'{}'", word.replace('\'', "'\\''")) } else { shell_word(word) }
}
