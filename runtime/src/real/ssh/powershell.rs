//! Commands for Windows nodes. Their ssh server may start cmd.exe, PowerShell or another shell. So the
//! command line contains only letters, digits and `+/=.-`, which all shells read as the same words.
//!
//! ```text
//! powershell.exe ... -EncodedCommand base64(utf16(
//!     try { Get-FileHash -LiteralPath (d 'base64 of a word') | Format-List ... } catch { ... } print the exit code ))
//! ```
//!
//! Each word from a user or a node is encoded as base64, so it needs no quoting. The exit code is printed
//! after the output, because PowerShell as the login shell only reports whether it was 0. Standard input is
//! not used, because PowerShell as the login shell reads it itself. All output goes through the console's
//! writer, which does not wrap lines at the width of a screen.
//! <https://learn.microsoft.com/en-us/powershell/module/microsoft.powershell.core/about/about_powershell_exe>

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::frame::split;
use super::quote::{MISSING, check_variable, program_of, refuse};
use crate::port::{Command, ShellError};

/// The maximum length of a command line. The limit of cmd.exe is only slightly higher:
/// <https://learn.microsoft.com/en-us/troubleshoot/windows-client/shell-experience/command-line-string-limitation>
const MAX_LINE: usize = 8000;

/// The number of file bytes per command line. They are base64 in a script, and the script is base64 of UTF-16.
const CHUNK: usize = 600;

/// The text on both streams after the output of the login shell, such as that of a PowerShell profile.
const START: &str = "<kup-start>";

/// The text between the output and the exit code.
const END: &str = "\nkup ended with ";

/// The start of each script. Its errors must be visible. The only exception is the output encoding, which
/// cannot be set without a console.
const BEGIN: &str = "$ErrorActionPreference='Stop';$ProgressPreference='SilentlyContinue';$c=1;\
    try{$t=New-Object Text.UTF8Encoding $false;try{[Console]::OutputEncoding=$t}catch{};\
    [Console]::Error.Write('<kup-start>');[Console]::Out.Write('<kup-start>');\
    function d($s){$t.GetString([Convert]::FromBase64String($s))};";

/// The end of each script.
const FINISH: &str = "}catch{[Console]::Error.WriteLine($_.Exception.Message)};\
    [Console]::Out.Write(\"`nkup ended with $c`n\");exit $c";

/// The kind of a command, according to its first word.
enum PowerShellCommandKind {
    /// A cmdlet such as `Get-Service`. Its parameters are PowerShell words, and its result is printed as
    /// `Name : Value`.
    Cmdlet,
    /// A .NET method such as `[IO.File]::Replace`.
    Method,
    /// A program such as `C:\k\kubelet.exe`.
    Program,
}

fn is_letters(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphabetic())
}

fn kind(program: &str) -> Option<PowerShellCommandKind> {
    if program.to_ascii_lowercase().ends_with(".exe") {
        return Some(PowerShellCommandKind::Program);
    }
    if let Some((class, method)) = program.strip_prefix('[').and_then(|rest| rest.split_once("]::")) {
        return (class.split('.').all(is_letters) && is_letters(method))
            .then_some(PowerShellCommandKind::Method);
    }
    let (verb, noun) = program.split_once('-')?;
    let begins = |word: &str| word.starts_with(|c: char| c.is_ascii_uppercase()) && is_letters(word);
    (begins(verb) && begins(noun)).then_some(PowerShellCommandKind::Cmdlet)
}

/// Returns whether a command is for Windows: its first word is a cmdlet, a .NET method, or ends in `.exe`.
pub(super) fn is_command(command: &Command) -> bool {
    command.argv.first().is_some_and(|program| kind(program).is_some())
}

/// Returns whether a path is a Windows path.
pub(super) fn is_path(path: &str) -> bool {
    matches!(path.as_bytes(), [drive, b':', b'\\' | b'/', ..] if drive.is_ascii_alphabetic())
}

