//! The value of `--ssh` with `--no-cluster`: the SSH destinations of the control plane nodes, separated by commas.

use std::net::IpAddr;

use super::{HostEntry, HostRole, check_name, check_ssh};

/// The words for a node's addresses, which only the API can resolve.
const PLACEHOLDERS: [&str; 6] =
    ["InternalIP", "ExternalIP", "InternalDNS", "ExternalDNS", "Hostname", "Name"];

/// Parses the list. Each host is named after its address.
pub fn parse(list: &str) -> Result<Vec<HostEntry>, String> {
    let mut hosts: Vec<HostEntry> = Vec::new();
    for written in list.split(',').map(str::trim) {
        let (user, address, port) = split(written);
        if let Some(word) = PLACEHOLDERS.iter().find(|word| address.contains(**word)) {
            return Err(format!("kup cannot look up `{word}` without the API server"));
        }

        let name = format!("{address}{port}")
            .to_lowercase()
            .replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-");
        let name = name.trim_matches(['-', '.']).to_string();
        // ssh accepts a port only in a URL.
        let scheme = if port.is_empty() || user.contains("://") { "" } else { "ssh://" };
        let ssh = format!("{scheme}{written}");
        check_ssh(&name, &ssh)?;
        check_name(&name)?;
        if hosts.iter().any(|host| host.name == name) {
            return Err(format!("`{address}` appears twice in `--ssh`"));
        }
        hosts.push(HostEntry { name, ssh, roles: vec![HostRole::ControlPlane], ..HostEntry::default() });
    }
    Ok(hosts)
}

/// Returns a destination for the host of a URL, with the user and the port of `like`.
pub fn at_url(like: &str, url: &str) -> Option<String> {
    with_address(like, url.parse::<http::Uri>().ok()?.host()?)
}

/// Returns the likely destination of another node: its IP address if `like` has one, or else its name.
pub(crate) fn sibling(like: &str, name: &str, url: &str) -> Option<String> {
    let has_ip = split(like).1.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    if has_ip { at_url(like, url) } else { with_address(like, name) }
}

/// Returns the value of an option in a command line.
pub fn option(line: &str, name: &str) -> Option<String> {
    shlex::split(line)?.into_iter().skip_while(|word| word != name).nth(1)
}

fn with_address(like: &str, address: &str) -> Option<String> {
    let (user, _, port) = split(like);
    let is_url = user.contains("://") || !port.is_empty();
    let address = if is_url { address } else { address.trim_matches(['[', ']']) };
    let ssh = format!("{user}{address}{port}");
    check_ssh(address, &ssh).is_ok().then_some(ssh)
}

/// Splits a destination into `ssh://ops@`, the address and `:22`. The first and last parts can be empty.
fn split(destination: &str) -> (&str, &str, &str) {
    let (user, rest) = destination.split_at(destination.rfind(['@', '/']).map_or(0, |at| at + 1));
    let port = rest.rfind(':').filter(|_| !rest.ends_with(']') && rest.parse::<IpAddr>().is_err());
    let (address, port) = rest.split_at(port.unwrap_or(rest.len()));
    (user, address, port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_destination_is_a_host() {
        let hosts = parse("cp1,ops@10.0.0.2:2222,ops@fd00::3").unwrap();
        let found: Vec<String> = hosts.iter().map(|host| format!("{} {}", host.name, host.ssh)).collect();
        assert_eq!(found, ["cp1 cp1", "10.0.0.2-2222 ssh://ops@10.0.0.2:2222", "fd00--3 ops@fd00::3"]);

        for wrong in ["", "cp1,", "cp1,ops@cp1", "ops@InternalIP", "-oProxyCommand=id"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn another_node_keeps_the_user_and_the_port() {
        let url = "https://[fd00::2]:2380";
        assert_eq!(sibling("ops@cp1", "cp2", url).unwrap(), "ops@cp2");
        assert_eq!(sibling("ops@fd00::1", "cp2", url).unwrap(), "ops@fd00::2");
        assert_eq!(sibling("ssh://ops@[fd00::1]:22", "cp2", url).unwrap(), "ssh://ops@[fd00::2]:22");
        assert_eq!(sibling("cp1", "$(id)", url), None);
    }
}
