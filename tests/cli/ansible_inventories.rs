//! `kup hosts`: inventories with the traps of Kubespray, kubeasz, k3s-ansible and others become hosts files.

use std::fs;
use std::io::Write;
use std::process::Command;

use super::new_templates::{api, with_cluster};
use crate::support::{Kup, Ran, binary};

/// Returns a line for each host: its name, its destination and its roles.
fn hosts(ran: &Ran) -> Vec<String> {
    assert!(!ran.stdout.contains("hunter2") && !ran.stderr.contains("hunter2"), "{ran:?}");
    let hosts = stdlib::hosts::parse(&ran.stdout).unwrap_or_else(|why| panic!("{why}: {ran:?}"));
    hosts.iter().map(|host| format!("{} {} {:?}", host.name, host.ssh, host.roles)).collect()
}

const INI: &str = "\u{feff}# Hosts before the first group.\r
CP_1 ansible_host=10.0.0.1 ansible_password='hunter2 #1' # the first\r
login1 ansible_host=10.0.9.1\r
[kube_control_plane]\r
CP_1\r
[etcd:children] # stacked\r
kube_control_plane\r
[etcd]\r
e1:2201\r
[kube-node]\r
CP_1\r
10.0.1.[8:9]\r
10.0.1.20 k8s_nodename='big'\r
[kube-node:children]\r
gpu\r
[gpu]\r
gpu[a:b] ansible_host='{{ inventory_hostname }}.{{domain}}'\r
[del-node]\r
login1\r
[all:vars]\r
ansible_user = ops\r
domain=\"lan\"\r
k8s_nodename=''\r
";

#[test]
fn an_ini_file_has_children_ranges_and_variables() {
    let kup = Kup::new().with("hosts.ini", INI);
    let ran = kup.run("hosts hosts.ini").exits(0);
    let expected = [
        "cp-1 ops@10.0.0.1 [ControlPlane, Etcd]",
        "e1 ssh://ops@e1:2201 [Etcd]",
        "10.0.1.8 ops@10.0.1.8 [Worker]",
        "10.0.1.9 ops@10.0.1.9 [Worker]",
        "big ops@10.0.1.20 [Worker]",
        "gpua ops@gpua.lan [Worker]",
        "gpub ops@gpub.lan [Worker]",
    ];
    assert_eq!(hosts(&ran), expected);
    let ran = ran.prints("\"group/gpu\" = \"yes\"").says("`ansible_password` is not copied");
    ran.says("not in a cluster group: login1").says("`--match-nodes`");
    assert_eq!(hosts(&kup.run("hosts hosts.ini --all --set ansible_user=ann"))[1], "login1 ann@10.0.9.1 []");
    kup.run("plan std/validate --hosts hosts.ini").exits(2).says("`kup hosts INVENTORY > hosts.toml`");
}

#[test]
fn variables_override_each_other_as_in_ansible() {
    let inventory = "all:\n  vars: { ansible_user: all, token: hunter2 }\n  hosts:\n    here: { ansible_connection: local }\n\
        kube_control_plane:\n  hosts:\n    cp1: { ansible_user: own }\n\
        kube_node:\n  vars: { ansible_port: 1 }\n  hosts:\n    w[1:2]:\n  children:\n    a:\n      vars: { ansible_port: 2 }\n\
        \x20     hosts: { w2: , here: }\n";
    let kup = Kup::new()
        .with("prod/hosts.yml", inventory)
        .with("prod/README.md", "# not an inventory\nat all")
        .with("prod/ansible.cfg", "[defaults]\nremote_user = x\n")
        .with("prod/group_vars/all/empty.yml", "---\n# nothing\n")
        .with("prod/group_vars/all/vault.yml", "$ANSIBLE_VAULT;1.1;AES256\n6162\n")
        .with(
            "prod/group_vars/k8s_cluster/a.yml",
            "ansible_user: core\nkey: !vault |\n  $ANSIBLE_VAULT;1.1\n  61\n",
        )
        .with("prod/host_vars/w1", "ansible_host: fd00::1\nansible_become_password: hunter2\n");
    for path in ["prod/hosts.yml", "prod"] {
        let ran = kup.run(&format!("hosts {path}")).exits(0);
        let expected = [
            "cp1 own@cp1 [ControlPlane]",
            "w1 ssh://core@[fd00::1]:1 [Worker]",
            "w2 ssh://core@w2:2 [Worker]",
        ];
        assert_eq!(hosts(&ran), expected);
        let ran = ran.says("vault.yml` is encrypted").says("here was skipped");
        ran.says("`--ask-sudo-password`").says("`remote_user` in ansible.cfg");
    }
}