/// Returns a command line that works in every login shell.
pub(super) fn line(command: &Command) -> Result<String, ShellError> {
    let program = program_of(command)?;
    let args = &command.argv[1..];
    let Some(kind) = kind(program) else {
        return refuse(format!("`{}` is not a Windows command", program.escape_debug()));
    };
    if !command.stdin.is_empty() {
        return refuse("Windows commands do not support standard input");
    }
    let mut script = String::new();
    for (name, value) in &command.env {
        check_variable(name)?;
        script.push_str(&format!("$env:{name}={};", text(value)));
    }
    let joined = |separator| args.iter().map(|word| text(word)).collect::<Vec<_>>().join(separator);
    let call = match kind {
        PowerShellCommandKind::Cmdlet => {
            let words: Vec<String> = args.iter().map(|word| parameter(word)).collect();
            let words = words.join(" ");
            let width = 4096; // by default it wraps lines at the width of a screen
            format!("[Console]::Out.Write(({program} {words}|Format-List|Out-String -Width {width}));$c=0")
        }
        PowerShellCommandKind::Method => format!("{program}({});$c=0", joined(",")),
        PowerShellCommandKind::Program => {
            if let Some(word) = command.argv.iter().find(|word| !is_passed_unchanged(word)) {
                let word = word.escape_debug();
                return refuse(format!("PowerShell cannot pass `{word}` to a program unchanged"));
            }
            let program = text(program);
            let words = joined(" ");
            format!("& {program} {words}|ForEach-Object{{[Console]::Out.WriteLine($_)}};$c=$LASTEXITCODE")
        }
    };
    encoded(&(script + &call))
}

/// Returns the command line that prints a file as base64.
pub(super) fn read(path: &str) -> Result<String, ShellError> {
    let path = text(path);
    encoded(&format!(
        "$p={path};if([IO.File]::Exists($p)){{[Console]::Out.Write([Convert]::ToBase64String([IO.File]::ReadAllBytes($p)));$c=0}}\
         else{{$c={MISSING}}}"
    ))
}

/// Returns the command lines that replace a file, to be run in order. They collect the content in a temporary
/// file, and rename it when it is complete. The file inherits its access rights from its directory.
pub(super) fn write(path: &str, content: &[u8]) -> Result<Vec<String>, ShellError> {
    let to = text(path);
    let part = text(&format!("{path}.kup-new"));
    let parts: Vec<&[u8]> = if content.is_empty() { vec![&[]] } else { content.chunks(CHUNK).collect() };
    let last = parts.len() - 1;
    let lines = parts.into_iter().enumerate().map(|(at, bytes)| {
        let mode = if at == 0 { "Create" } else { "Append" };
        let bytes = STANDARD.encode(bytes);
        let whole = content.len();
        let rename = match at == last {
            true => format!(
                "$p={to};if(([IO.FileInfo]$n).Length -ne {whole}){{throw 'the file is incomplete'}};\
                 if([IO.File]::Exists($p)){{[IO.File]::Replace($n,$p,[NullString]::Value)}}else{{[IO.File]::Move($n,$p)}};"
            ),
            false => String::new(),
        };
        encoded(&format!(
            "$n={part};$f=[IO.File]::Open($n,'{mode}');$b=[Convert]::FromBase64String('{bytes}');\
             $f.Write($b,0,$b.Length);$f.Close();{rename}$c=0"
        ))
    });
    lines.collect()
}

/// Returns whether PowerShell has started the script.
pub(super) fn has_started(stdout: &[u8]) -> bool {
    split(stdout, START).is_some()
}

/// Returns a stream without the greeting of the login shell.
pub(super) fn after_start(stream: &[u8]) -> &[u8] {
    split(stream, START).map_or(stream, |(_, after)| after)
}

/// Splits the output of a command line into the exit code and the output itself. Returns `None` if the script
/// did not reach its end.
pub(super) fn ended(stdout: &[u8]) -> Option<(i32, Vec<u8>)> {
    let stdout = String::from_utf8_lossy(after_start(stdout)).replace("\r\n", "\n");
    let (said, code) = stdout.trim_end().rsplit_once(END)?;
    Some((code.lines().next()?.parse().ok()?, said.as_bytes().to_vec()))
}

/// Decodes the output of [`read`].
pub(super) fn content(said: &[u8]) -> Option<Vec<u8>> {
    let digits: Vec<u8> = said.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
    STANDARD.decode(digits).ok()
}

/// Returns a PowerShell expression for a word with any content.
fn text(word: &str) -> String {
    format!("(d '{}')", STANDARD.encode(word))
}

