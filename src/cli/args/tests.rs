//! Tests of the command line.

use clap::CommandFactory;
use operations::options::sim::DEFAULT_SHAPE;

use super::*;

#[test]
fn the_command_line_is_consistent() {
    Args::command().debug_assert();
}

#[test]
fn a_negative_number_is_refused_with_what_is_allowed() {
    for line in [
        "kup rehearse a.kup --seeds -4",
        "kup rehearse a.kup --seed -4",
        "kup plan a.kup --sim --seed -4",
        "kup runs prune --keep -4",
    ] {
        let error = Args::try_parse_from(line.split(' ')).unwrap_err().to_string();
        assert!(
            error.contains("'-4'") && error.contains("expected a non-negative integer"),
            "{line}: {error}"
        );
    }
}

#[test]
fn a_proposed_command_has_the_same_hosts_and_cluster() {
    let args = RunOptions {
        file: Some("std/etcd-backup".into()),
        hosts: Some("my hosts.toml".into()),
        no_cluster: true,
        only: vec!["db1".into(), "db2".into()],
        ..RunOptions::default()
    };
    let global = GlobalOptions { context: Some("blue".into()), ..GlobalOptions::default() };
    let run = "kup run std/etcd-backup --only db1,db2 --hosts 'my hosts.toml' --no-cluster --context blue";
    assert_eq!(args.command("run", &global), run);
}

#[test]
fn a_proposed_command_has_all_options() {
    let line = "kup run a.kup --with std/ceph --set a=1 --set b=2 --set-file c=c.txt --values v.toml --path lib --without w1 \
                --without w2 --only w3,w4 --sim 1+4 --fault F26@w2 --answer date=today --seed 3 --accept swap@w3 \
                --why off --ssh ops@InternalIP --approval-codes";
    let Command::Run(run) = Args::parse_from(line.split(' ')).command else { panic!("not run") };
    assert_eq!(run.args.options().words("run"), line);
}

#[test]
fn a_rehearsal_refuses_the_options_that_it_would_ignore() {
    let parse = |more: &str| Args::try_parse_from(format!("kup rehearse {more}").split(' ')).is_ok();
    assert!(["a.kup --seed 1", "a.kup --answer a=b", "a.kup --sim", "--sim v1.37"].into_iter().all(parse));
    let refused = [
        "a.kup --hosts h",
        "a.kup --sim --fault F26@w2",
        "--sim a.kup --fault F26@w2",
        "a.kup --approval-codes",
    ];
    assert!(!refused.into_iter().any(parse));
}

#[test]
fn a_playbook_behind_sim_is_the_playbook() {
    let args = Args::try_parse_from(["kup", "plan", "--sim", "a.kup"]).unwrap();
    let Command::Plan { args, .. } = args.command else { panic!("not plan") };
    let args = args.options();
    assert_eq!(args.file.as_deref(), Some(std::path::Path::new("a.kup")));
    assert_eq!(args.sim.as_deref(), Some(DEFAULT_SHAPE));
}