#[test]
fn the_output_of_ansible_inventory_can_come_from_a_pipe() {
    let json = r#"{"_meta": {"hostvars": {"s1": {"ansible_host": {"__ansible_unsafe": "10.0.0.1"}, "ansible_port": 22}}},
        "all": {"children": ["ungrouped", "server", "agent"]}, "server": {"hosts": ["s1"]}, "agent": {"hosts": ["a1"]}}"#;
    let kup = Kup::new();
    let mut child = kup.speak(Command::new(binary()).args(["hosts", "-"]));
    child.stdin.take().unwrap().write_all(json.as_bytes()).unwrap();
    assert_eq!(hosts(&kup.ended(child)), ["s1 ssh://10.0.0.1:22 [ControlPlane]", "a1 a1 [Worker]"]);
    // Without k3s, servers are plain hosts.
    assert_eq!(hosts(&kup.with("web", "[servers]\nweb1\n").run("hosts web")), ["web1 web1 []"]);
}

#[test]
fn bastions_and_keys_become_a_configuration_of_ssh() {
    let inventory = r#"[bastion]
door ansible_host=192.0.2.1 ansible_user=guest ansible_port=2200 ansible_ssh_args='-J guest@192.0.2.1:2200'
[workers]
w1 ansible_ssh_private_key_file=~/.ssh/w1
w2 ansible_ssh_common_args='-o ProxyJump="root@{{ gate }}" -o StrictHostKeyChecking=no' gate=192.0.2.2
w3 ansible_ssh_extra_args='-4 -J 192.0.2.3'
w4 ansible_ssh_common_args='-o "ProxyCommand sshpass -p hunter2 ssh -W %h:%p x"'
[masters]
cp1
[masters:vars]
ansible_ssh_common_args='-o ProxyCommand="ssh -W %h:%p -q ops@192.0.2.4"'
"#;
    let kup = Kup::new().with("inventory", inventory);
    let ran =
        kup.run("hosts inventory").exits(0).says("--write-ssh-config").prints("#     ProxyJump 192.0.2.3");
    assert_eq!(hosts(&ran).len(), 5);
    ran.says("`StrictHostKeyChecking` in").says("`ProxyCommand` in").says("`-4` in");
    for _ in 0..2 {
        kup.run("hosts inventory --write-ssh-config config").exits(0).says("--ssh-config config");
    }
    let config = fs::read_to_string(kup.path("config")).unwrap();
    assert!(!config.contains("Host 192.0.2.1"), "{config}");
    for block in [
        "Host w1\n  ProxyJump ssh://guest@192.0.2.1:2200\n  IdentityFile \"~/.ssh/w1\"\n",
        "Host w2\n  ProxyJump root@192.0.2.2\n",
        "Host cp1\n  ProxyCommand ssh -W %h:%p -q ops@192.0.2.4\n",
        "Include ~/.ssh/config",
    ] {
        assert!(config.contains(block) && !config.contains("hunter2"), "{block} is not in {config}");
    }
    kup.run("hosts inventory --write-ssh-config inventory").exits(2).says("never overwrites");
}

#[test]
fn hosts_get_the_names_of_the_nodes_with_their_addresses() {
    let api = api("v1.33.4");
    let kup = with_cluster(&api).with("i", "[master]\n10.0.0.1\n[node]\na ip=10.0.0.11\nb\n");
    let ran = kup.run("hosts i --match-nodes").exits(0).says("name or address of b");
    assert_eq!(hosts(&ran), ["cp1 10.0.0.1 [ControlPlane]", "w1 a [Worker]", "b b [Worker]"]);
    kup.with("i", "cp1 ansible_host=10.0.0.11\n").run("hosts i --match-nodes").exits(2).says("several nodes");
}

