//! Tests of the editor features. A `|` in the text marks the position.

use expect_test::{Expect, expect};
use proptest::prelude::*;

use super::{Files, PRELUDE, STD, line};
use crate::ide::{Analysis, Completion, CompletionKind, OutlineItem, RenameError};
use crate::source::Loader;

/// Analyses a text and returns the marked position.
fn analyze(text: &str) -> (Analysis, usize) {
    let byte = text.find('|').expect("a mark");
    let text = format!("{}{}", &text[..byte], &text[byte + 1..]);
    (read(&text), byte)
}

fn read(text: &str) -> Analysis {
    let mut analysis = Analysis::new("test.kup", &PRELUDE);
    analysis.read(&Files(&[("test.kup", text), ("lib.kup", LIB)]));
    analysis
}

const LIB: &str =
    "## Prints something. Loudly.\ntask shout (what: string) { run command \"echo ${what}\" on=local }\n";

/// Puts a line into a loop that has several variables in scope.
fn lane(line: &str) -> String {
    format!(
        "use ./lib\nplaybook \"p\"\nparam target: version  # where to\nparam mode: refuse , delete = refuse\n\
         task calm (node: node = here; note: string) {{ drain node\n shout note\n}}\n\
         stage one {{ calm note=\"x\" }}\nstage two after one {{\n  each box in workers {{\n    {line}\n  }}\n}}\n"
    )
    .replace(" , ", " | ")
}

/// Lists the completions at the mark.
fn completions(text: &str) -> String {
    // Types can contain `|`, so another mark is used here.
    let byte = text.find('¦').expect("a mark");
    let text = format!("{}{}", &text[..byte], &text[byte + '¦'.len_utf8()..]);
    let all = read(&text).complete(byte);
    let show = |p: &Completion| match &text[p.start..byte] {
        "" => p.label.clone(),
        typed => format!("{} for `{typed}`", p.label),
    };
    all.iter().map(show).collect::<Vec<_>>().join(", ")
}

fn completes(line: &str, expect: Expect) {
    expect.assert_eq(&completions(&lane(line)));
}

