//! Tests of the formatter: the style of its output, and that the meaning of a text does not change.

use std::fmt::Debug;

use expect_test::{Expect, expect};
use proptest::prelude::*;

use super::{STD, run};
use crate::format::format_valid;
use crate::parse::parse;
use crate::span::{FileId, Span};

/// A real playbook to format.
const PLAYBOOK: &str = include_str!("../../../playbooks/kubeadm-minor.kup");

fn format(text: &str) -> String {
    match crate::format("test.kup", text) {
        Ok(text) => text,
        Err(errors) => {
            let errors: String = errors.diagnostics.iter().map(|d| super::line(&errors.sources, d)).collect();
            panic!("{errors}\n{text}")
        }
    }
}

/// Formats a text and checks the properties that every formatted text must have.
fn check(text: &str, expect: Expect) {
    let formatted = format(text);
    expect.assert_eq(&formatted);
    check_unchanged(text, &formatted);
}

/// Checks that formatting is stable and keeps the comments and the syntax tree.
fn check_unchanged(text: &str, formatted: &str) {
    assert_eq!(format_valid(formatted), formatted, "formatted twice:\n{text}");
    assert!(!formatted.contains('\r'), "line ends of:\n{text}");
    assert_eq!(comments(text), comments(formatted), "comments of:\n{text}\nbecame:\n{formatted}");
    assert_eq!(tree(text), tree(formatted), "tree of:\n{text}\nbecame:\n{formatted}");
}

/// Returns the comments of a text without their white space.
fn comments(text: &str) -> Vec<String> {
    let (mut found, mut rest) = (Vec::new(), text);
    while let Some(at) = rest.find(['"', '#']) {
        rest = &rest[at..];
        let end = if let Some(raw) = rest.strip_prefix("\"\"\"") {
            raw.find("\"\"\"").map_or(rest.len(), |end| end + 6)
        } else if rest.starts_with('"') {
            let mut escaped = true;
            let end = rest.find(|c| {
                let ends = c == '\n' || (c == '"' && !escaped);
                escaped = c == '\\' && !escaped;
                ends
            });
            end.map_or(rest.len(), |end| end + 1)
        } else {
            let end = rest.find('\n').unwrap_or(rest.len());
            found.push(rest[..end].split_whitespace().collect::<Vec<_>>().concat());
            end
        };
        rest = &rest[end..];
    }
    found
}

/// Prints the syntax tree of a text with words instead of spans, so that two texts can be compared.
fn tree(text: &str) -> String {
    let (file, found) = parse(FileId(0), text);
    assert!(found.is_empty(), "{found:?}\n{text}");
    without_spans(&file, |span| {
        let piece = &text[span.start as usize..span.end as usize];
        // A span that contains other spans is not compared as a whole, but through its parts.
        match piece.contains(['"', '{', '#', '(', '[', '=', ',']) {
            true => "_".to_string(),
            false => piece.split_whitespace().collect::<Vec<_>>().concat(),
        }
    })
}

fn without_spans(value: &impl Debug, name: impl Fn(Span) -> String) -> String {
    let drawn = format!("{value:?}");
    let mut out = String::new();
    let mut rest = drawn.as_str();
    while let Some((before, after)) = rest.split_once("Span { file: FileId(") {
        let (numbers, more) = after.split_once(" }").expect("a span ends");
        let numbers: Vec<u32> =
            numbers.split(|c: char| !c.is_ascii_digit()).filter_map(|number| number.parse().ok()).collect();
        out.push_str(before);
        out.push_str(&name(Span { file: FileId(numbers[0]), start: numbers[1], end: numbers[2] }));
        rest = more;
    }
    out.push_str(rest);
    // The offset at which a task starts is not part of its meaning.
    let mut pieces = out.split(", start: ");
    let first = pieces.next().unwrap_or_default().to_string();
    pieces.fold(first, |out, piece| out + piece.trim_start_matches(|c: char| c.is_ascii_digit()))
}

/// Prints the program of a text without the spans of its parts.
fn program(text: &str) -> String {
    let checked = run(&[("test.kup", text)]);
    let program = without_spans(&checked.program.expect("a valid playbook"), |_| String::new());
    // A step also contains its source text, whose white space can differ.
    program
        .split(' ')
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .concat()
        .replace(",]", "]")
        .replace(",}", "}")
}

