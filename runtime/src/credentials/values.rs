//! Finds the credentials that follow their names in a line: in options, variables, headers, queries, settings and messages.

use super::names::{self, NameKind, is_literal};
use super::{Spans, span};

/// Further names in a query. As options, they usually name a file or an object.
const IN_QUERIES: [&str; 7] = ["key", "secret", "auth", "pass", "pwd", "sig", "signature"];

/// The words of the header `Authorization` before its value.
const SCHEMES: [&str; 5] = ["bearer ", "basic ", "token ", "apikey ", "digest "];

/// The binaries whose password follows a one-letter option and a space.
const PASSWORD_OPTIONS: [(&str, u8); 4] =
    [("redis-cli", b'a'), ("valkey-cli", b'a'), ("ipmitool", b'P'), ("mongosh", b'p')];

/// How far kup looks around a separator before it decides. This keeps the time linear.
const REACH: usize = 200;

const QUOTES: [char; 3] = ['"', '\'', '\\'];

/// Where a value ends.
#[derive(Clone, Copy, PartialEq)]
enum ValueEnd {
    ShellWord,
    Query,
    Space,
    Line,
    Quote(char),
    /// After this many bytes.
    Length(usize),
}

/// The text from the start of a value, and where the value ends.
type ValueCandidate<'t> = Option<(&'t str, ValueEnd)>;

pub(super) fn find(line: &str) -> Spans {
    let bytes = line.as_bytes();
    let mut found = Spans::new();
    for at in 1..bytes.len() {
        let may_end_name = match bytes[at] {
            b'=' | b':' | b'>' => true,
            b' ' | b'\t' => bytes[at - 1].is_ascii_alphabetic(),
            b'p' | b'P' | b'a' | b't' => bytes[at - 1] == b'-',
            _ => false,
        };
        if !may_end_name || found.last().is_some_and(|last| at < last.end) {
            continue;
        }

        let head = &line[line.floor_char_boundary(at.saturating_sub(REACH))..at];
        let rest = &line[at + 1..line.floor_char_boundary(at + REACH)];
        let candidate = match bytes[at] {
            b'=' => after_equals(head, rest),
            b'>' => in_element(head, rest),
            b':' => {
                in_data_source(head, rest).or_else(|| after_user(head, rest)).or_else(|| setting(head, rest))
            }
            letter @ (b'p' | b'P' | b'a' | b't') => after_short_option(head, letter, rest),
            _ => after_space(head, rest),
        };
        if let Some((start, end)) = candidate
            && is_literal(value(start, end))
        {
            found.push(span(line, value(&line[span(line, start).start..], end)));
        }
    }
    found
}

/// Keeps a candidate only if its value fits its name.
fn fitting<'t>(name: &str, candidate: ValueCandidate<'t>) -> ValueCandidate<'t> {
    candidate.filter(|(text, end)| names::is_credential(name, value(text, *end)))
}

/// Splits the name at the end of a text from what precedes it.
fn split_name(head: &str) -> (&str, &str) {
    let name = head
        .bytes()
        .rev()
        .take_while(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
    head.split_at(head.len() - name.count())
}

/// Returns whether a name starts its line, apart from the marks of lists, comments, diffs, `grep` and quoted files.
fn is_first(before: &str) -> bool {
    before.chars().all(|c| " \t-+#;|!<>".contains(c))
        || before.ends_with("=\"")
        || before.ends_with(":  ")
        || before.ends_with("   ")
}

/// Returns the word before a place, and before the quotes that open there.
fn last_word(before: &str) -> &str {
    let before = before.trim_end_matches(['"', '\'', '\\', ' ']);
    before.rsplit([' ', '"', '\'', '`']).next().unwrap_or_default()
}

fn after_equals<'t>(head: &str, rest: &'t str) -> ValueCandidate<'t> {
    let (before, name) = split_name(head);
    if rest.starts_with('=') {
        return None;
    }
    if name.is_empty() || (rest.starts_with(' ') && is_first(before)) {
        return setting(head.trim_ascii_end(), rest);
    }
    if before.ends_with(['?', '&']) || before.ends_with("&amp;") {
        let last = name.rsplit(['-', '_']).next().unwrap_or_default();
        let is_known = IN_QUERIES.iter().any(|known| known.eq_ignore_ascii_case(last));
        return (is_known || names::kind(name).is_some()).then_some((rest, ValueEnd::Query));
    }

    let kind = names::kind(name)?;
    // The commands that kup suggests must work. They have a variable in place of a credential.
    if matches!(last_word(before), "--set" | "--set-file") && !name.contains('.') && !before.contains("helm ")
    {
        return None;
    }
    if is_first(before) && !name.starts_with('-') {
        // A command can follow a variable.
        let is_phrase = kind == NameKind::Password
            && name.contains(char::is_lowercase)
            && !rest.contains(['=', ';', '&', '|']);
        return fitting(name, unquoted(rest, if is_phrase { ValueEnd::Line } else { ValueEnd::Space }));
    }
    fitting(name, argument(rest))
}

