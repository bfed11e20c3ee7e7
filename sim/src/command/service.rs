//! `systemctl` for the services of the user, such as a database. The simulation does not know them, so a service exists as
//! soon as a command line of the user names it. At first it is enabled and active.

use runtime::port::Output;

use crate::cli::{ToolArgs, failure, success};
use crate::world::Node;

/// The commands of `systemctl` that change a service, and those that read it.
const CHANGES: [&str; 7] = ["start", "stop", "restart", "reload", "reload-or-restart", "enable", "disable"];
const READS: [&str; 4] = ["is-active", "is-enabled", "status", "show"];

/// Returns the services that the arguments of `systemctl` name, and whether the command changes them.
pub(super) fn named<'a>(args: &ToolArgs<'a>) -> Option<(Vec<&'a str>, bool)> {
    let (command, units) = args.words.split_first().filter(|(_, units)| !units.is_empty())?;
    let units = units.iter().map(|unit| unit.strip_suffix(".service").unwrap_or(unit)).collect();
    (CHANGES.contains(command) || READS.contains(command)).then_some((units, CHANGES.contains(command)))
}

/// Runs `systemctl` for services of the user.
pub(super) fn control(node: &mut Node, args: &ToolArgs<'_>, units: &[&str]) -> Output {
    let mut output = success("");
    let command = args.words[0];
    for unit in units {
        let Some(service) = node.services.get_mut(*unit) else { continue };
        match command {
            "start" | "restart" | "reload-or-restart" => service.active = true,
            "stop" => service.active = false,
            "reload" if !service.active => {
                return failure(1, format!("{unit}.service is not active, cannot reload.\n"));
            }
            "enable" => {
                service.enabled = true;
                service.active = service.active || args.has(&["--now"]);
            }
            "disable" => {
                service.enabled = false;
                service.active = service.active && !args.has(&["--now"]);
            }
            "is-enabled" if !args.has(&["-q", "--quiet"]) => {
                output.stdout.extend([service.file_state(), "\n"])
            }
            "status" => output.stdout.push_str(&service.status(unit)),
            _ => {}
        }
        output.code = match command {
            "is-enabled" if !service.enabled => 1,
            "status" if !service.active => 3,
            _ => output.code,
        };
    }
    output
}

#[cfg(test)]
mod tests {
    use runtime::port::Command;

    use crate::command::tests::on_cluster;

    #[test]
    fn a_service_of_the_user_keeps_its_state() {
        on_cluster(&[], |s| async move {
            let shell = s.on("w1");
            let ask = async |line: &str| {
                let output = shell.run(&Command::change(["sh", "-c", line])).await.unwrap();
                format!("{} {}", output.code, output.stdout)
            };
            assert_eq!(ask("systemctl is-active app").await, "0 active\n");
            assert_eq!(ask("systemctl stop app.service").await, "0 ");
            assert_eq!(ask("systemctl is-active app").await, "3 inactive\n");
            assert_eq!(ask("systemctl is-enabled app").await, "0 enabled\n");
            assert_eq!(ask("systemctl show -p ActiveState app").await, "0 ActiveState=inactive\n");
            assert_eq!(ask("systemctl disable app db").await, "0 ");
            assert_eq!(ask("systemctl restart app db").await, "0 ");
            assert_eq!(ask("systemctl is-active -q db").await, "0 ");
            // A disabled service does not start after a reboot.
            s.run("w1", "systemctl reboot").await.unwrap_err();
            tokio::time::sleep(std::time::Duration::from_secs(30)).await;
            assert_eq!(ask("systemctl is-active app").await, "3 inactive\n");
            assert_eq!(ask("systemctl is-active kubelet").await, "0 active\n");
            // A verb asks about units that can be missing, so the simulation does not invent them.
            s.fails("w1", "systemctl is-active other", 3, "").await;
        });
    }
}
