//! Mistakes that new users make, because they are used to YAML, bash and kubectl.

use expect_test::expect;

use super::{check, steps};

#[test]
fn verbs_of_shipped_modules_are_found_and_suggested_without_a_use() {
    steps(
        "etcd snapshot into=\"./x\"\ncheck version skew to=v1.34.2\ncheck packagess version=v1.34.2\n\
         each node in workers { upgrade worker to=v1.34.2 }",
        expect![[r#"
            5:7 `packagess` K0201 unknown verb `check packagess`
                did you mean `check packages`?
        "#]],
    );
}

#[test]
fn loops_of_other_languages_suggest_each() {
    steps(
        "for node in workers { drain }\nforeach n in nodes {\n drain n\n uncordon n\n}\nwith_items workers",
        expect![[r#"
            3:1 `for` K0112 loops are written with `each`
                write `each node in workers { ... }`
            4:1 `foreach` K0112 loops are written with `each`
                write `each node in workers { ... }`
            8:1 `with_items` K0112 loops are written with `each`
                write `each node in workers { ... }`
        "#]],
    );
}

#[test]
fn flags_suggest_named_arguments() {
    steps(
        "each node in workers {\n drain --grace-period=30\n drain -f\n}",
        expect![[r#"
            4:8 `--grace-period=30` K0112 steps do not take flags
                write `name=value`; `kup doc VERB` lists the arguments
            5:8 `-f` K0112 steps do not take flags
                write `name=value`; `kup doc VERB` lists the arguments
        "#]],
    );
}

#[test]
fn a_program_suggests_the_verb_that_runs_it() {
    steps(
        "kubectl get nodes\nlet up = kubectl get pods -A\neach node in workers {\n systemctl restart containerd\n \
         kubectl drain node\n ctr images ls\n}\nkubect get nodes",
        expect![[r#"
            3:1 `kubectl` K0112 a shell command is not a step
                write `run command "kubectl ..." on=local`, or `read command` if it is read-only
            4:10 `kubectl` K0112 a shell command is not a step
                write `run command "kubectl ..." on=local`, or `read command` if it is read-only
            6:2 `systemctl` K0112 a shell command is not a step
                write `run command "systemctl ..."`, or `read command` if it is read-only
            7:2 `kubectl` K0112 kup has a verb for this command
                write `drain`
            8:2 `ctr` K0112 a shell command is not a step
                write `run command "ctr ..."`, or `read command` if it is read-only
            10:1 `kubect` K0201 unknown verb `kubect`
                `kup doc verbs` lists all verbs; `use` imports a module's verbs
        "#]],
    );
}

#[test]
fn a_colon_after_a_verb_or_a_name() {
    steps(
        "each node in workers {\n uncordon: node\n run command: \"ls\"\n drain grace: 2m\n}",
        expect![[r#"
            4:10 `:` K0112 arguments use `=`, not `:`
                write `uncordon node`
            5:13 `:` K0112 arguments use `=`, not `:`
                write `command="ls"`, or only the value
            6:13 `:` K0112 arguments use `=`, not `:`
                write `grace=2m`, or only the value
        "#]],
    );
}

#[test]
fn spaces_around_an_equals_sign_keep_the_whole_value() {
    steps(
        "each node in workers {\n install kubelet version = v1.34.2\n run command \"x\" unless = \"test -f /a b\"\n}\n\
         each node in nodes where name = \"w1\" { drain }\nif count(workers) = 3 { drain }",
        expect![[r#"
            4:26 `=` K0112 unexpected space around `=`
                write `version=v1.34.2`
            5:25 `=` K0112 unexpected space around `=`
                write `unless="test -f /a b"`
            7:31 `=` K0112 `=` is not a comparison
                write `==`
            8:19 `=` K0112 `=` is not a comparison
                write `==`
        "#]],
    );
}

#[test]
fn an_option_of_each_needs_an_equals_sign_without_spaces() {
    steps(
        "each node in workers batch: 2 { drain }\neach node in nodes where worker canary = 1 { drain }\n\
         each node in workers batch := [1, 5] { drain }",
        expect![[r#"
            3:27 `:` K0112 arguments use `=`, not `:`
                write `batch=2`
            4:40 `=` K0112 unexpected space around `=`
                write `canary=1`
            5:28 `:=` K0112 missing `=` before the value
                write `batch=[1, 5]`
        "#]],
    );
}

#[test]
fn the_name_of_an_argument_needs_an_equals_sign() {
    steps(
        "each node in workers {\n drain emptydir delete\n drain node grace 2m\n install kubelet version v1.34.2\n \
         drain grace=2m emptydir delete\n}",
        expect![[r#"
            4:8 `emptydir delete` K0112 missing `=` before the value
                write `emptydir=delete`
            5:13 `grace 2m` K0112 missing `=` before the value
                write `grace=2m`
            6:18 `version v1.34.2` K0112 missing `=` before the value
                write `version=v1.34.2`
            7:17 `emptydir delete` K0112 missing `=` before the value
                write `emptydir=delete`
        "#]],
    );
}

#[test]
fn a_param_needs_a_type() {
    check(
        "playbook \"p\"\nparam target = v1.34.2\nstage s { }\n",
        expect![[r#"
            2:14 `=` K0112 missing parameter type
                write `param target: TYPE = v1.34.2`
        "#]],
    );
}

#[test]
fn quotes_are_only_for_strings() {
    check(
        "playbook \"p\"\nstage \"workers\" { drain }\nstage b {\n run command \"a\" on=local { undo \"b\" }\n}\n\
         stage c { run command \"never closed }\n",
        expect![[r#"
            2:7 `"` K0112 a stage name cannot be quoted
                remove the quotes: `stage workers { ... }`
            4:34 `"` K0112 `undo` requires a block
                write `undo { run command "..." }`
            6:23 `"never closed` K0104 unterminated string
                add a closing `"` on this line, or use `"""` for a multi-line string
        "#]],
    );
}

#[test]
fn an_opening_brace_on_a_separate_line() {
    steps(
        "parallel\n{\n run command \"a\" on=local\n}",
        expect![[r#"
        3:9 `` K0101 expected `{`, found the end of the line
            put the `{` at the end of this line
        4:1 `{` K0101 expected a step, found `{`
    "#]],
    );
}

#[test]
fn node_names_and_unknown_sets() {
    steps(
        "drain node=w1\neach node in all { drain }\neach node in worker { drain }\nrun command \"ls\"\ndrain",
        expect![[r#"
            3:12 `w1` K0202 unknown name `w1`
                to select a node by name, write `first(nodes("w1"))`
            4:14 `all` K0202 unknown name `all`
                declare it: `param all: TYPE`
            5:14 `worker` K0202 unknown name `worker`
                did you mean `workers`?
            6:1 `run command "ls"` K0303 `run command` requires `on` outside an `each` over nodes
                move the step into `each node in workers { }`, or run it locally: `on=local`
            7:1 `drain` K0303 `drain` requires `node` outside an `each` over nodes
                move the step into `each node in workers { }`, or pass a node: `node=...`
        "#]],
    );
}

#[test]
fn an_unknown_stage_lists_the_stages() {
    check(
        "playbook \"p\"\nstage one after zero { run command \"a\" on=local }\nstage two after on { run command \"b\" on=local }\n",
        expect![[r#"
            2:17 `zero` K0205 unknown stage `zero`
                the stages are `one` and `two`
            3:17 `on` K0205 unknown stage `on`
                did you mean `one`?
        "#]],
    );
}

#[test]
fn keywords_of_other_languages() {
    steps(
        "each node in workers do {\n if node.ready then { drain }\n elif node.worker { uncordon }\n fi\n\
         drain { retry 3 times }\n}",
        expect![[r#"
            3:22 `do` K0112 unexpected `do` after `each`
                write `each node in SET { ... }`
            4:16 `then` K0112 unexpected `then` after `if`
                write `if CONDITION { ... }`
            5:2 `elif` K0112 conditions are chained with `else if`
                write `else if CONDITION { ... }`
            6:2 `fi` K0112 blocks are delimited by `{` and `}`
                remove it
            7:17 `times` K0112 `retry` takes only a number
                write `retry 3`
        "#]],
    );
    steps(
        "each node in workers {\n if node.ready then { drain }\n elif node.worker { uncordon }\n fi\n\
         drain { retry 3 times }\n}",
        expect![[r#"
            4:16 `then` K0112 unexpected `then` after `if`
                write `if CONDITION { ... }`
            5:2 `elif` K0112 conditions are chained with `else if`
                write `else if CONDITION { ... }`
            6:2 `fi` K0112 blocks are delimited by `{` and `}`
                remove it
            7:17 `times` K0112 `retry` takes only a number
                write `retry 3`
        "#]],
    );
}

#[test]
fn other_operators_instead_of_an_equals_sign() {
    steps(
        "install kubeadm version => v1.34.2\ninstall kubeadm version := v1.34.2\ninstall kubeadm version == v1.34.2\n\
         run command \"x\" on= local",
        expect![[r#"
            3:25 `=>` K0112 missing `=` before the value
                write `version=v1.34.2`
            4:25 `:=` K0112 missing `=` before the value
                write `version=v1.34.2`
            5:25 `==` K0112 missing `=` before the value
                write `version=v1.34.2`
            6:19 `=` K0112 unexpected space around `=`
                write `on=local`
        "#]],
    );
}

#[test]
fn quotes_inside_a_string_need_a_backslash() {
    steps(
        "run command \"echo \"hello\" > /tmp/x\" on=local\nrun command \"x\"on=local unless=\"y\"",
        expect![[r#"
            3:20 `hello` K0101 expected the end of the line or `{`, found `hello`
                inside a string, write `\"` for a quote
            4:16 `on` K0101 expected the end of the line or `{`, found `on`
        "#]],
    );
}

#[test]
fn templates_in_a_string() {
    steps(
        "run command \"echo ${{ target }}\" on=local",
        expect![[r#"
            3:19 `${{ target }}` K0112 template syntax is not supported
                write `${target}`
        "#]],
    );
}

#[test]
fn a_version_without_its_patch_release() {
    steps(
        "install kubeadm version=v1.34\ninstall kubeadm version=1.34",
        expect![[r#"
            3:1 `install kubeadm version=v1.34` K0303 `install` requires `node` outside an `each` over nodes
                move the step into `each node in workers { }`, or pass a node: `node=...`
            3:25 `v1.34` K0301 expected a version, found a minor version
                add the patch version, for example `v1.34.2`
            4:1 `install kubeadm version=1.34` K0303 `install` requires `node` outside an `each` over nodes
                move the step into `each node in workers { }`, or pass a node: `node=...`
            4:25 `1.34` K0107 `1.34` is not a number; if it is a version, write `v1.34`
        "#]],
    );
}

#[test]
fn items_of_other_languages() {
    check(
        "playbook \"p\"\nimport std/etcd\nvar x = 3\ndef f() {\n}\njob j { drain }\nstage s { run command \"x\" on=local }",
        expect![[r#"
            2:1 `import` K0105 unknown item `import`
                did you mean `use`?
            3:1 `var` K0105 unknown item `var`
                did you mean `param`?
            4:1 `def` K0105 unknown item `def`
                did you mean `task`?
            6:1 `job` K0105 unknown item `job`
                did you mean `stage`?
        "#]],
    );
}

#[test]
fn verbs_with_other_words_or_other_signs_between_them() {
    steps(
        "each node in workers {\n run_command \"x\"\n wait-healthy cluster\n drain_node\n wait ready\n restart_node\n \
         exec \"ls\"\n run \"ls\"\n}\netcd_snapshot into=\"./x\"",
        expect![[r#"
            4:2 `run_command` K0201 unknown verb `run_command`
                did you mean `run command`?
            5:2 `wait-healthy` K0201 unknown verb `wait-healthy`
                did you mean `wait healthy`?
            6:2 `drain_node` K0201 unknown verb `drain_node`
                did you mean `drain`?
            7:7 `ready` K0201 unknown verb `wait ready`
                did you mean `wait healthy`?
            8:2 `restart_node` K0201 unknown verb `restart_node`
                did you mean `reboot`?
            9:2 `exec` K0201 unknown verb `exec`
                did you mean `run command`?
            10:2 `run` K0201 unknown verb `run`
                verbs that start with `run`: `run command` and `run script`
            12:1 `etcd_snapshot` K0201 unknown verb `etcd_snapshot`
                did you mean `etcd snapshot`?
        "#]],
    );
}

#[test]
fn keywords_with_other_signs_between_them() {
    check(
        "playbook \"p\"\nstage_one { drain }\nstage s {\n each node in workers order_by gpu last { drain }\n}\n\
         on_failure { rollback }\non step-failed { tell text=\"x\" }\ntask tell (text: string) script \"\"\"say(text)\"\"\"\n",
        expect![[r#"
            2:1 `stage_one` K0105 unknown item `stage_one`
                did you mean `stage one`?
            4:23 `order_by` K0112 `order by` is two words
                write `order by FACT`
            6:1 `on_failure` K0105 unknown item `on_failure`
                did you mean `on failure`?
            7:4 `step-failed` K0210 unknown event `step-failed`
                did you mean `on step failed`?
        "#]],
    );
}

#[test]
fn arguments_of_ansible_and_kubectl_lead_to_the_words_of_kup() {
    steps(
        "each node in workers {\ndrain force=true\nrun command \"x\" register=out ignore_errors=true\nignore_errors\n}",
        expect![[r#"
            4:7 `force` K0203 `drain` has no argument `force`
                to evict pods without a controller, write `unmanaged=delete`
            5:17 `register` K0203 `run command` has no argument `register`
                bind a step's result with `let`: `let NAME = STEP`
            5:30 `ignore_errors` K0203 `run command` has no argument `ignore_errors`
                append `|| true` to the command, or continue with the other nodes: `on failure { continue failures=2 }`
            6:1 `ignore_errors` K0112 failed steps cannot be ignored
                append `|| true` to the command, or continue with the other nodes: `on failure { continue failures=2 }`
        "#]],
    );
}

#[test]
fn nodes_and_orders_that_need_another_form() {
    check(
        "playbook \"p\"\nparam old: nodes = cp2, cp3 # two\nparam list: [string] = \"a\", \"b\"\n\
         stage s { each node in workers order by is the leader(node) last { reboot } }",
        expect![[r#"
            2:23 `,` K0112 a default must be a single value
                write `nodes("cp2", "cp3")`
            3:27 `,` K0112 a default must be a single value
                write `["a", "b"]`
            4:44 `the leader` K0112 a task name in `order by` must be one word
                rename the task, for example to `is_the_leader`
        "#]],
    );
}