/// Finds the value in `name: value` or `name = value`. Error messages have the same form.
fn setting<'t>(head: &str, rest: &'t str) -> ValueCandidate<'t> {
    // Vault numbers its keys.
    let label = head.trim_end_matches(|c: char| c.is_ascii_digit()).trim_ascii_end();
    if label.ends_with("Unseal Key") || label.ends_with("Recovery Key") {
        return argument(rest.trim_ascii_start()).filter(|(text, end)| is_unusual(value(text, *end)));
    }

    // A container's variable appears as `env[DB_PASSWORD].value`.
    let bare = head.trim_end_matches("].value").trim_end_matches(QUOTES);
    let (before, name) = split_name(bare);
    let kind = names::kind(name)?;
    let is_enclosed = bare.len() < head.len();
    if before.ends_with('/') || (is_enclosed && !before.ends_with(['"', '\'', '['])) {
        return None;
    }

    let text = rest.trim_ascii_start();
    let is_header = matches!(last_word(before), "-H" | "--header" | "--header=")
        || name.starts_with("-H")
        || name.starts_with("X-");
    let is_scheme =
        |scheme: &&str| text.get(..scheme.len()).is_some_and(|own| own.eq_ignore_ascii_case(scheme));
    let scheme = SCHEMES.into_iter().find(is_scheme).filter(|_| is_header || name.ends_with("uthorization"));
    // OpenSSL has `-passin pass:PASSWORD`.
    if is_header || scheme.is_some() || last_word(before).starts_with("-pass") {
        return argument(&text[scheme.map_or(0, str::len)..]);
    }
    if text.starts_with(QUOTES) {
        return fitting(name, unquoted(text, ValueEnd::Space));
    }

    // Images and user names also have colons: `auth:v1.2`.
    let is_joined = text.len() == rest.len() && kind != NameKind::Password;
    let word = value(text, ValueEnd::Space);
    if is_joined
        || !names::is_credential(name, word)
        || word.ends_with(':')
        // `kubectl describe secret` prints the size of each key.
        || text[word.len()..].starts_with(" bytes")
        || last_word(before) == "param"
        || last_word(before) == "let"
    {
        return None;
    }

    let is_last = word == value(text, ValueEnd::Line) || text[word.len()..].starts_with(',');
    let starts_line = is_first(before) || before.ends_with(['[', '{']);
    let is_secret = match kind {
        // `passwd` is also a binary that prefixes its messages.
        NameKind::Password if starts_line && !is_last && name != "passwd" => {
            return Some((text, ValueEnd::Line));
        }
        NameKind::Password => (is_last && (starts_line || word != "secret")) || is_unusual(word),
        NameKind::Token => (starts_line && is_last) || is_unusual(word),
        NameKind::Ambiguous => (starts_line && is_last) || (is_unusual(word) && word.ends_with('=')),
    };
    is_secret.then_some((text, ValueEnd::Space))
}

/// Returns whether a word is unlikely to be part of a sentence.
fn is_unusual(word: &str) -> bool {
    let word = word.trim_end_matches('.');
    word.len() >= 16 || (word.len() >= 7 && !word.chars().all(char::is_alphabetic))
}