#[test]
fn variables_beside_the_playbook_are_a_warning() {
    let kup =
        Kup::new().with("inventory/hosts.ini", "w1\n").with("group_vars/all.yml", "ansible_user: ops\n");
    kup.run("hosts inventory/hosts.ini").exits(0).says("does not read ./group_vars");
}

#[test]
fn a_bastion_with_an_ipv6_address_gets_brackets() {
    Kup::new()
        .with("i", "[bastion]\nfd00::1\n[workers]\nw1\n")
        .run("hosts i")
        .exits(0)
        .prints("ProxyJump [fd00::1]");
}

#[test]
fn an_unclear_inventory_is_refused_without_its_values() {
    for (text, piece) in [
        ("[kube_node]\n# w1\n", "it has no hosts"),
        ("[a]\nw1 ansible_password='hunter2\n", "line 2"),
        ("[a]\nansible_password=hunter2\n", "line 2"),
        ("[a]\nw1\n[b:vars]\nansible_user=ops\n", "line 3 refers to an undefined group"),
        ("[a]\nw1\n[a:children]\nb\n[b:children]\na\n", "contains itself"),
        ("w[1-3]\n", "is not a valid range"),
        ("w1 ansible_host='{{ lookup(\"env\", \"hunter2\") }}'\n", "--set ansible_host=VALUE"),
        ("w1 ansible_user='{{ token }}' token=hunter2\n", "cannot resolve `ansible_user`"),
        ("w1 ansible_port=hunter2\n", "its port is not a number"),
        ("w1 ansible_host=a\nw2 ansible_host=a\n", "the same SSH destination"),
        ("a:\n  hosts: [hunter2\n", "invalid YAML at line 2"),
        ("a:\n\thosts:\n\t\tw1:\n", "not with tabs"),
        ("a:\n\u{a0}\u{a0}hosts:\n", "line 2 contains a non-breaking space"),
        ("[a]\nw1\u{a0}ansible_user=ops\n", "line 2 contains a non-breaking space"),
        ("w1 ansible_connection=local\n", "its connection is `local`"),
        ("ops:hunter2@w1\n", "without a password"),
        ("w1 ansible_host=ops:hunter2@w1\n", "without a password"),
        ("w1 ansible_user='{{ ansible_user }}'\n", "more than 200 variables"),
        ("w[0:10000]\n", "at most 10000 hosts"),
        ("a:\n  host:\n    w1:\n", "the group `a` contains `host`"),
        ("a:\n  hosts:\n    w1: { ansible_private_key_file: \"a\\nb\" }\n", "several lines"),
        ("ansible_become_password: hunter2\n", "must have entries"),
        ("a:\n  hosts:\n    w1: ansible_password=hunter2\n", "must have entries"),
        ("a:\n  hosts:\n    w1: {ansible_password:hunter2}\n", "must have entries"),
        ("a:\n  hosts:\n    - w1 ansible_password=hunter2\n", "must have entries"),
        ("a:\n  hosts: { w1: }\n---\nb:\n  hosts: { w2: }\n", "several YAML documents"),
        ("plugin: amazon.aws.aws_ec2\n", "--list | kup hosts -"),
    ] {
        let ran = Kup::new().with("inventory", text).run("hosts inventory").exits(2).says(piece);
        assert!(ran.stdout.is_empty() && !ran.stderr.contains("hunter2"), "{text}: {ran:?}");
    }
}

