//! One mistake in each test: its message, its position and its hint.

use expect_test::expect;

use super::{check, steps};

#[test]
fn a_mistyped_verb_suggests_a_similar_one() {
    steps(
        "each node in workers { drian }",
        expect![[r#"
        3:24 `drian` K0201 unknown verb `drian`
            did you mean `drain`?
    "#]],
    );
}

#[test]
fn a_verb_with_two_words_is_compared_as_a_whole() {
    steps(
        "wait helthy cluster",
        expect![[r#"
        3:6 `helthy` K0201 unknown verb `wait helthy`
            did you mean `wait healthy`?
    "#]],
    );
}

#[test]
fn the_first_words_of_a_verb_suggest_the_whole_verb() {
    steps(
        "each node in workers { kubeadm\n wait\n check nodes }",
        expect![[r#"
            3:24 `kubeadm` K0201 unknown verb `kubeadm`
                did you mean `kubeadm upgrade plan`?
            4:2 `wait` K0201 unknown verb `wait`
                verbs that start with `wait`: `wait applications`, `wait approval`, `wait gpus`, `wait healthy`, `wait pods` and `wait until`
            5:2 `check nodes` K0201 unknown verb `check nodes`
                did you mean `check nodes ready`?
        "#]],
    );
}

#[test]
fn an_unknown_verb_without_a_similar_one_gets_a_general_hint() {
    steps(
        "run command \"x\" on=local\nfrobnicate the cluster",
        expect![[r#"
            4:1 `frobnicate` K0201 unknown verb `frobnicate`
                `kup doc verbs` lists all verbs; `use` imports a module's verbs
        "#]],
    );
}

#[test]
fn each_mistake_has_its_own_diagnostic() {
    check(
        "playbook \"p\"\nparam target version\nstage a {\n  drain @\n}\nstage b {\n  run command \"x\" on=locl\n}\n",
        expect![[r#"
            2:14 `version` K0101 expected `:`, found `version`
            4:9 `@` K0101 expected the end of the line, `{`, an argument or a value, found `@`
            7:22 `locl` K0202 unknown name `locl`
                did you mean `local`?
        "#]],
    );
}

#[test]
fn an_unknown_argument_suggests_a_similar_one_or_lists_all() {
    steps(
        "each node in workers {\n drain grce=2m\n drain speed=3\n}",
        expect![[r#"
            4:8 `grce` K0203 `drain` has no argument `grce`
                did you mean `grace`?
            5:8 `speed` K0203 `drain` has no argument `speed`
                `drain` takes `node`, `grace`, `emptydir`, `unmanaged`, `surge`, `balancer_wait`, `repairs_kubelet`, `job_wait`, `job_selector`, `bypass_pdbs`, `marks_for_balancers`, `marks_for_autoscalers`, `tests_admission`, `pulls_images` and `orders_injectors`
        "#]],
    );
}

#[test]
fn a_wrong_type_shows_an_example() {
    steps(
        "each node in workers { drain grace=10% }",
        expect![[r#"
            3:36 `10%` K0301 expected a duration, found a percentage
                try a value such as `10m`
        "#]],
    );
}

#[test]
fn an_unknown_member_lists_the_members() {
    steps(
        "each node in workers { drain emptydir=delet\n drain emptydir=banana }",
        expect![[r#"
        3:39 `delet` K0302 `delet` is not one of `refuse | delete`
            did you mean `delete`?
        4:17 `banana` K0302 `banana` is not one of `refuse | delete`
            choose one of `refuse` or `delete`
    "#]],
    );
}

#[test]
fn a_missing_argument_shows_its_name_and_type() {
    check(
        "use std/etcd\nplaybook \"p\"\nstage s { etcd snapshot }",
        expect![[r#"
            3:11 `etcd snapshot` K0303 `etcd snapshot` requires `into` (a path)
                add `into="./file"`
        "#]],
    );
}

#[test]
fn here_needs_a_loop_over_nodes() {
    steps(
        "drain",
        expect![[r#"
            3:1 `drain` K0303 `drain` requires `node` outside an `each` over nodes
                move the step into `each node in workers { }`, or pass a node: `node=...`
        "#]],
    );
}

#[test]
fn an_argument_can_require_its_name() {
    check(
        "use std/etcd\nplaybook \"p\"\nstage s { etcd snapshot \"./x\" }",
        expect![[r#"
            3:25 `"./x"` K0306 argument `into` of `etcd snapshot` must be passed by name
                write `into=...`
        "#]],
    );
}

#[test]
fn too_many_arguments_show_the_limit() {
    steps(
        "each node in workers { uncordon node node }",
        expect![[r#"
            3:38 `node` K0304 `uncordon` takes only one positional argument
        "#]],
    );
}

#[test]
fn two_steps_on_one_line_need_two_lines() {
    steps(
        "each node in workers { drain grace=1m uncordon\n uncordon node wait healthy }",
        expect![[r#"
            3:39 `uncordon` K0305 positional argument after a named argument
                `uncordon` starts a new step; move it to a separate line
            4:16 `wait` K0304 `uncordon` takes only one positional argument
                `wait` starts a new step; move it to a separate line
        "#]],
    );
}

#[test]
fn yaml_has_its_own_message() {
    steps(
        "- name: drain the node\nuncordon node=local",
        expect![[r#"
            3:1 `- name: drain the node` K0112 playbooks are not YAML
                write a step as a verb with arguments: `drain node`
        "#]],
    );
    check(
        "- hosts: all\n  tasks:\n    - name: x\n",
        expect![[r#"
            1:1 `- hosts: all` K0112 playbooks are not YAML
                write a step as a verb with arguments: `drain node`
        "#]],
    );
}

#[test]
fn a_call_with_parentheses_has_its_own_message() {
    steps(
        "each node in workers { drain(node) }",
        expect![[r#"
            3:24 `drain(node)` K0112 steps are called without parentheses
                write `drain node`
        "#]],
    );
}

#[test]
fn units_in_words_have_their_own_message() {
    steps(
        "each node in workers {\n drain { timeout 10 minutes }\n drain grace=10 minutes\n}",
        expect![[r#"
            4:18 `10 minutes` K0112 remove the space between the number and its unit
                write `10m`
            5:14 `10 minutes` K0112 remove the space between the number and its unit
                write `10m`
        "#]],
    );
}

#[test]
fn a_version_without_its_v_has_its_own_message() {
    check(
        "playbook \"p\"\nparam v: version = 1.34.2\nstage s { run command \"${v}\" on=local }",
        expect![[r#"
        2:20 `1.34.2` K0107 `1.34.2` is not a number; if it is a version, write `v1.34.2`
    "#]],
    );
}

#[test]
fn typographic_quotes_have_their_own_message() {
    steps(
        "run command \u{201c}x\u{201d} on=local",
        expect![[r#"
            3:13 `“` K0112 these are typographic quotes
                use straight quotes: `"`
        "#]],
    );
}

#[test]
fn single_quotes_have_their_own_message() {
    steps(
        "run command 'x' on=local",
        expect![[r#"
        3:13 `'` K0112 strings need double quotes
            write `"..."`
    "#]],
    );
}

#[test]
fn spaces_around_an_equals_sign_have_their_own_message() {
    steps(
        "run command \"x\" on = local\nif 1 = 2 { }",
        expect![[r#"
            3:20 `=` K0112 unexpected space around `=`
                write `on=local`
            4:6 `=` K0112 `=` is not a comparison
                write `==`
        "#]],
    );
}

#[test]
fn commas_between_arguments_have_their_own_message() {
    steps(
        "run command \"x\" on=local, unless=\"y\"",
        expect![[r#"
            3:25 `,` K0112 arguments are not separated by commas
                use a space: `... unless=...`
        "#]],
    );
}

#[test]
fn operators_of_other_languages_have_their_own_message() {
    steps(
        "if 1 == 1 && 2 == 2 { }\nif !true { }\nif true || false { }",
        expect![[r#"
        3:11 `&&` K0112 `&&` is not an operator
            write `and`
        4:4 `!` K0112 `!` is not an operator
            write `not`
        5:9 `||` K0112 `||` is not an operator
            write `or`
    "#]],
    );
}

#[test]
fn templates_have_their_own_message() {
    steps(
        "run command {{ x }} on=local\nrun command $x on=local",
        expect![[r#"
            3:13 `{{` K0112 template syntax is not supported
                write the bare name, or `"${name}"` in a string
            4:13 `$` K0112 names do not start with `$`
                write the bare name, or `"${name}"` in a string
        "#]],
    );
}

#[test]
fn a_string_without_its_closing_quote_is_underlined() {
    steps(
        "run command \"x on=local\nrun command \"ok\" on=local",
        expect![[r#"
            3:13 `"x on=local` K0104 unterminated string
                add a closing `"` on this line, or use `"""` for a multi-line string
        "#]],
    );
}

#[test]
fn a_missing_closing_brace_is_reported_at_the_opening_one() {
    check(
        "playbook \"p\"\nstage a {\n  run command \"x\" on=local\n\nstage b {\n  run command \"y\" on=local\n}\n",
        expect![[r#"
            2:9 `{` K0102 unclosed `{`
                add a `}` where the block ends
        "#]],
    );
    check(
        "playbook \"p\"\nstage a { each node in workers {\n  drain\n",
        expect![[r#"
            2:32 `{` K0102 unclosed `{`
                add a `}` where the block ends
        "#]],
    );
}

#[test]
fn an_unmatched_closing_brace_is_underlined() {
    check(
        "playbook \"p\"\nstage a { run command \"x\" on=local }\n}\n",
        expect![[r#"
        3:1 `}` K0103 unmatched `}`
            remove it, or add the `{` that is missing above
    "#]],
    );
}

#[test]
fn a_mistyped_item_suggests_a_similar_one() {
    check(
        "playbook \"p\"\nparm x: number\nstge a {\n drain\n}\nstage b { run command \"x\" on=local }",
        expect![[r#"
        2:1 `parm` K0105 unknown item `parm`
            did you mean `param`?
        3:1 `stge` K0105 unknown item `stge`
            did you mean `stage`?
    "#]],
    );
}

#[test]
fn a_step_at_the_top_level_has_its_own_message() {
    check(
        "playbook \"p\"\ndrain w1\nstage b { run command \"x\" on=local }",
        expect![[r#"
            2:1 `drain` K0105 step `drain` is not allowed at the top level of a file
                move it into a stage: `stage NAME { ... }`
        "#]],
    );
}

#[test]
fn a_mistyped_event_suggests_a_similar_one() {
    check(
        "playbook \"p\"\nstage s { run command \"x\" on=local }\non stage s doen { pause }",
        expect![[r#"
            3:4 `stage s doen` K0210 unknown event `stage s doen`
                did you mean `on stage s done`?
        "#]],
    );
}

#[test]
fn policy_lines_are_checked() {
    steps(
        "timeout 10\nretry many\nretry 3 backoff 5m..1s\nallow no-skw \"x\"\nrun command \"x\" on=local { run command \"y\" }\nlong",
        expect![[r#"
            3:9 `10` K0107 `10` has no unit; write `10s` or `10m`
            4:7 `many` K0101 expected a number such as `3` or `10m`, found `many`
            5:17 `5m..1s` K0311 the initial delay is longer than the maximum delay
            6:7 `no-skw` K0209 unknown law `no-skw`
                did you mean `no-skew`?
            7:28 `run command "y"` K0405 a step cannot contain steps
                a step's block can only contain policies: timeout, retry, undo, name, long, allow, approve, window, before, after
            8:1 `long` K0404 policies must come first in their block
                move it before the first step
        "#]],
    );
}

#[test]
fn policy_is_allowed_only_in_a_scope() {
    steps(
        "if true { timeout 3m }\nparallel { long }",
        expect![[r#"
            3:11 `timeout 3m` K0416 policies are not allowed in this block
                move it to a stage, task, `each` or step block
            4:12 `long` K0416 policies are not allowed in this block
                move it to a stage, task, `each` or step block
        "#]],
    );
}

#[test]
fn an_unknown_name_suggests_a_similar_one_in_scope() {
    check(
        "playbook \"p\"\nparam target: version\nstage s { run command \"${targt}\" on=local\n run command hello on=local }",
        expect![[r#"
            3:26 `targt` K0202 unknown name `targt`
                did you mean `target`?
            4:14 `hello` K0202 unknown name `hello`
                strings must be quoted: `"hello"`
        "#]],
    );
}

#[test]
fn an_unknown_word_that_is_compared_with_a_string_needs_quotes() {
    steps(
        "each node in workers {\n if node.name == w1 { drain }\n if w2 != node.zone { drain }\n if node == w3 { drain }\n \
         if environment == \"test\" { drain }\n}",
        expect![[r#"
            4:18 `w1` K0202 unknown name `w1`
                strings must be quoted: `"w1"`
            5:5 `w2` K0202 unknown name `w2`
                strings must be quoted: `"w2"`
            6:13 `w3` K0202 unknown name `w3`
                strings must be quoted: `"w3"`
            7:5 `environment` K0202 unknown name `environment`
                declare it: `param environment: TYPE`
        "#]],
    );
}

#[test]
fn an_unknown_name_can_be_the_default_of_a_task() {
    check(
        "playbook \"p\"\ntask greet(name: number = drainx) { run command \"x\" on=local }\nstage s { greet }",
        expect![[r#"
            2:27 `drainx` K0202 unknown name `drainx`
                declare it: `param drainx: TYPE`
        "#]],
    );
}

#[test]
fn an_unknown_type_suggests_a_similar_one() {
    check(
        "playbook \"p\"\nparam a: verson\nparam b: int\nparam c: banana\nparam d: a | a\nstage s { run command \"x\" on=local }",
        expect![[r#"
            2:10 `verson` K0204 unknown type `verson`
                did you mean `version`?
            3:10 `int` K0204 unknown type `int`
                did you mean `number`?
            4:10 `banana` K0204 unknown type `banana`
                valid types are version, minor, duration, share, number, batch, size, path, string, bool, node, nodes, secret, `a | b`, `[T]`, `{ name: T }` and `T?`
            5:14 `a` K0211 duplicate word `a`
        "#]],
    );
}

#[test]
fn stages_must_exist_and_have_no_cycle() {
    check(
        "playbook \"p\"\nstage a after c { run command \"x\" on=local }\nstage b { run command \"x\" on=local }\nstage c { run command \"x\" on=local }\nstage d after bb { run command \"x\" on=local }\nstage d { run command \"x\" on=local }",
        expect![[r#"
            2:7 `a` K0408 cyclic stage dependency: a -> b -> c -> a
                order the stages with `after`
            5:15 `bb` K0205 unknown stage `bb`
                the stages are `a`, `b`, `c` and `d`
            6:7 `d` K0211 duplicate stage `d`
        "#]],
    );
}

#[test]
fn each_needs_a_set_or_a_list() {
    steps(
        "each x in 3 { run command \"x\" on=local }\neach n in workers order by gp last batch=0 canry=1 { drain }",
        expect![[r#"
            3:11 `3` K0313 `each` cannot iterate over a number
                use a set such as `workers`, or a list such as `[a, b]`
            4:28 `gp` K0207 unknown fact `gp`
                did you mean `gpu`?
            4:42 `0` K0311 a batch must be at least 1
            4:44 `canry` K0203 `each` has no argument `canry`
                did you mean `canary`?
        "#]],
    );
}

#[test]
fn a_condition_must_be_a_bool() {
    steps(
        "if workers { run command \"x\" on=local }\nif 1 == \"a\" { }\nif count(workers) > 10% { }",
        expect![[r#"
            3:4 `workers` K0308 expected a condition, found a set of nodes
                add a comparison: `==`, `!=`, `<`, `in`
            4:4 `1 == "a"` K0307 cannot apply `==` to a number and a string
                convert the other side to a string: `"${name}"`
            5:4 `count(workers) > 10%` K0307 cannot apply `>` to a number and a percentage
        "#]],
    );
}

#[test]
fn unknown_facts_and_functions_suggest_similar_ones() {
    steps(
        "each n in nodes where zne == \"a\" { drain n }\neach n in firs(nodes) { drain n }\neach n in workers { if n.kublet == v1.34.2 { drain }\n}\nif label(\"x\") == \"y\" { }\nif first(nodes, workers) == local { }",
        expect![[r#"
            3:23 `zne` K0202 unknown name `zne`
                did you mean `zone`?
            4:11 `firs` K0208 unknown function `firs`
                did you mean `first`?
            5:26 `kublet` K0207 unknown fact `kublet`
                did you mean `kubelet`?
            7:4 `label("x")` K0314 `label` is only available inside a `where` or an `each`
                write `nodes where label("pool") == "gpu"`
            8:4 `first(nodes, workers)` K0312 `first` takes one set of nodes
        "#]],
    );
}

#[test]
fn a_failure_handler_needs_exactly_one_decision() {
    check(
        "playbook \"p\"\nstage s { pause \"x\" }\non failure { run command \"x\" on=local }",
        expect![[r#"
            2:11 `pause "x"` K0409 `pause` is only allowed in `on failure`
                move it into `on failure { ... }`
            3:14 `run command "x" on=local` K0410 `on failure` must contain exactly one action
                write one of `pause "..."`, `rollback`, `abort`, `continue failures=N`
        "#]],
    );
    check(
        "playbook \"p\"\nstage s { run command \"x\" on=local }\non failure { }\non failure { abort }\non failure { rollback }",
        expect![[r#"
            3:4 `failure` K0410 `on failure` must contain exactly one action
                write one of `pause "..."`, `rollback`, `abort`, `continue failures=N`
            5:4 `failure` K0211 duplicate handler for `failure`
        "#]],
    );
}

#[test]
fn a_recursive_task_is_reported_with_its_cycle() {
    check(
        "playbook \"p\"\nstage s { ping node=local }\ntask ping (; node: node) { pong node=node }\ntask pong (; node: node) { ping node=node }",
        expect![[r#"
            4:28 `ping node=node` K0406 recursive task: `ping` -> `pong` -> `ping`
        "#]],
    );
}

#[test]
fn an_ambiguous_step_lists_both_verbs() {
    check(
        "playbook \"p\"\nstage s { shout node \"x\" }\ntask shout (what: node | x; to: string = \"\") { run command \"x\" on=local }\ntask shout node (text: string) { run command \"${text}\" on=local }\ntask shout node (text: string) { run command \"${text}\" on=local }",
        expect![[r#"
            5:6 `shout node` K0211 duplicate task `shout node`
        "#]],
    );
    check(
        "playbook \"p\"\nstage s { show all }\ntask show (what: all | some) { run command \"${what}\" on=local }\ntask show all { run command \"x\" on=local }",
        expect![[r#"
            2:11 `show all` K0212 ambiguous step: it could be `show all` of `test.kup` or `show` of `test.kup`
                rename one of the tasks, or remove one of the imports
        "#]],
    );
}

#[test]
fn a_verb_cannot_begin_with_a_keyword() {
    check(
        "playbook \"p\"\nstage s { run command \"x\" on=local }\ntask each thing () { run command \"x\" on=local }",
        expect![[r#"
            3:6 `each` K0213 a verb cannot start with the keyword `each`
                start the verb with a different word
        "#]],
    );
}

#[test]
fn a_native_task_must_declare_its_effect() {
    check(
        "playbook \"p\"\nstage s { a\n b }\nnative task a ()\n  changes nodes\n  neds x(y)\n  timeout soon\nnative task b ()\n  long\n",
        expect![[r#"
            5:3 `changes nodes` K0412 unknown effect
                write `reads`, `changes node`, `changes cluster`, `changes here`, `disrupts node` or `decides`
            6:3 `neds` K0106 unknown clause `neds`
                did you mean `needs`?
            7:11 `soon` K0107 `soon` must be a duration such as `30m`, or a duration parameter
            8:13 `b` K0411 the native task `b` does not declare its effect
                add `reads`, `changes node`, `changes cluster`, `changes here`, `disrupts node` or `decides`
        "#]],
    );
}

#[test]
fn unused_modules_params_and_tasks_are_warnings() {
    check(
        "use std/etcd\nplaybook \"p\"\nparam x: number = 3\nstage s { run command \"x\" on=local }\ntask idle () { run command \"x\" on=local }",
        expect![[r#"
            1:5 `std/etcd` warning K0217 unused module `std/etcd`
                use it, or remove it
            3:7 `x` warning K0215 unused parameter `x`
                use it, or remove it
            5:6 `idle` warning K0216 unused task `idle`
                use it, or remove it
            ok
        "#]],
    );
}

#[test]
fn a_playbook_needs_a_title_and_a_stage() {
    check(
        "task idle () { run command \"x\" on=local }",
        expect![[r#"
        K0401 this file has no `playbook`, so it is a module and cannot run
            add `playbook "what it does"` before the stages
    "#]],
    );
    check(
        "# nothing\n",
        expect![[r#"
            K0115 the file is empty
                start with `playbook "what it does"` and a `stage`
        "#]],
    );
    check(
        "playbook \"p\"",
        expect![[r#"
            K0414 the playbook has no stages
                add `stage NAME { ... }`
        "#]],
    );
    check(
        "playbook \"p\"\nplaybook \"q\"\nstage s { run command \"x\" on=local }",
        expect![[r#"
            2:1 `playbook` K0402 a file can have only one `playbook`
                remove one, or split the file
        "#]],
    );
}

#[test]
fn escapes_and_interpolation_are_checked() {
    steps(
        "run command \"a\\q ${} ${1 +} ${x\" on=local",
        expect![[r#"
            3:15 `\q` K0110 unknown escape `\q`
                valid escapes are `\n`, `\t`, `\"`, `\\` and `\$`
            3:18 `${}` K0111 invalid interpolation `${}`
                write `${name}`, or `\$` for a dollar sign
            3:22 `${1 +}` K0111 invalid interpolation `${1 +}`
                write `${name}`, or `\$` for a dollar sign
            3:29 `${x` K0111 invalid interpolation `${x`
                write `${name}`, or `\$` for a dollar sign
        "#]],
    );
}

#[test]
fn the_nesting_of_brackets_is_limited() {
    let text = format!("playbook \"p\"\nstage s {{ if {} }}", "(".repeat(100_000));
    check(
        &text,
        expect![[r#"
            2:77 `(` K0108 brackets are nested too deeply
                move the inner part into a task
        "#]],
    );
    check(
        &format!("playbook \"p\"\nstage s {}", "{)".repeat(100_000)),
        expect![[r#"
            2:137 `{` K0108 brackets are nested too deeply
                move the inner part into a task
        "#]],
    );
}

#[test]
fn the_length_of_an_expression_is_limited() {
    let text = format!("playbook \"p\"\nstage s {{ if {} 1 {{ }}\n }}", "1 == ".repeat(10_000));
    let drawn = super::draw(&super::run(&[("test.kup", text.as_str())]));
    expect![[r#"
        2:14 ` 1` K0109 this expression is too long
            split it into smaller parts
    "#]]
    .assert_eq(&drawn.replace("1 == ", ""));
    let half = "not ".repeat(300);
    let text = format!("playbook \"p\"\nstage s {{ if {half}({half}true) {{ }}\n }}");
    let drawn = super::draw(&super::run(&[("test.kup", text.as_str())]));
    expect![[r#"
        2:1214 `(true)` K0109 this expression is too long
            split it into smaller parts
    "#]]
    .assert_eq(&drawn.replace("not ", ""));
}

#[test]
fn a_chain_of_comparisons_with_an_unknown_word_takes_linear_time() {
    let chain = " == node.role".repeat(60);
    let text = format!("playbook \"p\"\nstage s {{ each node in workers {{ if zz{chain} {{ drain }} }} }}");
    check(
        &text,
        expect![[r#"
            2:37 `zz` K0302 `zz` is not one of `control_plane | etcd | worker`
                choose one of `control_plane`, `etcd` or `worker`
        "#]],
    );
}

#[test]
fn binary_and_large_files_are_refused() {
    check(
        "playbook \"p\"\0",
        expect![[r#"
            K0113 this is not a text file
                pass the path to a `.kup` file
        "#]],
    );
    let large = " ".repeat(crate::source::LIMIT + 1);
    check(
        &large,
        expect![[r#"
            K0114 the file is too large (16777217 bytes; the limit is 16777216)
        "#]],
    );
}

#[test]
fn consequences_of_a_mistake_are_not_reported() {
    check(
        "playbook \"p\"\nparam target version\nparam n: nubmer\nstage a {\n each x in 3 { run command \"${target} ${n} ${x}\" on=local }\n}\nstage b aftr x { }\ntask hello (x: strin) { run command \"${x}\" on=local }\nstage c { hello x=3 }\nstage d after b { run command \"x\" on=local }",
        expect![[r#"
            2:14 `version` K0101 expected `:`, found `version`
            3:10 `nubmer` K0204 unknown type `nubmer`
                did you mean `number`?
            5:12 `3` K0313 `each` cannot iterate over a number
                use a set such as `workers`, or a list such as `[a, b]`
            7:9 `aftr` K0101 expected `after` or `{`, found `aftr`
            8:16 `strin` K0204 unknown type `strin`
                did you mean `string`?
        "#]],
    );
    check(
        "use std/prefligt, ./nothing\nplaybook \"p\"\nstage s { check nodes ready\n announce \"x\" }",
        expect![[r#"
            1:5 `std/prefligt` K0206 cannot import `std/prefligt`: no such built-in module
                did you mean `std/preflight`?
            1:19 `./nothing` K0206 cannot import `./nothing`: no such file
        "#]],
    );
}

#[test]
fn modules_that_use_each_other_are_reported_with_their_cycle() {
    let files = [
        ("books/main.kup", "use ./a\nplaybook \"p\"\nstage s { say \"x\" }"),
        ("books/a.kup", "use ../books/b\ntask say (text: string) { run command \"echo ${text}\" on=local }"),
        ("books/b.kup", "use ./a\nparam x: number\nstage s { }"),
    ];
    expect![[r#"
        books/b.kup:1:5 `./a` K0407 cyclic module import: books/a.kup -> books/b.kup -> books/a.kup
            move the shared tasks into a third file
        books/b.kup:3:7 `s` K0403 `stage` is not allowed in a module
            a module has no title, stages or `on failure`; add steps with `at stage NAME`
    "#]]
    .assert_eq(&super::draw(&super::run(&files)));
}

#[test]
fn a_result_keeps_its_type() {
    check(
        "use std/os\nplaybook \"p\"\nparam script: path?\nparam threads: number\nstage s { each node in workers {\n\
         let now = read command \"cat x\"\nwhen now != threads { drain }\nlet todo = os updates\nwhen todo { drain }\n\
         run script script\n} }",
        expect![[r#"
            7:6 `now != threads` K0307 cannot apply `!=` to a string and a number
                convert the other side to a string: `"${name}"`
            9:6 `todo` K0308 expected a condition, found a record `{ wanted: bool, packages: number, kernel: bool, reboot: bool }`
                use one of its fields: `result.field`
            10:12 `script` K0301 expected a path, found a path, or none
                remove the `?` after its type, and give it a default if it is optional
        "#]],
    );
}