fn after_space<'t>(head: &str, rest: &'t str) -> ValueCandidate<'t> {
    let is_next_column = rest.starts_with("        ");
    let rest = rest.trim_ascii_start();
    let subject = head.trim_end_matches(" is");
    let (before, name) = split_name(subject);
    if name.starts_with("--") {
        // In a manual, `--token FILE` has no value.
        let has_value = names::kind(name)? != NameKind::Ambiguous && !rest.starts_with('-');
        return fitting(name, argument(rest)).filter(|(text, end)| {
            has_value && !value(text, *end).bytes().all(|byte| byte.is_ascii_uppercase())
        });
    }
    if name == "Bearer" {
        return argument(rest).filter(|(text, end)| is_unusual(value(text, *end)));
    }

    let is_sql = (name == "PASSWORD" && before.ends_with(' '))
        || (name.eq_ignore_ascii_case("by") && last_word(before).eq_ignore_ascii_case("identified"));
    if is_sql && rest.starts_with(QUOTES) {
        return unquoted(rest, ValueEnd::Space);
    }

    // netrc, keepalived, HAProxy and Redis separate a value with a space. Most words need no closer look.
    let starts_line = || is_first(before) && subject == head;
    if !name.ends_with(['d', 's', 'n', 'h', 'w', 'e', 'y', 't'])
        || name.len() < 5
        || before.ends_with('/')
        || rest.starts_with(['=', ':', '-', '('])
    {
        return None;
    }
    let kind = names::kind(name)?;
    let (text, end) = unquoted(rest, ValueEnd::Space)?;
    let word = value(text, end);
    let is_alone = starts_line() && word == value(text, ValueEnd::Line);
    let is_secret = match kind {
        NameKind::Password => {
            let is_login = matches!(
                before.split_whitespace().nth_back(1),
                Some("login" | "machine" | "user" | "neighbor")
            );
            let is_directive = matches!(name, "auth_pass" | "requirepass");
            is_login
                || is_directive
                || (is_alone && !is_next_column)
                || ((is_alone || subject != head) && is_unusual(word))
        }
        NameKind::Token => is_alone && is_unusual(word),
        NameKind::Ambiguous => false,
    };
    fitting(name, is_secret.then_some((text, end)))
}

/// Finds the value of a one-letter option, for the binaries where it is a password.
fn after_short_option<'t>(head: &str, letter: u8, rest: &'t str) -> ValueCandidate<'t> {
    let command = head.strip_suffix(" -")?.rsplit([';', '&', '|']).next()?;
    let words = || command.split([' ', '"', '\'', '`', '=', '/']);
    let is_join = letter == b't'
        && ["k3s agent", "k3s server", "rke2 agent", "rke2 server"]
            .iter()
            .any(|start| command.contains(start));
    if is_join || words().any(|word| PASSWORD_OPTIONS.contains(&(word, letter))) {
        return argument(rest.strip_prefix(' ')?).filter(|(text, _)| !text.starts_with('-'));
    }
    if letter != b'p' {
        return None;
    }

    let is_login = command.contains(" login")
        && words()
            .any(|word| matches!(word, "docker" | "podman" | "nerdctl" | "skopeo" | "helm" | "oc" | "az"));
    if is_login || command.ends_with("sshpass") {
        return argument(rest.trim_ascii_start());
    }
    let is_mysql = words().any(|word| matches!(word, "mysql" | "mysqldump" | "mysqladmin" | "mariadb"));
    if is_mysql && command.contains(" -u") { argument(rest) } else { None }
}

/// Finds the value in `<name>value</name>`.
fn in_element<'t>(head: &str, rest: &'t str) -> ValueCandidate<'t> {
    let (before, name) = split_name(head);
    let end = if before.ends_with('<') { rest.find("</")? } else { return None };
    fitting(name, Some((rest, ValueEnd::Length(end)))).filter(|_| !rest[..end].contains(['<', '"']))
}