#[test]
fn completion_proposes_arguments_by_name_and_type() {
    completes(
        "drain ¦",
        expect![
            "drain patiently for `drain `, box, local, here, first, node=, grace=, emptydir=, unmanaged=, surge=, balancer_wait=, repairs_kubelet=, job_wait=, job_selector=, bypass_pdbs=, marks_for_balancers=, marks_for_autoscalers=, tests_admission=, pulls_images=, orders_injectors="
        ],
    );
    completes(
        "drain box gr¦",
        expect![
            "node= for `gr`, grace= for `gr`, emptydir= for `gr`, unmanaged= for `gr`, surge= for `gr`, balancer_wait= for `gr`, repairs_kubelet= for `gr`, job_wait= for `gr`, job_selector= for `gr`, bypass_pdbs= for `gr`, marks_for_balancers= for `gr`, marks_for_autoscalers= for `gr`, tests_admission= for `gr`, pulls_images= for `gr`, orders_injectors= for `gr`"
        ],
    );
    completes("drain emptydir=¦", expect!["refuse, delete, mode"]);
    completes(
        "drain emptydir=refuse ¦",
        expect![
            "node=, grace=, unmanaged=, surge=, balancer_wait=, repairs_kubelet=, job_wait=, job_selector=, bypass_pdbs=, marks_for_balancers=, marks_for_autoscalers=, tests_admission=, pulls_images=, orders_injectors="
        ],
    );
    completes(
        "install ¦",
        expect![
            "install listed etcd patches for `install `, install runtime for `install `, install crictl for `install `, kubeadm, kubelet, kubectl, version=, packages=, node=, down=, stops_gracefully="
        ],
    );
    completes("install kubeadm, ¦", expect!["kubeadm, kubelet, kubectl"]);
    completes("package repository minor=¦", expect!["target, minor, first_patch, v1.34"]);
    completes("wait healthy ¦", expect!["node, control_plane, etcd, cluster, scope=, node="]);
    completes("calm note=¦", expect![[r#"box, mode, local, here, first, bare, for_node, join, "text""#]]);
}

#[test]
fn completion_in_a_record_proposes_values_but_no_field_names() {
    completes("calm note={ ¦", expect![[r#""#]]);
    completes(
        "calm note={ a: bo¦",
        expect![
            "box for `bo`, target for `bo`, mode for `bo`, nodes for `bo`, control_plane for `bo`, workers for `bo`, etcd for `bo`, local for `bo`, here for `bo`, first for `bo`, rest for `bo`, count for `bo`, minor for `bo`, bare for `bo`, pools for `bo`, zones for `bo`, groups for `bo`, hops for `bo`, contains for `bo`, for_node for `bo`, first_patch for `bo`, join for `bo`"
        ],
    );
    completes(
        "calm note={ a: 1, b: first(¦",
        expect!["box, nodes, control_plane, workers, etcd, local, here, first, rest"],
    );
    completes(
        "calm note={ a: 1 } { time¦",
        expect![
            "timeout for `time`, retry for `time`, undo for `time`, name for `time`, long for `time`, allow for `time`, approve for `time`, window for `time`, hosts for `time`, before for `time`, after for `time`, during for `time`"
        ],
    );
    completes("calm note={ a: [1, 2], ¦", expect![[r#""#]]);
}

#[test]
fn completion_continues_the_first_words_of_a_verb() {
    completes(
        "wait ¦",
        expect![
            "wait applications for `wait `, wait approval for `wait `, wait gpus for `wait `, wait healthy for `wait `, wait pods for `wait `, wait until for `wait `, wait renewal for `wait `, wait manifest for `wait `, wait rollout for `wait `, wait release for `wait `, wait workloads for `wait `"
        ],
    );
    completes("package re¦", expect!["package repository for `package re`"]);
    let begin = completions(&lane("¦"));
    for wanted in ["each", "if", "drain", "shout", "calm", "run command", "timeout"] {
        assert!(begin.split(", ").any(|p| p == wanted), "{wanted} is not in {begin}");
    }
    assert!(!begin.contains("pause"), "only a handler can pause: {begin}");
    expect!["abort, continue, pause, rollback"].assert_eq(&completions("playbook \"p\"\non failure { ¦ }"));
    expect!["timeout, retry, undo, name, long, allow, approve, window, hosts, before, after, during"]
        .assert_eq(&completions(&lane("drain { ¦ }")));
}

#[test]
fn completion_in_a_test_proposes_test_lines_and_steps() {
    let test = |line: &str| {
        completions(&format!(
            "use ./lib\nplaybook \"p\"\nparam target: version\nstage s {{ shout \"x\" }}\ntest \"t\" {{\n  {line}\n}}\n"
        ))
    };
    for wanted in ["expect", "on", "answer", "approve", "leave", "set", "playbook", "each", "drain"] {
        assert!(test("¦").split(", ").any(|p| p == wanted), "{wanted}");
    }
    expect!["emptydir=, unmanaged=, grace=, drain_timeout=, gpu_drain_timeout=, job_wait=, job_selector=, bypass_pdbs=, health=, recovery_timeout=, surge=, balancer_wait=, gates=, canary_pods=, first_workers=, url=, max_downtime=, max_api_downtime=, api_leave=, api_join=, turn_off=, mirror=, key=, window=, target="]
        .assert_eq(&test("set ¦"));
    expect!["sim(, hosts("].assert_eq(&test("on ¦"));
    expect!["on, with"].assert_eq(&test("answer \"cat /version\" ¦"));
    expect!["after=, exit=, status="].assert_eq(&test("answer \"cat /version\" on w1 with \"2.3\" ¦"));
    expect!["after=, pool=, version="].assert_eq(&test("join w6 ¦"));
    for wanted in ["done", "refused", "plan", "drain", "wait healthy"] {
        assert!(test("expect ¦").split(", ").any(|p| p == wanted), "{wanted}");
    }
    expect!["wait applications for `wait `, wait approval for `wait `, wait gpus for `wait `, wait healthy for `wait `, wait pods for `wait `, wait until for `wait `, wait renewal for `wait `, wait manifest for `wait `, wait rollout for `wait `, wait release for `wait `, wait workloads for `wait `"]
        .assert_eq(&test("expect wait ¦"));
    expect!["ran, skipped, failed, undone, before"].assert_eq(&test("expect drain on w1 ¦"));
    let text = "playbook \"p\"\nstage s { each n in workers { drain } }\ntest \"t\" {\n  expect dr|ain on w1 ran\n}\n";
    let (analysis, byte) = analyze(text);
    assert!(analysis.hover(byte).unwrap().text.contains("Cordons the node"));
    assert_eq!(analysis.outline().last().map(|s| s.name.as_str()), Some("t"));
}

#[test]
fn completion_proposes_the_names_in_scope() {
    completes(
        "if ¦",
        expect![
            "box, target, mode, nodes, control_plane, workers, etcd, local, here, first, rest, count, minor, bare, pools, zones, groups, hops, contains, for_node, first_patch, join"
        ],
    );
    completes(
        "if box.z¦",
        expect![
            "name for `z`, role for `z`, control_plane for `z`, etcd for `z`, stacked for `z`, worker for `z`, taints for `z`, gpu for `z`, zone for `z`, pool for `z`, os for `z`, arch for `z`, kernel for `z`, cgroup for `z`, runtime for `z`, runtime_version for `z`, ready for `z`, schedulable for `z`, kubelet for `z`, apiserver for `z`, package_manager for `z`, windows for `z`, kernel_version for `z`, internal_ip for `z`, external_ip for `z`, kubeadm for `z`"
        ],
    );
    completes("if mode == ¦", expect!["refuse, delete, mode"]);
    completes(
        "run command \"echo ${¦\" on=local",
        expect![
            "box, target, mode, nodes, control_plane, workers, etcd, local, here, first, rest, count, minor, bare, pools, zones, groups, hops, contains, for_node, first_patch, join"
        ],
    );
    completes("run command \"echo ¦\"", expect![]);
    completes("each x in ¦", expect!["box, nodes, control_plane, workers, etcd, local, here, first, rest"]);
    completes(
        "each x in first(¦",
        expect!["box, nodes, control_plane, workers, etcd, local, here, first, rest"],
    );
    completes(
        "each x in nodes where ¦",
        expect![
            "name, role, control_plane, etcd, stacked, worker, taints, gpu, zone, pool, os, arch, kernel, cgroup, runtime, runtime_version, ready, schedulable, kubelet, apiserver, package_manager, windows, kernel_version, internal_ip, external_ip, kubeadm, box, target, mode, nodes, workers, local, here, first, rest, count, minor, label, bare, pools, zones, groups, hops, contains, for_node, first_patch, join"
        ],
    );
    completes(
        "each x in nodes order by ¦",
        expect![
            "name, role, control_plane, etcd, stacked, worker, taints, gpu, zone, pool, os, arch, kernel, cgroup, runtime, runtime_version, ready, schedulable, kubelet, apiserver, package_manager, windows, kernel_version, internal_ip, external_ip, kubeadm"
        ],
    );
    completes("each x in nodes ¦", expect!["where, order by, batch=, canary=, soak="]);
    completes("each x in nodes batch=¦", expect!["count, 10%"]);
    completes(
        "run command \"x\" { allow ¦ }",
        expect![
            "control-plane-first, one-control-plane-at-a-time, no-skew, one-minor-at-a-time, snapshot-first, drain-first, budget, undo-or-say-so, needs-first"
        ],
    );
    completes("# ¦", expect![]);
}

#[test]
fn completion_at_the_top_level_proposes_items_and_their_parts() {
    expect!["use, playbook, param, let, stage, task, native task, on failure, test, at, set, hosts"]
        .assert_eq(&completions("playbook \"p\"\n¦"));
    expect!["std/preflight for `std/ku`, std/optional for `std/ku`, std/schedule for `std/ku`, std/kubeadm for `std/ku`, std/windows for `std/ku`, std/addon for `std/ku`, std/os for `std/ku`, std/validate for `std/ku`, std/gate for `std/ku`, std/notify for `std/ku`, std/runtime for `std/ku`"]
        .assert_eq(&completions("playbook \"p\"\nuse std/etcd, std/ku¦"));
    expect!["version, minor, duration, share, number, batch, size, path, string, bool, node, nodes, secret"]
        .assert_eq(&completions("param x: ¦"));
    expect!["true, false, contains"].assert_eq(&completions("param x: bool = ¦"));
    expect!["after"].assert_eq(&completions("playbook \"p\"\nstage a { drain }\nstage b ¦"));
    expect!["a, start"].assert_eq(&completions("playbook \"p\"\nstage a { drain }\nstage b after ¦"));
    expect!["reads for `pre`, changes for `pre`, disrupts for `pre`, decides for `pre`, needs for `pre`, ensures for `pre`, follows for `pre`, ends for `pre`, gives for `pre`, prepares for `pre`, preflight for `pre`, long for `pre`, undo for `pre`, timeout for `pre`, retry for `pre`, kind for `pre`, argument for `pre`, property for `pre`, takes for `pre`, rights for `pre`, root for `pre`, note for `pre`, source for `pre`"].assert_eq(&completions("native task x ()\n  pre¦"));
    expect!["version, minor, duration, share, number, batch, size, path, string, bool, node, nodes, secret"]
        .assert_eq(&completions("task x (node: ¦"));
    expect!["needs, ensures, ends"].assert_eq(&completions("task x (node: node) ¦"));
    expect!["needs, ensures, ends"].assert_eq(&completions("task x (node: node)\n  ¦"));
}

#[test]
fn completion_proposes_results_and_their_fields() {
    let stage = |line: &str| format!("use std/etcd\nplaybook \"p\"\nstage s {{\n{line}\n}}");
    let verbs = completions(&stage("let a = ¦"));
    assert!(verbs.contains("etcd backup") && !verbs.contains("drain"), "{verbs}");
    expect!["path, sha256, revision, keys, size, tested"]
        .assert_eq(&completions(&stage("let saved = etcd backup into=\"x\"\nwhen saved.¦ > 3 { }")));
    let proposed = completions(&stage("let old = read command \"a\" on=local\nrun command ¦"));
    assert!(proposed.starts_with("old"), "{proposed}");
}

fn hovers(line: &str, expect: Expect) {
    let text = lane(line).replace("refuse | delete", "bool").replace("= refuse\ntask", "= true\ntask");
    let (analysis, byte) = analyze(&text);
    let shown = analysis.hover(byte).map(|h| format!("`{}`\n{}", analysis.sources().slice(h.span), h.text));
    expect.assert_eq(&shown.unwrap_or_default());
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn hover_describes_a_word() {
    hovers(
        "ca|lm note=\"x\"",
        expect![[r#"
        `calm`
        ```kup
        task calm (node: node = here; note: string)
        ```

        *test.kup*"#]],
    );
    hovers(
        "sho|ut \"x\"",
        expect![[r#"
            `shout`
            ```kup
            task shout (what: string)
            ```

            Prints something. Loudly.

            *lib.kup*"#]],
    );
    hovers(
        "package repos|itory minor=target",
        expect![[r#"
            `package repository`
            ```kup
            native task package repository (;
              minor: minor,
              node: node = here,
              base: string? = mirror,
              key: keep | fetch = key,
              down: any | only = any
            )
              changes  node
              ensures  repository(node)
              undo     itself
              timeout  5m
              retry    3 backoff 5s..1m
              argument downgrade(down)
              takes    0s
              rights   none
              root     "/usr/lib/apt/apt-helper", "apt-cache", "apt-get", "dnf", "mkdir", "rm", "rpm", "zypper"
              source   "website: tasks/administer-cluster/kubeadm/change-package-repository.md",
                       "https://github.com/kubernetes/release/issues/3818",
                       "https://github.com/kubernetes/kubernetes/issues/128609", "RFC 4880, 5.2.3.6"
              source   "dnf(8), dnf.conf(5)", "a real dnf in `tests/tools/dnf.rs`"
            ```

            Points the node's Kubernetes package repository to a minor version, and refreshes the package index. `base` selects
            a mirror: it is the part of the URL before `/v1.34/`. With `key=fetch`, kup also downloads the signing key if the
            current one expires within 30 days or the repository changes. Without TLS, it only accepts a key that the node
            already has. Old keys are kept, even after an undo. With `down=only`, a repository for an older minor version is
            left unchanged.
            If kubeadm and the kubelet are standalone binaries, `base` is a mirror of https://dl.k8s.io/release or a directory
            on the node, and is saved in /var/lib/kup/releases for later installs.

            *std/node*"#]],
    );
    hovers(
        "drain gr|ace=1m",
        expect![[r#"
            `grace`
            ```kup
            grace: duration? = grace
            ```

            of `drain`"#]],
    );
    hovers(
        "package repository minor=tar|get",
        expect![[r#"
        `target`
        ```kup
        param target: version
        ```

        where to"#]],
    );
    hovers(
        "drain bo|x",
        expect![[r#"
        `box`
        ```kup
        box: node
        ```
    "#]],
    );
    hovers(
        "if box.zo|ne == \"a\" { drain }",
        expect![[r#"
            `zone`
            ```kup
            zone: string
            ```

            a node fact, read at plan time, for example `eu-central-1a`"#]],
    );
    hovers(
        "if count(work|ers) > 1 { drain }",
        expect![[r#"
        `workers`
        ```kup
        workers: nodes
        ```

        nodes without an API server"#]],
    );
    hovers(
        "if co|unt(workers) > 1 { drain }",
        expect![[r#"
            `count`
            `count(set)`: the number of items in a set or list"#]],
    );
    hovers(
        "tim|eout 3m",
        expect![[r#"
            `timeout`
            `timeout`: the time limit for each attempt"#]],
    );
    hovers("drain { # dr|ain\n }", expect![]);
}

/// Shows the declaration of the name at the mark, and all references to it.
fn references(text: &str, expect: Expect) {
    let (analysis, byte) = analyze(text);
    let Some((_, declared)) = analysis.definition(byte) else { return expect.assert_eq("") };
    let place = |span: crate::span::Span| {
        let (line, column) = analysis.sources().line_col(span.file, span.start);
        format!("{}:{line}:{column} `{}`", analysis.sources().path(span.file), analysis.sources().slice(span))
    };
    let all: Vec<String> = analysis.references(byte).into_iter().map(place).collect();
    expect.assert_eq(&format!("{}\n- {}", place(declared), all.join("\n- ")));
}

const NAMES: &str = "use ./lib, std/etcd\nplaybook \"p\"\nparam to: version\n\
    task calm (node: node = here; to: version) { install kubeadm version=to node=node\n }\n\
    stage one { each to in workers { run command \"${to} ${1 + 1}\" } }\n\
    stage two after one { each n in workers { calm n to=to\n shout \"${n}\" } }\n";

#[test]
fn references_include_the_declaration() {
    let at = |from: &str, to: &str| NAMES.replacen(from, to, 1);
    references(
        &at("param to", "param t|o"),
        expect![[r#"
        test.kup:3:7 `to`
        - test.kup:3:7 `to`
        - test.kup:7:53 `to`"#]],
    );
    references(
        &at("each to in", "each t|o in"),
        expect![[r#"
        test.kup:6:18 `to`
        - test.kup:6:18 `to`
        - test.kup:6:49 `to`"#]],
    );
    references(
        &at("version=to", "version=t|o"),
        expect![[r#"
        test.kup:4:31 `to`
        - test.kup:4:31 `to`
        - test.kup:4:70 `to`
        - test.kup:7:50 `to`"#]],
    );
    references(
        &at("calm n to=to", "calm n t|o=to"),
        expect![[r#"
        test.kup:4:31 `to`
        - test.kup:4:31 `to`
        - test.kup:4:70 `to`
        - test.kup:7:50 `to`"#]],
    );
    references(
        &at("calm n", "c|alm n"),
        expect![[r#"
        test.kup:4:6 `calm`
        - test.kup:4:6 `calm`
        - test.kup:7:43 `calm`"#]],
    );
    references(
        &at("shout", "|shout"),
        expect![[r#"
        lib.kup:2:6 `shout`
        - test.kup:8:2 `shout`
        - lib.kup:2:6 `shout`"#]],
    );
    references(
        &at("after one", "after one|"),
        expect![[r#"
        test.kup:6:7 `one`
        - test.kup:6:7 `one`
        - test.kup:7:17 `one`"#]],
    );
    references(
        &at("install", "ins|tall"),
        expect![[r#"
            std/node:290:13 `install`
            - test.kup:4:46 `install`
            - std/node:290:13 `install`"#]],
    );
    references(
        &at("./lib", "./l|ib"),
        expect![[r#"
        lib.kup:1:1 ``
        - test.kup:1:5 `./lib`"#]],
    );
    references(&at("workers", "work|ers"), expect![]);
}

/// Renames the declaration at the mark.
fn renamed(text: &str, name: &str) -> Result<String, String> {
    let (analysis, byte) = analyze(text);
    let mut text = analysis.sources().text(crate::span::FileId(0)).to_string();
    let files = text.clone();
    let places = analysis
        .rename(byte, name, &Files(&[("test.kup", &files), ("lib.kup", LIB)]))
        .map_err(|RenameError(why)| why)?;
    for place in places.iter().rev() {
        text.replace_range(place.start as usize..place.end as usize, name);
    }
    Ok(text)
}

#[test]
fn rename_changes_all_references_and_nothing_else() {
    let at = |from: &str, to: &str| NAMES.replacen(from, to, 1);
    let param = renamed(&at("param to", "param t|o"), "target").unwrap();
    assert_eq!(param, NAMES.replace("param to", "param target").replace("to=to", "to=target"));
    let variable = renamed(&at("${to}", "${t|o}"), "node").unwrap();
    assert_eq!(variable, NAMES.replace("each to", "each node").replace("${to}", "${node}"));
    let argument = renamed(&at("version=to", "version=t|o"), "v").unwrap();
    let expected = NAMES.replace("; to:", "; v:").replace("version=to", "version=v").replace("to=to", "v=to");
    assert_eq!(argument, expected);
    let verb = renamed(&at("calm n", "c|alm n"), "keep calm").unwrap();
    assert_eq!(verb, NAMES.replace("calm", "keep calm"));
}

#[test]
fn rename_refuses_a_name_with_another_meaning() {
    let at = |from: &str, to: &str| NAMES.replacen(from, to, 1);
    let refused = |from: &str, to: &str, name: &str| renamed(&at(from, to), name).unwrap_err();
    assert_eq!(refused("param to", "param t|o", "n"), "`n` is already defined here");
    assert_eq!(refused("param to", "param t|o", "workers"), "`workers` is already defined here");
    assert_eq!(refused("calm n", "c|alm n", "each day"), "`each day` is already defined here");
    assert_eq!(
        refused("param to", "param t|o", "a b"),
        "`a b` is not a valid name; use letters, digits, `_` and `-`"
    );
    assert_eq!(
        refused("shout", "sh|out", "cry"),
        "`shout` is declared in `lib.kup`, and other playbooks may use it"
    );
    assert_eq!(refused("workers", "work|ers", "x"), "`workers` is a reserved name");
    let module = "task calm (no|de: node = here) { drain node\n }\n";
    assert_eq!(
        renamed(module, "n").unwrap_err(),
        "this file is a module, and other playbooks may use `node`"
    );
    assert!(
        renamed("task a () { each x| in workers { drain x\n } }\n", "y").is_ok(),
        "no other file can use a loop variable"
    );
}

#[test]
fn the_outline_lists_params_stages_tasks_and_loops() {
    fn show(items: &[OutlineItem], indent: usize, out: &mut String) {
        for item in items {
            out.push_str(&format!("{:indent$}{:?} {}\n", "", item.kind, item.name));
            show(&item.children, indent + 2, out);
        }
    }
    let mut out = String::new();
    show(&read(NAMES).outline(), 0, &mut out);
    expect![[r#"
        Playbook p
        Param to
        Task calm
        Stage one
          Each each to in workers
        Stage two
          Each each n in workers
    "#]]
    .assert_eq(&out);
}

#[test]
fn highlights_follow_the_meaning_and_never_overlap() {
    let text = "playbook \"ü\" # 😀\nparam area: string\nstage s {\n  each n in nodes where zone == \"${area}\" {\n    run command \"\"\"a\n ${n}\"\"\" on=n { timeout 5m }\n  }\n}\n";
    let shown: Vec<String> =
        read(text).highlights().iter().map(|c| format!("{:?}`{}`", c.class, &text[c.start..c.end])).collect();
    expect![[r#"Keyword`playbook` String`"ü"` Comment`# 😀` Keyword`param` Variable`area` Type`string` Keyword`stage` Namespace`s` Keyword`each` Variable`n` Keyword`in` EnumMember`nodes` Keyword`where` Property`zone` String`"${` Variable`area` String`}"` Function`run command` String`"""a` String` ${n}"""` Parameter`on` Variable`n` Keyword`timeout` Number`5m`"#]].assert_eq(&shown.join(" "));
}

/// Calls all functions for a position, to check that none of them panics.
fn use_all_features(analysis: &Analysis, byte: usize, loader: &dyn Loader) {
    let text = analysis.sources().text(crate::span::FileId(0));
    if let Some(hover) = analysis.hover(byte) {
        analysis.sources().slice(hover.span);
    }
    for span in analysis.references(byte) {
        analysis.sources().slice(span);
    }
    for completion in analysis.complete(byte) {
        assert!(completion.start <= byte && text.is_char_boundary(completion.start), "{completion:?}");
        assert!(completion.kind != CompletionKind::Variable || !completion.label.is_empty());
    }
    let _ = analysis.rename(byte, "other", loader);
    let mut done = 0;
    for c in analysis.highlights() {
        assert!(done <= c.start && c.start < c.end && !text[c.start..c.end].contains('\n'), "{c:?}");
        done = c.end;
    }
    analysis.outline();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn edited_files_have_the_same_diagnostics_as_in_a_check(
        which in 0usize..=STD.len(),
        edits in prop::collection::vec((0.0..1.0f64, 0usize..30, prop::sample::select(&super::no_panic::PIECES[..]), 0.0..1.0f64), 1..6),
    ) {
        let (path, text) = match STD.get(which) {
            Some(module) => *module,
            None => ("test.kup", include_str!("../../../playbooks/kubeadm-minor.kup")),
        };
        let mut text = text.to_string();
        let mut analysis = Analysis::new(path, &PRELUDE);
        for (place, len, piece, position) in edits {
            let at = text.floor_char_boundary((place * text.len() as f64) as usize);
            let end = text.ceil_char_boundary((at + len).min(text.len()));
            text.replace_range(at..end, piece);
            let files = [(path, text.as_str())];
            let loader = Files(&files);
            analysis.read(&loader);
            let mut whole = Analysis::new(path, &PRELUDE);
            whole.read(&loader);
            let drawn = |analysis: &Analysis| -> Vec<String> { analysis.diagnostics().iter().map(|d| line(analysis.sources(), d)).collect() };
            prop_assert_eq!(drawn(&analysis), drawn(&whole));
            // The editor must show the same diagnostics as `kup check`.
            let checked = crate::check(path, &loader, &PRELUDE);
            if !checked.diagnostics.iter().any(|d| d.code == "K0401") {
                let checked: Vec<String> = checked.diagnostics.iter().map(|d| line(&checked.sources, d)).collect();
                prop_assert_eq!(drawn(&analysis), checked);
            }
            for byte in [at, (position * text.len() as f64) as usize] {
                use_all_features(&analysis, text.floor_char_boundary(byte), &loader);
            }
        }
    }

    #[test]
    fn random_text_never_panics(text in "\\PC{0,120}", place in 0.0..1.0f64) {
        let analysis = read(&text);
        let byte = text.floor_char_boundary((place * text.len() as f64) as usize);
        use_all_features(&analysis, byte, &Files(&[("test.kup", &text)]));
    }
}

#[test]
fn completion_knows_the_points_and_the_lines_of_an_attachment() {
    let proposes = |line: &str, wanted: &[&str]| {
        let all =
            completions(&format!("playbook \"p\"\nstage s {{ each node in workers {{ drain }} }}\n{line}\n"));
        assert!(wanted.iter().all(|one| all.split(", ").any(|label| label == *one)), "{line}: {all}");
    };
    proposes("¦", &["at", "set"]);
    proposes("at ¦", &["outage", "canary", "drain"]);
    proposes("at drain { ¦ }", &["before", "after", "timeout"]);
    proposes("at outage { before { ¦ } }", &["run command"]);
    proposes("at outage where ¦", &["pool"]);
}
