//! Tests of the formatter: the style of its output, and that the meaning of a text does not change.

mod generator;

use std::fmt::Debug;

use expect_test::{Expect, expect};
use proptest::prelude::*;

use self::generator::{Choices, Generator, shuffled};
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
    let mut found = Vec::new();
    let mut rest = text;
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
        2:9 `{` K0102 unclosed `{`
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