/// Finds the password in a data source of Go's MySQL driver: `USER:PASSWORD@tcp(HOST)/DATABASE`.
fn in_data_source<'t>(head: &str, rest: &'t str) -> ValueCandidate<'t> {
    let word = rest.split([' ', '"', '\'']).next()?;
    let end = word.find("@tcp(").or_else(|| word.find("@unix("))?;
    let is_scheme = rest.starts_with("//");
    (!is_scheme && !split_name(head).1.is_empty()).then_some((rest, ValueEnd::Length(end)))
}

/// Finds the password in `-u USER:PASSWORD`. In `docker run -u 1000:1000` and `date -u +%H:%M`, there is no user.
fn after_user<'t>(head: &str, rest: &'t str) -> ValueCandidate<'t> {
    let before = head.trim_end_matches(|c: char| {
        c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '@' | '$' | '{' | '}')
    });
    let user = &head[before.len()..];
    let option = last_word(before);
    let is_joined = user.starts_with("-u") && before.ends_with(' ');
    let is_short = option.strip_prefix('-').is_some_and(|letters| {
        letters.len() <= 5 && letters.ends_with('u') && letters.chars().all(|c| c.is_ascii_alphabetic())
    });
    let is_long = matches!(
        option.trim_end_matches('='),
        "--user" | "--proxy-user" | "--auth" | "--creds" | "--src-creds" | "--dest-creds"
    );
    let is_named = option.ends_with("ETCDCTL_USER=") || before.ends_with("stats auth ");
    if !(is_joined || is_short || is_long || is_named) {
        return None;
    }

    let is_container =
        ["docker ", "podman ", "nerdctl ", "ctr "].iter().any(|binary| before.contains(binary));
    let is_group = is_container && !before.contains(" pull ") && !before.contains(" push ");
    if is_group
        || user.starts_with(|c: char| c.is_ascii_digit())
        || user == "system"
        || rest.starts_with("//")
    {
        return None;
    }
    match before.chars().next_back() {
        Some(quote @ ('"' | '\'')) => Some((rest, ValueEnd::Quote(quote))),
        _ => argument(rest),
    }
}

/// Finds a value in a command line. curl reads `@FILE`.
fn argument(rest: &str) -> ValueCandidate<'_> {
    unquoted(rest, ValueEnd::ShellWord)
        .filter(|(text, end)| !text.starts_with('@') && value(text, *end).len() >= 3)
}

/// Skips the opening quotes of a value, which can be escaped. `end` applies if there are none.
fn unquoted(rest: &str, end: ValueEnd) -> ValueCandidate<'_> {
    let text = rest.trim_start_matches(QUOTES);
    let quotes = &rest[..rest.len() - text.len()];
    let Some(quote) = quotes.chars().next_back() else { return Some((text, end)) };

    // The quote can also close an empty value, or the text around the name.
    let opens = quote != '\\' && !text.starts_with([' ', ',', ':', ']', '}', ';', ')']);
    opens.then_some((text, ValueEnd::Quote(if quotes.contains('\\') { '\\' } else { quote })))
}

/// Returns the value with which a text starts.
fn value(text: &str, end: ValueEnd) -> &str {
    for (at, c) in text.char_indices() {
        let next = &text[at + c.len_utf8()..];
        let ends_word = || {
            next.is_empty()
                || next.starts_with([' ', '"', '\'', '\\', '`', ',', ':', ';', ')', '}', ']', '\x1b'])
        };
        let is_end = match end {
            ValueEnd::Quote('\\') => c == '\\' || (c == '\'' && next.starts_with('\\')),
            ValueEnd::Quote(quote) => {
                (c == quote && !text[..at].ends_with('\\')) || (c == '\\' && next.starts_with("\" "))
            }
            ValueEnd::Length(length) => at == length,
            ValueEnd::ShellWord => "\"'\\` ;&|<>)".contains(c),
            ValueEnd::Query => "\"'\\` ;&|<>)#,".contains(c),
            ValueEnd::Line if c == ' ' => next.starts_with(['#', '(', '/', ' ', '}']),
            ValueEnd::Space | ValueEnd::Line => c == ' ' || ("\"'\\`,;)}".contains(c) && ends_word()),
        };
        if is_end || c.is_control() {
            return &text[..at];
        }
    }
    text
}
