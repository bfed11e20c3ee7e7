//! Makes random playbooks, and random layouts of a playbook, for the tests of the formatter.

/// Random choices that are read from bytes, so that proptest can shrink them. After the last byte, the result
/// is always the first choice.
pub(super) struct Choices<'d>(pub(super) std::slice::Iter<'d, u8>);

impl Choices<'_> {
    fn below(&mut self, limit: usize) -> usize {
        self.0.next().map_or(0, |b| *b as usize % limit)
    }

    fn one<'p>(&mut self, pieces: &[&'p str]) -> &'p str {
        pieces[self.below(pieces.len())]
    }

    /// Returns optional white space between two tokens on the same line.
    fn blanks(&mut self) -> &'static str {
        self.one(&["", " ", "", "   ", "\t"])
    }

    /// Returns the end of a line: blanks, a comment, empty lines, more comments and an indentation.
    fn line_end(&mut self) -> String {
        let mut out = self.one(&["", "", " ", " # beside", "#beside", "  ## beside \t"]).to_string();
        for _ in 0..=self.below(3) {
            out += self.one(&["\n", "\n", "\n\n\n", "\n  # on its own", "\n\n## one\n# two\n", "\r\n"]);
        }
        out + "\n" + self.one(&["  ", "", " ", "\t", "      "])
    }

    /// Returns any white space at a position where a line break is allowed.
    fn white_space(&mut self) -> String {
        if self.below(4) == 1 { self.line_end() } else { self.blanks().to_string() }
    }
}

/// Changes the white space, the indentation, the empty lines and the comments between the tokens of a text.
pub(super) fn shuffled(text: &str, choices: &mut Choices<'_>) -> String {
    let mut out = String::new();
    let mut rest = text;
    let mut brackets = 0;
    while let Some(c) = rest.chars().next() {
        let blanks = rest.len() - rest.trim_start_matches([' ', '\n']).len();
        if c == '"' {
            let end = if let Some(raw) = rest.strip_prefix("\"\"\"") {
                raw.find("\"\"\"").unwrap() + 6
            } else {
                rest[1..].find('"').unwrap() + 2
            };
            out.push_str(&rest[..end]);
            rest = &rest[end..];
        } else if c == '#' {
            let end = rest.find('\n').unwrap();
            out.push_str(&rest[..end]);
            rest = &rest[end..];
        } else if blanks > 0 {
            let indented = rest[..blanks].ends_with(' ');
            if rest[..blanks].contains('\n') {
                let nl = choices.line_end();
                // A clause of a native task must be indented.
                out.push_str(if indented { &nl } else { nl.trim_end_matches([' ', '\t']) });
                if indented {
                    out.push(' ');
                }
            } else {
                out.push_str(choices.one(&[" ", " ", "  ", "\t"]));
            }
            rest = &rest[blanks..];
        } else {
            out.push(c);
            rest = &rest[c.len_utf8()..];
            // A `(` after a space starts the parameters of a task. Line breaks are allowed next to their
            // commas.
            let depth = if out[..out.len() - 1].ends_with(char::is_alphanumeric) { 2 } else { 1 };
            match c {
                '(' => brackets += depth,
                ')' => brackets = 0,
                _ => {}
            }
            if c == '{' || (brackets == 1 && matches!(c, '(' | ',' | ';')) {
                out.push_str(&choices.white_space());
            }
        }
    }
    out
}

/// Generates random programs from the items, statements and expressions of the grammar.
pub(super) struct Generator<'d>(pub(super) Choices<'d>);

