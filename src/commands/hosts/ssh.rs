//! How ssh reaches a host of an Ansible inventory. The address, the user and the port go into the hosts file. Bastions and
//! keys go into a configuration of ssh.

use indexmap::{IndexMap, IndexSet};
use runtime::address::Address;
use runtime::hinted_error::HintedError;

use super::pattern::split_user;
use super::variables::{Variables, is_secret, lookup};

/// The login at a host.
pub(super) struct SshLogin {
    pub(super) address: String,
    user: Option<String>,
    port: Option<String>,
    /// A line with `ProxyJump` or `ProxyCommand`.
    proxy: Option<String>,
    keys: Vec<String>,
}

impl SshLogin {
    /// Reads the variables of a host. Ansible prefers their old names, such as `ansible_ssh_host`.
    pub(super) fn of(variables: &Variables, notes: &mut IndexSet<String>) -> Result<SshLogin, HintedError> {
        let get = |names: &[&str]| lookup(variables, names);
        let host = get(&["ansible_ssh_host", "ansible_host", "inventory_hostname"])?.unwrap_or_default();
        let (user, address) = split_user(&host)?;
        let mut login = SshLogin {
            address: address.to_string(),
            user: get(&["ansible_ssh_user", "ansible_user"])?,
            port: get(&["ansible_ssh_port", "ansible_port"])?,
            proxy: None,
            keys: Vec::from_iter(get(&["ansible_ssh_private_key_file", "ansible_private_key_file"])?),
        };

        for name in ["ansible_ssh_args", "ansible_ssh_common_args", "ansible_ssh_extra_args"] {
            let words = shlex::split(&get(&[name])?.unwrap_or_default());
            let words = words.ok_or(format!("unclosed quote in `{name}`"))?;
            for option in login.add_options(words) {
                let advice = match option.to_lowercase().as_str() {
                    "stricthostkeychecking" => "kup always verifies host keys",
                    "userknownhostsfile" => "if it is a real file, add it to your SSH config",
                    _ => "if you need it, add it to your SSH config",
                };
                notes.insert(format!("`{option}` in `{name}` is not copied; {advice}"));
            }
        }
        // ssh prefers the user of an option to the one in `ops@w1`.
        login.user = login.user.or(user.map(String::from));

        if login.port.as_ref().is_some_and(|port| port.parse::<u16>().is_err()) {
            return Err("its port is not a number from 0 to 65535".to_string().into());
        }
        let is_plain = |text: &String| !text.contains(|c: char| c.is_whitespace() || c.is_control());
        let has_breaks = login.proxy.iter().chain(&login.keys).any(|text| text.contains(char::is_control));
        let has_spaces = !login.user.iter().chain([&login.address]).all(is_plain);
        if has_breaks || has_spaces {
            let text = "its address or user contains a space, or an SSH option spans several lines";
            return Err(text.to_string().into());
        }
        Ok(login)
    }

    /// Adds the options in the arguments of ssh. Returns the names of those that it cannot copy.
    fn add_options(&mut self, words: Vec<String>) -> Vec<String> {
        let mut excluded = Vec::new();
        let mut words = words.into_iter().peekable();
        while let Some(word) = words.next() {
            let (flag, rest) = match word.split_at_checked(2) {
                Some(parts) if word.starts_with('-') => parts,
                // The word may be a secret, so no note repeats it.
                _ => ("-?", "?"),
            };

            // The value is the rest of the word, as in `-p22`, or the next word.
            let value = words.next_if(|next| rest.is_empty() && !next.starts_with('-'));
            if let Err(option) = self.add_option(flag, value.as_deref().unwrap_or(rest)) {
                excluded.push(option);
            }
        }
        excluded
    }

    /// Adds an option of ssh. As for ssh, the first value counts. Fails with the name of an option that kup does not copy.
    fn add_option(&mut self, flag: &str, value: &str) -> Result<(), String> {
        let (name, value) = match flag {
            "-o" => value.split_once(['=', ' ']).unwrap_or(("-o", "")),
            _ => (flag, value),
        };
        let value = value.trim_start_matches(['=', ' ']).to_string();

        // The variables of the group `all` also reach the bastion, which cannot be its own bastion.
        let is_itself = Address(&value).host() == self.address;
        let (field, value) = match (name, name.to_lowercase().as_str()) {
            ("-J", _) | (_, "proxyjump") if is_itself => return Ok(()),
            ("-J", _) | (_, "proxyjump") => (&mut self.proxy, format!("ProxyJump {value}")),
            // Other programs than ssh take passwords and tokens as arguments.
            (_, "proxycommand") if value == "none" || (value.starts_with("ssh ") && !is_secret(&value)) => {
                (&mut self.proxy, format!("ProxyCommand {value}"))
            }
            ("-l", _) | (_, "user") => (&mut self.user, value),
            ("-p", _) | (_, "port") => (&mut self.port, value),
            ("-i", _) | (_, "identityfile") => {
                self.keys.push(value);
                return Ok(());
            }
            _ => return Err(name.to_string()),
        };

        field.get_or_insert(value);
        Ok(())
    }

    /// Leads the login through a bastion, unless it has its own.
    pub(super) fn through(&mut self, bastion: &SshLogin) {
        if self.address != bastion.address {
            let mut jump = bastion.destination();
            // Only here, an IPv6 address without a port needs brackets.
            if bastion.port.is_none() && bastion.address.contains(':') {
                jump = jump.replace(&bastion.address, &format!("[{}]", bastion.address));
            }
            self.proxy.get_or_insert(format!("ProxyJump {jump}"));
        }
    }

    /// Returns the destination for ssh.
    pub(super) fn destination(&self) -> String {
        let user = self.user.as_ref().map_or(String::new(), |user| format!("{user}@"));
        match (&self.address, &self.port) {
            (address, None) => format!("{user}{address}"),
            (address, Some(port)) if address.contains(':') => format!("ssh://{user}[{address}]:{port}"),
            (address, Some(port)) => format!("ssh://{user}{address}:{port}"),
        }
    }
}

/// Returns the configuration of ssh for some logins. It is empty if they need none.
pub(super) fn config<'l>(logins: impl Iterator<Item = &'l SshLogin>) -> Result<String, HintedError> {
    let mut blocks: IndexMap<String, IndexSet<&str>> = IndexMap::new();
    let mut proxies = IndexMap::new();
    for SshLogin { address, proxy, keys, .. } in logins {
        if *proxies.entry(address).or_insert(proxy) != proxy {
            return Err(format!("two hosts have the address {address}, but different bastions").into());
        }
        let lines = proxy.iter().cloned().chain(keys.iter().map(|key| format!("IdentityFile \"{key}\"")));
        blocks.entry(lines.map(|line| format!("  {line}\n")).collect()).or_default().insert(address);
    }
    blocks.shift_remove("");
    let block = |(lines, hosts): (String, IndexSet<&str>)| {
        format!("Host {}\n{lines}", Vec::from_iter(hosts).join(" "))
    };
    Ok(blocks.into_iter().map(block).collect())
}
