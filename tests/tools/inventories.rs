//! Checks that `kup hosts` finds the same hosts, logins and groups as `ansible-inventory`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use indexmap::IndexMap;
use serde_json::{Value as Json, json};

use crate::support::{Kup, side_by_side, tool};

/// The content of files by their paths.
type Files = IndexMap<String, String>;

/// The name of a host, its destination for ssh, and its groups.
type Host = (String, String, BTreeSet<String>);

/// The groups that only one of the programs shows.
const IMPLICIT: [&str; 3] = ["all", "ungrouped", "k8s_cluster"];

/// Returns a text or a number in the output of Ansible.
fn text(value: &Json) -> Option<String> {
    match value.get("__ansible_unsafe").unwrap_or(value) {
        Json::Null => None,
        Json::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

/// Returns the hosts of a group and of its inner groups.
fn members(list: &Json, group: &str) -> Vec<String> {
    let names =
        |part: &str| Vec::from_iter(list[group][part].as_array().into_iter().flatten().filter_map(text));
    names("children").iter().flat_map(|child| members(list, child)).chain(names("hosts")).collect()
}

/// Returns the hosts in the output of `ansible-inventory --list`.
fn hosts_of_ansible(list: &Json) -> BTreeSet<Host> {
    let mut groups: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for group in list.as_object().unwrap().keys() {
        for host in members(list, group) {
            groups
                .entry(host)
                .or_default()
                .extend((!IMPLICIT.contains(&group.as_str())).then(|| group.clone()));
        }
    }
    let host = |(name, groups): (String, BTreeSet<String>)| {
        let variables = &list["_meta"]["hostvars"][&name];
        let get = |key: &str| {
            text(&variables[format!("ansible_ssh_{key}")]).or(text(&variables[format!("ansible_{key}")]))
        };
        let address = get("host").unwrap_or(name.clone());
        let (user, address) = address.split_at(address.rfind('@').map_or(0, |at| at + 1));
        let user = get("user").map_or(user.to_string(), |user| format!("{user}@"));
        let ssh = match get("port") {
            Some(port) if address.contains(':') => format!("ssh://{user}[{address}]:{port}"),
            Some(port) => format!("ssh://{user}{address}:{port}"),
            None => format!("{user}{address}"),
        };
        (name.rsplit('@').next().unwrap().replace(':', "-"), ssh, groups)
    };
    groups.into_iter().map(host).collect()
}

/// Returns the hosts in a hosts file.
fn hosts_of_kup(file: &str) -> BTreeSet<Host> {
    let host = |host: stdlib::hosts::HostEntry| {
        let groups = host.labels.keys().filter_map(|label| label.strip_prefix("group/"));
        let groups = groups.filter(|group| !IMPLICIT.contains(group)).map(String::from).collect();
        (host.name, host.ssh, groups)
    };
    stdlib::hosts::parse(file).unwrap_or_default().into_iter().map(host).collect()
}

/// Returns the differences between both programs. kup reads the inventory itself, and then the output of Ansible.
fn compare(ansible: &Path, title: &str, files: &Files) -> Vec<String> {
    let kup =
        files.iter().fold(Kup::new().env("LC_ALL", "C.UTF-8"), |kup, (path, text)| kup.with(path, text));
    let inventory = files.keys().find(|path| !path.contains("_vars/")).unwrap().split('/').next().unwrap();
    let listed = kup.output(Command::new(ansible).args(["--list", "-i", inventory])).exits(0);
    // Python writes these numbers, although JSON does not have them.
    let list = listed.stdout.replace(": Infinity", ": null").replace(": NaN", ": null");
    let expected = hosts_of_ansible(&serde_json::from_str(&list).unwrap());
    assert!(!expected.is_empty(), "{title}: {listed:?}");
    let kup = kup.with("output/list.json", &listed.stdout);
    let difference = |path: &str| {
        let ran = kup.run_args(&["hosts", "--all", path]);
        let found = hosts_of_kup(&ran.stdout);
        let missing = Vec::from_iter(expected.difference(&found).take(5));
        let wrong = Vec::from_iter(found.difference(&expected).take(5));
        (found != expected)
            .then(|| format!("{title}, {path}:\n  Ansible {missing:?}\n  kup {wrong:?}\n{}", ran.stderr))
    };
    [inventory, "output/list.json"].into_iter().filter_map(difference).collect()
}

#[test]
fn kup_and_ansible_read_the_same_hosts() {
    if !tool::has(&["ansible-inventory"]) {
        return;
    }
    let ansible = PathBuf::from("ansible-inventory");
    let cases: IndexMap<String, Files> = toml::from_str(include_str!("inventories.toml")).unwrap();
    let wrong = side_by_side(&Vec::from_iter(cases), |(title, files)| compare(&ansible, title, files));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Adds an inventory with nested groups, in which many places set the same variable. All its names contain the seed.
fn add_random(files: &mut Files, seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut groups = ["a", "B", "c", "d-1", "d_2", "e"].map(|name| format!("g{seed}{name}"));
    random.shuffle(&mut groups);
    let mut one_in = |count: u8| random.u8(..count) == 0;
    let mut ini = String::new();
    let mut tree = json!({});
    for (index, group) in groups.iter().enumerate() {
        ini += &format!("[{group}]\n");
        for host in ["a", "b", "c", "d"].map(|name| format!("h{seed}{name}")) {
            if one_in(12) {
                ini += &format!("{host} ansible_user=in-{group}\n");
                tree[group]["hosts"][&host]["ansible_user"] = format!("in-{group}").into();
            } else if one_in(3) {
                ini += &format!("{host}\n");
                tree[group]["hosts"][&host] = Json::Null;
            } else if one_in(30) {
                files.insert(format!("inv/host_vars/{host}.yml"), "ansible_user: own\n".into());
            }
        }
        ini += &format!("[{group}:children]\n");
        for child in groups[index + 1..].iter().filter(|_| one_in(4)) {
            ini += &format!("{child}\n");
            tree[group]["children"][child] = Json::Null;
        }
        ini += &format!("[{group}:vars]\n");
        for name in
            ["ansible_user", "ansible_port", "ansible_group_priority"].into_iter().filter(|_| one_in(2))
        {
            ini += &format!("{name}={}\n", index + 1);
            tree[group]["vars"][name] = (index + 1).into();
        }
        if one_in(4) {
            files.insert(format!("inv/group_vars/{group}.yml"), format!("ansible_user: {group}\n"));
        }
    }
    files.insert(format!("inv/{seed}"), if one_in(2) { ini } else { format!("---\n{tree:#}") });
}

#[test]
fn variables_of_random_inventories_override_each_other_as_in_ansible() {
    if !tool::has(&["ansible-inventory"]) {
        return;
    }
    let ansible = PathBuf::from("ansible-inventory");
    // They share a folder, because Ansible needs a second to start.
    let mut files = Files::new();
    (0..200).for_each(|seed| add_random(&mut files, seed));
    let wrong = compare(&ansible, "random inventories", &files);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