impl Generator<'_> {
    pub(super) fn file(&mut self) -> String {
        let mut out = self.0.one(&["", "\n", "# head", "\u{feff}", "#!/bin/kup\n\n# head"]).to_string();
        if !matches!(out.as_str(), "" | "\u{feff}") {
            out += "\n";
        }
        for _ in 0..=self.0.below(7) {
            out += &self.item();
            out += self.0.line_end().trim_end_matches([' ', '\t']);
        }
        out
    }

    fn item(&mut self) -> String {
        let s = self.0.blanks();
        match self.0.below(8) {
            0 => format!("stage {}{s}{}", self.0.one(&["a", "b after c", "d after e,f , g"]), self.block(3)),
            1 => {
                let more = self.0.one(&["./a", "../b-c/d", "std/kubeadm"]);
                format!("use std/etcd{s},{}{more}", self.0.white_space())
            }
            2 => format!(
                "playbook \"x ${{y}}\"{}",
                if s.is_empty() { String::new() } else { format!("{s}{}", self.block(0)) }
            ),
            3 => format!("param {}", self.param()),
            4 => format!("task {}{s}({}){s}{}", self.0.one(&["x", "x y z"]), self.params(), self.block(2)),
            5 => {
                let mut out = format!("native task x{s}({})", self.params());
                for _ in 0..self.0.below(4) {
                    out += &self.0.line_end();
                    out += " ";
                    out += &self.clause();
                }
                out
            }
            6 => format!("on {}{s}{}", self.0.one(&["failure", "stage  s done"]), self.block(1)),
            _ => format!("param {}", self.param()),
        }
    }

    fn params(&mut self) -> String {
        let mut out = self.0.white_space();
        for i in 0..self.0.below(4) {
            if i > 0 {
                out += if i == 1 { ";" } else { "," };
                out += &self.0.white_space();
            }
            out += &self.param();
            out += &self.0.white_space();
        }
        out
    }

    fn param(&mut self) -> String {
        let s = self.0.blanks();
        let ty = self.0.one(&["node", "[string]", "refuse|delete", "a | b |c?", "[ [x] ]?"]);
        let default = match self.0.below(2) {
            0 => String::new(),
            _ => format!("{s}={}{}", self.0.blanks(), self.expr(2, false)),
        };
        format!("{}{s}:{}{ty}{default}", self.0.one(&["p", "some_name", "v2"]), self.0.blanks())
    }

    fn clause(&mut self) -> String {
        let claim = self.0.one(&["drained(node)", "a( b ,c ) if x in y", "done()"]);
        match self.0.below(6) {
            0 => self
                .0
                .one(&["reads", "changes node", "disrupts   node", "prepares", "long", "timeout 5m"])
                .to_string(),
            1 => format!("needs {claim}"),
            2 => format!("ensures  {claim},{}{claim}", self.0.white_space()),
            3 => format!("undo none \"x\" if {}", self.expr(2, false)),
            4 => format!("undo {}", self.0.one(&["itself", "uncordon node", "x y=z if a"])),
            _ => "retry 3 backoff 1s..2.5m".to_string(),
        }
    }

    fn block(&mut self, depth: usize) -> String {
        let count = self.0.below(4);
        if count == 1 && self.0.below(2) == 0 {
            return format!("{{{}{}{}}}", self.0.blanks(), self.stmt(depth), self.0.blanks());
        }
        let mut out = format!("{{{}", self.0.white_space());
        for _ in 0..count {
            out += &self.stmt(depth);
            out += &self.0.line_end();
        }
        out + "}"
    }

    fn stmt(&mut self, depth: usize) -> String {
        let s = self.0.blanks();
        match self.0.below(if depth == 0 { 3 } else { 7 }) {
            0 => self.step(),
            1 => {
                let policy = [
                    "timeout 10m",
                    "retry 3",
                    "retry  2 backoff 1s..1m",
                    "long",
                    "name \"x\"",
                    "allow no-skew \"y\"",
                ];
                self.0.one(&policy).to_string()
            }
            2 => {
                format!("{} {}", self.step(), if depth == 0 { "{ long }".to_string() } else { self.block(0) })
            }
            3 => {
                let order = self.0.one(&["", " order by gpu last", " order  by gpu last,zone"]);
                let mut head = format!("each n in {}{order}", self.expr(2, false));
                for name in ["batch", "canary"].into_iter().take(self.0.below(3)) {
                    head += &self.gap();
                    head += &format!("{name}={}", self.expr(1, true));
                }
                format!("{head}{s}{}", self.block(depth - 1))
            }
            4 => {
                let mut out = format!("if {}{s}{}", self.expr(2, false), self.block(depth - 1));
                if self.0.below(2) == 1 {
                    let w = self.0.white_space();
                    out += &format!("{w}else if {}{s}{}", self.expr(1, false), self.block(depth - 1));
                }
                if self.0.below(2) == 1 {
                    out += &format!("{}else{s}{}", self.0.white_space(), self.block(depth - 1));
                }
                out
            }
            5 => format!("parallel{s}{}", self.block(depth - 1)),
            _ => format!("undo{s}{}", self.block(depth - 1)),
        }
    }

    /// Returns the white space before `name=value`: blanks or a line break.
    fn gap(&mut self) -> String {
        if self.0.below(3) == 1 { self.0.line_end() } else { self.0.one(&[" ", "  "]).to_string() }
    }

    fn step(&mut self) -> String {
        let verbs = [
            "drain",
            "wait healthy",
            "install kubelet,kubectl",
            "x , y",
            "run command node.zone",
            "kube-proxy",
        ];
        let mut out = self.0.one(&verbs).to_string();
        if self.0.below(3) == 1 {
            out += &format!(" {}", self.text());
        }
        for name in ["to", "node", "a_rather_long_name_of_an_argument"].into_iter().take(self.0.below(4)) {
            out += &self.gap();
            out += &format!("{name}={}", self.expr(1, true));
            if self.0.below(4) == 1 {
                out += &format!("{},{}{}", self.0.blanks(), self.0.blanks(), self.expr(0, true));
            }
        }
        out
    }

    fn text(&mut self) -> String {
        let texts = [
            "\"x\"",
            "\"a # b \\\" ${c + 1} {\"",
            "\"\"\"\n    a\n\n      b # c\n  \"\"\"",
            "\"\"\"raw \"x\" \"\"\"",
            "\"\"\"\r\n\ta\r\n b\n     \"\"\"",
            "\"some text that is so long that a line has hardly any room for more of it\"",
        ];
        self.0.one(&texts).to_string()
    }

    /// Returns an expression. If `tight` is true, no operator can follow it.
    fn expr(&mut self, depth: usize, tight: bool) -> String {
        let s = self.0.blanks();
        let plain = ["x", "10%", "v1.34.2-rc.1+k3s", "node.zone", "2.5s", "first(x)", "true"];
        match self.0.below(if depth == 0 { 2 } else { 6 }) {
            0 => self.0.one(&plain).to_string(),
            1 => self.text(),
            2 => {
                let mut out = format!("[{}", self.0.white_space());
                for i in 0..self.0.below(4) {
                    if i > 0 {
                        out += &format!("{},{}", self.0.white_space(), self.0.white_space());
                    }
                    out += &self.in_brackets(depth - 1);
                }
                out + &self.0.white_space() + "]"
            }
            3 => format!(
                "f({}{}{},{}y)",
                self.0.white_space(),
                self.in_brackets(depth - 1),
                self.0.white_space(),
                self.0.white_space()
            ),
            4 if !tight => {
                // A `+` without spaces would become part of a version.
                let op = self.0.one(&["==", "!=", "<=", "<", " and ", " in ", " where not ", " +", " - "]);
                format!("{}{s}{op}{s}{}", self.expr(depth - 1, false), self.expr(0, true))
            }
            _ => format!("({}{}{})", self.0.white_space(), self.in_brackets(depth - 1), self.0.white_space()),
        }
    }

    /// Returns an expression in brackets, in which line breaks are allowed next to operators.
    fn in_brackets(&mut self, depth: usize) -> String {
        match self.0.below(3) {
            1 => format!(
                "{}{} or {}{}",
                self.expr(depth, false),
                self.0.white_space(),
                self.0.white_space(),
                self.expr(0, true)
            ),
            _ => self.expr(depth, false),
        }
    }
}