#[test]
fn tabs_become_spaces_except_in_strings() {
    check(
        "playbook\t\"a\tb\"\nstage s {\n\teach node in workers {\n\t\tdrain\tgrace=2m\t# why\n\t}\n}\n",
        expect![[r#"
            playbook "a	b"

            stage s {
              each node in workers {
                drain grace=2m  # why
              }
            }
        "#]],
    );
}

#[test]
fn items_are_separated_by_blank_lines_except_short_ones() {
    check(
        "# What it is.\nuse std/etcd,std/run\nplaybook \"p\"\nparam a:number=1\nparam long_name : refuse|delete = refuse# which\n\n\n\n\
         stage a{drain}\nstage b { drain }\nstage c {\ndrain\n}\n# of d\nstage d {}\non failure{abort}",
        expect![[r#"
            # What it is.
            use std/etcd, std/run

            playbook "p"

            param a:         number          = 1
            param long_name: refuse | delete = refuse  # which

            stage a { drain }
            stage b { drain }

            stage c {
              drain
            }

            # of d
            stage d {}

            on failure { abort }
        "#]],
    );
}

#[test]
fn comments_stay_with_their_lines() {
    check(
        "#!/usr/bin/kup\n#one\n\n# of the stage\nstage a {#first\n      # above\n drain   # beside\n uncordon grace=1s # too\n\n\n\
         # last\n}# end\n# after\n\nstage b { each n in nodes where a == 1 and b == 2 and c == 3 and d == 4 and eeeeeeeee == 5 { # far\n x # near\n } }\n# the end",
        expect![[r#"
            #!/usr/bin/kup
            # one

            # of the stage
            stage a {  # first
              # above
              drain              # beside
              uncordon grace=1s  # too

              # last
            }  # end
            # after

            stage b {
              each n in nodes where a == 1 and b == 2 and c == 3 and d == 4 and eeeeeeeee == 5 {  # far
                x  # near
              }
            }
            # the end
        "#]],
    );
}

#[test]
fn a_long_step_has_one_line_for_each_argument() {
    let name = "a_rather_long_value_that_takes_its_room";
    check(
        &format!(
            "stage s {{\n  wait healthy {name}\n  grace=10s   limit=20m\n  wait healthy one={name} two={name} three={name}\n\
             \x20 wait healthy one={name} two={name} three={name} {{ timeout 3m }}\n  say one=1 # why\n\n # more\n two=2\n}}"
        ),
        expect![[r#"
            stage s {
              wait healthy a_rather_long_value_that_takes_its_room grace=10s limit=20m
              wait healthy
                  one=a_rather_long_value_that_takes_its_room
                  two=a_rather_long_value_that_takes_its_room
                  three=a_rather_long_value_that_takes_its_room
              wait healthy
                  one=a_rather_long_value_that_takes_its_room
                  two=a_rather_long_value_that_takes_its_room
                  three=a_rather_long_value_that_takes_its_room {
                timeout 3m
              }
              say
                  one=1  # why
                  # more
                  two=2
            }
        "#]],
    );
}

#[test]
fn else_is_on_the_line_of_the_closing_brace() {
    check(
        "stage s {\nif a { b }\nelse if not(c) {\n}\nelse { d }\nif a { b } else { c }\nif a {\n b\n} # why\nelse {\n c }\n}",
        expect![[r#"
            stage s {
              if a {
                b
              } else if not (c) {} else {
                d
              }
              if a { b } else { c }
              if a {
                b
              }  # why
              else {
                c
              }
            }
        "#]],
    );
}

#[test]
fn operators_have_spaces_and_brackets_have_none() {
    check(
        "stage s {\n each n in nodes-x where a==1 and(b<=v1.34 or not c)and(d+e)- f!=2 batch=[ 1,5 , 20%, ] { x }\n\
         if label( \"a\" )in[ \"b\" ] { each n in first( x ) { y n.zone, w } }\n each n in a { x { retry 2  backoff 2.5s..1m } } }",
        expect![[r#"
            stage s {
              each n in nodes-x where a == 1 and (b <= v1.34 or not c) and (d + e) - f != 2 batch=[1, 5, 20%] { x }
              if label("a") in ["b"] { each n in first(x) { y n.zone, w } }
              each n in a { x { retry 2 backoff 2.5s..1m } }
            }
        "#]],
    );
}

#[test]
fn a_named_argument_in_a_default_has_no_spaces() {
    check(
        "playbook \"p\"\nparam target: version=first(hops(to=v1.34.2))\ntask go (node: node=here; to: version=first(hops(to=v1.34.2))) { run command \"a\" }\n",
        expect![[r#"
            playbook "p"

            param target: version = first(hops(to=v1.34.2))

            task go (node: node = here; to: version = first(hops(to=v1.34.2))) { run command "a" }
        "#]],
    );
}

#[test]
fn brackets_are_broken_only_if_necessary() {
    let name = "a_rather_long_value_that_takes_its_room";
    check(
        &format!(
            "task do it(node:node=here,list:[string]={name};a:refuse|delete=refuse,b:duration?,c:string=\"x\"){{ x }}\n\
             param l: [string] = [\"{name}\", \"{name}\", # second\n \"{name}\"]\n\
             stage s {{ each x in [\"{name}\", \"{name}\", \"{name}\"] batch=2 {{ y }} }}\n\
             use ./{name}, ./{name},./{name}, # why\n ./x"
        ),
        expect![[r#"
            task do it (
              node: node = here,
              list: [string] = a_rather_long_value_that_takes_its_room;
              a: refuse | delete = refuse,
              b: duration?,
              c: string = "x"
            ) {
              x
            }

            param l: [string] = [
              "a_rather_long_value_that_takes_its_room",
              "a_rather_long_value_that_takes_its_room",  # second
              "a_rather_long_value_that_takes_its_room",
            ]

            stage s {
              each x in [
                "a_rather_long_value_that_takes_its_room",
                "a_rather_long_value_that_takes_its_room",
                "a_rather_long_value_that_takes_its_room",
              ] batch=2 {
                y
              }
            }

            use ./a_rather_long_value_that_takes_its_room, ./a_rather_long_value_that_takes_its_room,
                ./a_rather_long_value_that_takes_its_room,  # why
                ./x
        "#]],
    );
}

#[test]
fn let_has_spaces_around_its_equals_sign() {
    // The formatter does not need to know the meaning of a statement.
    let text = "stage s {\nlet x=run command \"a\" unless=\"b\"\nwhen x.wanted{ reboot }\n}\ntest \"t\" { on sim(3+5@v1.33.4)\n}\n";
    let formatted = format_valid(text);
    expect![[r#"
        stage s {
          let x = run command "a" unless="b"
          when x.wanted { reboot }
        }

        test "t" {
          on sim(3+5@v1.33.4)
        }
    "#]]
    .assert_eq(&formatted);
    assert_eq!(format_valid(&formatted), formatted);
}

#[test]
fn clauses_of_a_native_task_are_aligned() {
    check(
        "native task x y(;a:b=here)\n changes node # what\n\n    # of needs\n needs a(b),c(d,e) if not f in g,\n  h(node)\n undo none \"no\" if a==b\n prepares\n preflight\n \
         # below\n\nnative task z () # none\n reads",
        expect![[r#"
            native task x y (; a: b = here)
              changes  node  # what
              # of needs
              needs    a(b), c(d, e) if not f in g, h(node)
              undo     none "no" if a == b
              prepares
              preflight
            # below

            native task z ()  # none
              reads
        "#]],
    );
}

#[test]
fn multiline_strings_are_indented_with_their_step() {
    check(
        "stage s {\nrun command \"\"\"\n  a\n    b\n\n  c\n\"\"\" on=local {long}\n\trun command \"\"\"x\n y\"\"\"\n}",
        expect![[r#"
            stage s {
              run command """
                a
                  b

                c
              """ on=local { long }
              run command """x
             y"""
            }
        "#]],
    );
}

#[test]
fn windows_line_ends_and_byte_order_marks_are_removed() {
    check(
        "\u{feff}playbook \"p\"\r\n\r\n\r\nstage s {\r\n\tx # why\r\n}\r\n",
        expect![[r#"
        playbook "p"

        stage s {
          x  # why
        }
    "#]],
    );
    check("", expect![""]);
    check(
        "\n\n# only this",
        expect![[r#"
        # only this
    "#]],
    );
}

#[test]
fn a_text_with_syntax_errors_is_not_formatted() {
    let errors = crate::format("test.kup", "playbook \"p\"\nstage s {\n  drain @\n").unwrap_err();
    let drawn: String = errors.diagnostics.iter().map(|d| super::line(&errors.sources, d)).collect();
    expect![[r#"
        3:9 `@` K0101 expected the end of the line, `{`, an argument or a value, found `@`
        2:9 `{` K0102 a `}` is missing
            add a `}` where the block ends
    "#]]
    .assert_eq(&drawn);
}

#[test]
fn formatting_takes_linear_time() {
    // If any part were quadratic, this test would take minutes.
    let comments = "# c\n".repeat(20_000);
    let steps = "run command \"x\" on=local # c\n".repeat(20_000);
    format_valid(&format!("{comments}stage s {{\n{comments}{steps}}}\n"));
    format_valid(&format!("stage s {{ {} }}", "x ".repeat(20_000)));
    format_valid(&format!("stage s {{ each n in [{}] {{ x }} }}", "a, ".repeat(20_000)));
    format_valid(&format!("stage s {{\n x a=({}) }}", "(a,\n".repeat(60) + &")".repeat(60)));
}

/// Random choices that are read from bytes, so that proptest can shrink them. After the last byte, the result
/// is always the first choice.
struct Choices<'d>(std::slice::Iter<'d, u8>);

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
fn shuffled(text: &str, choices: &mut Choices<'_>) -> String {
    let (mut out, mut rest, mut brackets) = (String::new(), text, 0);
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
struct Generator<'d>(Choices<'d>);

impl Generator<'_> {
    fn file(&mut self) -> String {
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

#[test]
fn records_have_spaces_in_their_braces_and_long_ones_one_line_for_each_field() {
    let one =
        "playbook \"p\"\n\nparam registry: { host: string, port: number? } = { host: \"a\", port: 5000 }\n";
    assert_eq!(format(one), one);
    check(
        "playbook \"p\"\nparam a:{x:number,y:{z:[string]}?}={x:1,y:{z:[\"a\"],},}\nparam b: {} = {  }\n\
         stage s {\n  if {a:1}.a=={a:2}.a { go of={ a :1 }, {a:2} x=[{a:1}] { timeout 1m } }\n  each x in {a:nodes}.a {}\n}\n",
        expect![[r#"
            playbook "p"

            param a: { x: number, y: { z: [string] }? } = { x: 1, y: { z: ["a"] } }
            param b: {}                                 = {}

            stage s {
              if { a: 1 }.a == { a: 2 }.a { go of={ a: 1 }, { a: 2 } x=[{ a: 1 }] { timeout 1m } }
              each x in { a: nodes }.a {}
            }
        "#]],
    );
    check(
        "playbook \"p\"\nstage s {\n  go of={ first: \"a text that is not short\", second: \"another one, and it is longer than that\", third: 3, fourth: [4] } { timeout 1m }\n}\n",
        expect![[r#"
            playbook "p"

            stage s {
              go
                  of={
                    first: "a text that is not short",
                    second: "another one, and it is longer than that",
                    third: 3,
                    fourth: [4],
                  } {
                timeout 1m
              }
            }
        "#]],
    );
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn formatting_a_playbook_keeps_its_tree(bytes in prop::collection::vec(any::<u8>(), 0..900)) {
        let text = shuffled(PLAYBOOK, &mut Choices(bytes.iter()));
        check_unchanged(&text, &format_valid(&text));
    }

    #[test]
    fn formatting_a_module_keeps_its_tree(which in 0..STD.len(), bytes in prop::collection::vec(any::<u8>(), 0..900)) {
        let text = shuffled(STD[which].1, &mut Choices(bytes.iter()));
        check_unchanged(&text, &format_valid(&text));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 6, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn formatting_a_playbook_keeps_its_program(bytes in prop::collection::vec(any::<u8>(), 0..900)) {
        let text = shuffled(PLAYBOOK, &mut Choices(bytes.iter()));
        prop_assert_eq!(program(&text), program(&format_valid(&text)));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn formatting_a_random_program_keeps_its_tree_and_its_comments(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        let text = Generator(Choices(bytes.iter())).file();
        check_unchanged(&text, &format_valid(&text));
    }
}

#[test]
fn an_extension_is_formatted() {
    check(
        "playbook   std/kubeadm-minor\nset  batch=3   canary=2\nat drain   where pool==\"web\"{timeout  slow}\n",
        expect![[r#"
            playbook std/kubeadm-minor

            set batch=3 canary=2

            at drain where pool == "web" { timeout slow }
        "#]],
    );
}
