//! The shell scripts that kup sends to nodes. Each one is a file, so that shellcheck reads it and a test can run it.

/// A script that runs as `sh -c CODE NAME ARGUMENTS...`. It gets all values as arguments, so the shell never interprets them.
pub struct ShellScript {
    shell: &'static str,
    /// The value of `$0`. The simulator knows a script by it, and the errors of the shell begin with it.
    name: &'static str,
    /// The content of the file.
    text: &'static str,
}

impl ShellScript {
    /// Returns a script for `sh`, which is dash on Debian and bash on Red Hat.
    pub const fn sh(name: &'static str, text: &'static str) -> ShellScript {
        ShellScript { shell: "sh", name, text }
    }

    /// Returns a script that needs bash.
    pub const fn bash(name: &'static str, text: &'static str) -> ShellScript {
        ShellScript { shell: "bash", name, text }
    }

    /// Returns its name.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Returns its file, with the comments.
    pub fn text(&self) -> &'static str {
        self.text
    }

    /// Returns the words of the command that runs the script with these arguments.
    pub fn argv(&self, args: &[&str]) -> Vec<String> {
        let mut argv = vec![self.shell.to_string(), "-c".to_string(), code(self.text), self.name.to_string()];
        argv.extend(args.iter().map(|arg| arg.to_string()));
        argv
    }
}

/// Returns a script as a node gets it: without empty lines and lines of comment, and with each chain of `&&`, `||` or `|` on one
/// line. sudo and systemd write the whole command to their logs.
pub fn code(text: &str) -> String {
    let mut code = String::with_capacity(text.len());
    for line in text.lines() {
        let trimmed = line.trim_start();
        if trimmed.is_empty() || trimmed.starts_with('#') {
            continue;
        }

        if code.ends_with("&&") || code.ends_with('|') {
            code.push(' ');
            code.push_str(trimmed);
            continue;
        }
        if !code.is_empty() {
            code.push('\n');
        }
        code.push_str(line);
    }
    code
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_gets_the_code_without_comments_and_the_values_as_arguments() {
        let text = "# What it does.\na \"${1#x}\" &&\n  b |\n  c\n\nif d; then\n  # Why.\n  e\nfi\n";
        let code = "a \"${1#x}\" && b | c\nif d; then\n  e\nfi";
        assert_eq!(ShellScript::sh("kup-x", text).argv(&["a b"]), ["sh", "-c", code, "kup-x", "a b"]);
    }
}