#[test]
fn other_files_in_a_folder_are_named_without_their_content() {
    let others = [
        ("vault_pass", "hunter2\n"),
        ("credentials/kubeadm_certificate_key.creds", "hunter2"),
        ("tokens", "hunter2a\nhunter2b\n"),
        ("a", "ansible_hunter2\n"),
        ("b", "hunter2[x\n"),
        ("c", "ann:hunter2\nbea:hunter2\n"),
        ("d", "hunter2: x\n"),
        ("artifacts/kubectl", "\0hunter2"),
        ("aws_ec2.yml", "plugin: amazon.aws.aws_ec2\n"),
        ("broken.ini", "[workers]\nw2 ansible_password='hunter2\n"),
    ];
    let kup = Kup::new().with("inv/inventory.ini", b"# Z\xfcrich\n[workers]\nw1\n");
    let kup = others.iter().fold(kup, |kup, (name, text)| kup.with(&format!("inv/{name}"), text));
    std::os::unix::fs::symlink(".", kup.path("inv/current")).unwrap();
    let mut ran = kup.run("hosts inv --all --quiet").exits(0);
    assert_eq!(hosts(&ran), ["w1 w1 [Worker]"]);
    for (name, _) in others {
        ran = ran.says(&format!("skipping `inv/{name}`"));
    }
}

#[test]
fn variables_of_sops_are_not_used() {
    let encrypted = "ansible_user: ENC[AES256_GCM,data:hunter2,type:str]\nsops:\n  version: 3.9.0\n";
    let kup = Kup::new().with("i", "w1\n").with("host_vars/w1.sops.yml", encrypted);
    assert_eq!(hosts(&kup.run("hosts i").says("w1.sops.yml` is encrypted")), ["w1 w1 []"]);
    let kup = kup.with("group_vars/all/login.sops.yml", encrypted);
    kup.run("hosts i").exits(2).says("cannot resolve `ansible_user`: it is encrypted");
    assert_eq!(hosts(&kup.run("hosts i --set ansible_user=ops")), ["w1 ops@w1 []"]);
}

#[test]
fn a_group_of_all_nodes_makes_no_workers() {
    let run = |text: &str| Kup::new().with("i", text).run("hosts i");
    let ran = run("[control]\ncp1\n[compute]\nw1\n[nodes:children]\ncontrol\ncompute\n").says("have no role");
    assert_eq!(hosts(&ran), ["cp1 cp1 []", "w1 w1 []"]);
    let ran = run("[masters]\ncp1\n[etcd]\ne1\n[workers]\nw1\n[k8s_nodes]\ncp1\ne1\nw1\n");
    assert_eq!(hosts(&ran), ["cp1 cp1 [ControlPlane]", "e1 e1 [Etcd]", "w1 w1 [Worker]"]);
    assert_eq!(
        hosts(&run("[masters]\ncp1\n[nodes]\ncp1\nw1\n")),
        ["cp1 cp1 [ControlPlane]", "w1 w1 [Worker]"]
    );
}

#[test]
fn any_group_becomes_a_valid_label() {
    let ran = Kup::new().with("i", "[gpu#ssd]\nw1\n").run("hosts i").exits(0);
    ran.prints("\"group/gpu_ssd\"").says("`gpu#ssd` becomes");
}

#[test]
fn large_inventories_are_read() {
    let each = |line: &dyn Fn(usize) -> String| (0..5000).map(line).collect::<String>();
    let variables: String = (0..130).map(|n| format!("\"a_variable_of_kubespray_{n}\": 1, ")).collect();
    let listed = each(&|n| format!("\"w{n}\": {{{variables}\"ansible_user\": \"ops\"}},"));
    let layers = each(&|n| format!("[a{n}:children]\na{0}\nb{0}\n[b{n}:children]\na{0}\nb{0}\n", n + 1));
    for text in [
        format!("{{\"_meta\": {{\"hostvars\": {{{}}}}}}}", listed.trim_end_matches(',')),
        format!(
            "x: &x {{ ansible_user: ops }}\na:\n  hosts:\n{}",
            each(&|n| format!("    w{n}: {{ <<: *x }}\n"))
        ),
        each(&|n| format!("[g{n}]\nw{n}\n[g{n}:vars]\nansible_user=ops\n")),
        // The number of ways to the host doubles with each layer of groups.
        format!("{layers}[a5000]\n[b5000]\nw4999\n[a0:vars]\nansible_user=ops\n"),
    ] {
        let kup = Kup::new();
        let mut child = kup.speak(Command::new(binary()).args(["hosts", "-"]));
        child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
        kup.ended(child).exits(0).prints("\"ops@w4999\"");
    }
}
