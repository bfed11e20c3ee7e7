//! A user's step switches off a protection only by what it does, and the plan says so if kup does not know that.

use crate::support::{Kup, Ran};

const DISK: &str = "/var/lib/containerd";

fn command(line: &str) -> String {
    format!("run command \"{line}\" {{ allow no-undo \"a test\" }}")
}

fn with_step(step: &str) -> Kup {
    let lane = format!("drain\n{step}\nrestart kubelet\nwait healthy\nuncordon");
    Kup::new().with("p.kup", format!("playbook \"P\"\nstage s {{ each node in workers {{\n{lane}\n}} }}\n"))
}

fn screen(ran: Ran) -> String {
    ran.stdout + &ran.stderr
}

#[test]
fn only_an_unmount_excuses_a_lost_disk() {
    // A disk that is still in fstab must return, whatever the step does.
    let unlist = command("sed -i /sdb1/d /etc/fstab");
    for (step, exit, is_doubtful) in [
        (format!("write file \"/etc/monitor.conf\" text=\"path = {DISK}\""), 3, false),
        (
            format!("ensure line \"/etc/fstab\" \"/dev/sdb {DISK} xfs noatime 0 0\" replaces=\"{DISK}\""),
            3,
            false,
        ),
        (command(&format!("df {DISK}")), 3, false),
        (
            format!(
                "let v = read command \"echo 1\"\nwhen v == \"2\" {{ {} }}",
                command(&format!("umount {DISK}"))
            ),
            3,
            false,
        ),
        ("run script \"monitor.sh\" { allow no-undo \"a test\" }".to_string(), 3, false),
        (command(&format!("umount {DISK}")), 0, false),
        (
            "run script \"retire.sh\" args=\"/var/lib/containerd\" { allow no-undo \"a test\" }".to_string(),
            0,
            false,
        ),
        (command(&format!("retire-disk {DISK}")), 0, true),
    ] {
        let kup = with_step(&format!("{unlist}\n{step}"))
            .with("monitor.sh", format!("own-monitor {DISK}\n"))
            .with("retire.sh", "umount \"$1\"\n");
        let text = screen(kup.run("run p.kup --sim 1+1@v1.33.4 --fault F72@w1 --yes").exits(exit));
        assert_eq!(
            text.contains(&format!("with the mount {DISK}, so the node test may accept its loss")),
            is_doubtful,
            "{text}"
        );
    }
}

#[test]
fn only_a_change_to_swap_turns_its_refusal_into_a_warning() {
    for (line, exit, is_doubtful) in [
        ("cat /etc/fstab", 4, false),
        ("sysctl vm.swappiness=1", 4, false),
        ("sed -i /swap/d /etc/fstab", 4, false),
        ("swapoff -a", 0, false),
        ("disable-swap", 0, true),
    ] {
        let text =
            screen(with_step(&command(line)).run("plan p.kup --sim 1+1@v1.33.4 --fault F53@w1").exits(exit));
        assert_eq!(text.contains("does not know whether `disable-swap` fixes it"), is_doubtful, "{text}");
    }
}

#[test]
fn the_plan_notes_a_script_that_may_configure_the_kubelet() {
    for (script, is_noted) in [("own-tool\n", true), ("mkdir -p /opt/app\n", false)] {
        let kup = with_step("run script \"s.sh\" { allow no-undo \"a test\" }").with("s.sh", script);
        let text = screen(kup.run("plan p.kup --sim 1+1@v1.33.4").exits(0));
        assert_eq!(text.contains("the node test accepts new kubelet settings"), is_noted, "{text}");
    }
}

#[test]
fn a_stopped_run_lists_what_the_playbook_has_switched_off() {
    let [stop, start] = ["ceph osd set noout", "ceph osd unset noout"].map(command);
    let [mute, unmute] = ["mute-alerts", "hear-alerts"].map(command);
    let fails = "read command \"false\" { retry 0 }";
    let service = |running| format!("ensure service \"puppet\" running={running}");
    for (lane, closing) in [
        (format!("{stop}\n{fails}\n{start}"), Some("`ceph osd unset noout` on w1")),
        (format!("before {{ {mute} }}\nafter {{ {unmute} }}\n{fails}"), Some("`hear-alerts` on w1")),
        (format!("{}\n{fails}\n{}", service(false), service(true)), Some("running=true` on w1")),
        (format!("{stop}\n{start}\n{fails}"), None),
        (format!("{fails}\n{stop}\n{start}"), None),
    ] {
        let kup = Kup::new()
            .with("p.kup", format!("playbook \"P\"\nstage s {{ each node in workers {{\n{lane}\n}} }}\n"));
        let pause = kup.run("run p.kup --sim 1+1@v1.36.8 --yes").exits(3);
        for text in [pause, kup.run("status"), kup.run("status --json"), kup.run("abort --why test --yes")]
            .map(screen)
        {
            assert!(
                closing.map_or(!text.contains("still in effect"), |closing| text.contains(closing)),
                "{lane}: {text}"
            );
        }
    }
}

#[test]
fn a_node_hook_does_not_fire_for_the_download() {
    let hooks = "task tell () script \"\"\"\n say(event + \" \" + node.name);\n\"\"\"\non node started { tell }\non node done { tell }\n";
    let kup = Kup::new().with("hooks.kup", hooks);
    let events = kup.run("upgrade v1.37.4 --sim 1+1@v1.36.8 --with hooks.kup --yes --json").exits(0).json();
    let count = |kind: &str| events.iter().filter(|event| event["type"] == kind).count();
    assert_eq!(count("hook_ended"), 4);
}

#[test]
fn a_script_that_is_nested_too_deeply_is_refused() {
    for (levels, exit) in [(300, 0), (3000, 4)] {
        let script = format!("{}date{}\n", "echo $(".repeat(levels), ")".repeat(levels));
        let kup = with_step("run script \"s.sh\" { allow no-undo \"a test\" }").with("s.sh", script);
        let text = screen(kup.run("plan p.kup --sim 1+1@v1.33.4").exits(exit));
        assert_eq!(text.contains("nested too deeply"), exit == 4, "{text}");
    }
}