/// Returns the name of a parameter unchanged, and other words as an expression. As in other shells, a value
/// that looks like a parameter is one.
fn parameter(word: &str) -> String {
    if word.strip_prefix('-').is_some_and(is_letters) { word.to_string() } else { text(word) }
}

/// Returns whether PowerShell 5.1 passes a word to a program unchanged. It drops empty words and does not
/// escape quotation marks. It puts words with spaces in quotation marks, where a backslash at the end would
/// escape the closing one.
/// <https://learn.microsoft.com/en-us/powershell/module/microsoft.powershell.core/about/about_parsing>
fn is_passed_unchanged(word: &str) -> bool {
    let blank = word.contains(char::is_whitespace);
    !(word.is_empty() || word.contains(['"', '\0']) || blank && word.ends_with('\\'))
}

fn encoded(script: &str) -> Result<String, ShellError> {
    let script = format!("{BEGIN}{script}{FINISH}");
    // `Bypass` is necessary because some cmdlets, such as `Get-FileHash`, are scripts, which a policy may forbid.
    let wide: Vec<u8> = script.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let line = format!(
        "powershell.exe -NoProfile -NonInteractive -ExecutionPolicy Bypass -OutputFormat Text -EncodedCommand {}",
        STANDARD.encode(wide)
    );
    match line.len() > MAX_LINE {
        true => refuse(format!("a command of {} characters is too long for Windows", line.len())),
        false => Ok(line),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes the script that PowerShell would run.
    fn script(line: &str) -> String {
        let wide = STANDARD.decode(line.rsplit(' ').next().unwrap()).unwrap();
        let units: Vec<u16> = wide.chunks(2).map(|pair| u16::from_le_bytes([pair[0], pair[1]])).collect();
        String::from_utf16(&units).unwrap()
    }

    /// Returns the inner part of a script, and its words as PowerShell would decode them.
    fn tried(line: &str) -> (String, Vec<String>) {
        let script = script(line);
        let inner = script.strip_prefix(BEGIN).unwrap().strip_suffix(FINISH).unwrap();
        let mut words = Vec::new();
        let mut frame = String::new();
        let mut rest = inner;
        while let Some((before, behind)) = rest.split_once("(d '") {
            let (word, behind) = behind.split_once("')").unwrap();
            words.push(String::from_utf8(STANDARD.decode(word).unwrap()).unwrap());
            frame = format!("{frame}{before}_");
            rest = behind;
        }
        (frame + rest, words)
    }

    #[test]
    fn a_cmdlet_a_method_and_a_program_are_called_each_in_its_way() {
        let of = |argv: &[&str]| tried(&line(&Command::read(argv.iter().copied())).unwrap());
        let (frame, words) = of(&["Get-FileHash", "-Algorithm", "SHA256", "-LiteralPath", r"C:\k\a b.exe"]);
        assert_eq!(
            frame,
            "[Console]::Out.Write((Get-FileHash -Algorithm _ -LiteralPath _|Format-List|Out-String -Width 4096));$c=0"
        );
        assert_eq!(words, ["SHA256", r"C:\k\a b.exe"]);
        let (frame, words) = of(&["[IO.File]::Replace", "a", "b", "c"]);
        assert_eq!((frame.as_str(), words.len()), ("[IO.File]::Replace(_,_,_);$c=0", 3));
        let (frame, words) = of(&[r"C:\k\kubeadm.exe", "upgrade", "-x"]);
        assert_eq!(frame, "& _ _ _|ForEach-Object{[Console]::Out.WriteLine($_)};$c=$LASTEXITCODE");
        assert_eq!(words, [r"C:\k\kubeadm.exe", "upgrade", "-x"]);
    }

    #[test]
    fn two_thousand_hostile_words_are_in_the_line_and_no_shell_sees_any_of_them() {
        let harmless = |line: &str| line.bytes().all(|b| b.is_ascii_alphanumeric() || b" +/=.-".contains(&b));
        for word in testing::hostile::strings(2000, 5) {
            let made = line(&Command::read(["Get-Item", "-LiteralPath", &word]).with_env("A", &word));
            // A word that is the name of a PowerShell parameter appears unencoded, but it is never executed.
            let Ok(made) = made else {
                assert!(word.len() > 500, "{word:?}");
                continue;
            };
            assert!(harmless(&made), "{made}");
            let (frame, words) = tried(&made);
            assert!(words.iter().all(|found| *found == word) && !words.is_empty(), "{word:?}");
            assert!(frame.bytes().all(|b| b.is_ascii_graphic() || b == b' '), "{frame}");
            // A program receives the word unchanged, or the command is refused.
            match line(&Command::read(["a.exe", &word])) {
                Ok(line) => assert_eq!(tried(&line).1[1], word),
                Err(_) => assert!(!is_passed_unchanged(&word) || word.len() > 500, "{word:?}"),
            }
            let file = write(&format!("C:\\{word}"), word.as_bytes());
            let all_harmless = |lines: Vec<String>| lines.iter().all(|line| harmless(line));
            assert!(file.is_ok_and(all_harmless) || word.len() > 500, "{word:?}");
        }
    }

    #[test]
    fn a_shell_of_posix_reads_the_words_of_a_line_as_they_are() {
        let line = line(&Command::read(["Get-Item", "-LiteralPath", "$(touch CANARY)'\";`x`"])).unwrap();
        let words = std::process::Command::new("sh")
            .args(["-c", &format!("printf '%s\\n' {line}")])
            .output()
            .unwrap();
        let said = String::from_utf8(words.stdout).unwrap();
        assert_eq!(said.lines().collect::<Vec<_>>(), line.split(' ').collect::<Vec<_>>());
    }

    #[test]
    fn what_is_no_command_of_windows_is_not_sent_there() {
        for argv in [&["sh", "-c", "id"][..], &["cat"], &["get-it"], &["[a;b]::c"], &["A-B;c"], &["x.exe;y"]]
        {
            assert!(line(&Command::read(argv.iter().copied())).is_err(), "{argv:?}");
            assert!(!is_command(&Command::read(argv.iter().copied())), "{argv:?}");
        }
        let mut fed = Command::read(["Get-Item"]);
        fed.stdin = b"x".to_vec();
        assert!(line(&fed).unwrap_err().to_string().contains("do not support standard input"));
        assert!(line(&Command::read(["Get-Item"]).with_env("1", "x")).is_err());
        let long = "x".repeat(4000);
        assert!(line(&Command::read(["a.exe", &long])).unwrap_err().to_string().contains("too long"));
        for word in ["", "a\"b", "a b\\"] {
            assert!(line(&Command::read(["a.exe", word])).is_err(), "{word}");
        }
        assert!(is_path(r"C:\k") && is_path("c:/k") && !is_path("/k") && !is_path("C:k"));
    }

    #[test]
    fn the_exit_code_is_read_behind_the_output() {
        assert_eq!(ended(b"a\r\nb\r\n\nkup ended with 3\n"), Some((3, b"a\nb\n".to_vec())));
        assert_eq!(ended(b"\nkup ended with 0\r\n"), Some((0, Vec::new())));
        assert_eq!(ended(b"a\nkup ended with"), None);
        assert_eq!(content(b"aGVsbG8=\n"), Some(b"hello".to_vec()));
        assert_eq!(content(b"aGVs\nbG8=\n"), Some(b"hello".to_vec()), "a screen may break it");
    }

    #[test]
    fn a_file_goes_there_in_parts_and_takes_its_name_once_it_is_whole() {
        let content: Vec<u8> = (0..=255).cycle().take(2 * CHUNK + 1).collect();
        let lines = write(r"C:\a b", &content).unwrap();
        let frames: Vec<String> = lines.iter().map(|line| tried(line).0).collect();
        assert!(frames[0].contains("'Create'") && frames[1..].iter().all(|frame| frame.contains("'Append'")));
        assert!(frames[..2].iter().all(|frame| !frame.contains("Replace")));
        assert!(frames[2].contains("Length -ne 1201") && frames[2].contains("[IO.File]::Replace($n,$p,"));
        let bytes = |frame: &String| {
            let digits = frame.split("FromBase64String('").nth(1).unwrap().split('\'').next().unwrap();
            STANDARD.decode(digits).unwrap()
        };
        assert_eq!(frames.iter().flat_map(bytes).collect::<Vec<u8>>(), content);
        assert_eq!(write(r"C:\a", b"").unwrap().len(), 1);
        assert!(lines.iter().all(|line| line.len() < MAX_LINE));
    }
}
