//! Where k3s or RKE2 keeps its data on a node. A flag of the unit overrides the configuration files, and these override the
//! environment. <https://docs.k3s.io/installation/configuration>

use std::collections::BTreeMap;

use runtime::port::Command;
use serde_json::Value as Json;

use super::RancherDistribution;
use crate::document;
use crate::host::{Host, binary, systemd};
use crate::verb::Result;

/// The settings that kup needs: the flag, its short form, and the end of its variable.
const SETTINGS: [(&str, &str, &str); 4] = [
    ("config", "-c", "CONFIG_FILE"),
    ("data-dir", "-d", "DATA_DIR"),
    ("etcd-snapshot-dir", "", ""),
    ("datastore-endpoint", "", "DATASTORE_ENDPOINT"),
];

/// The values of such settings, by their flags.
type RancherSettings = BTreeMap<&'static str, String>;

/// The places of a node.
#[derive(Debug, PartialEq, Eq)]
pub struct RancherLayout {
    /// The configuration file. A folder with the same name and `.d` can have more.
    pub config: String,
    /// The folder of all data.
    pub data: String,
    /// The folder of etcd's snapshots.
    pub snapshots: String,
    /// The file of SQLite, or `None` if the datastore is on another host.
    pub sqlite: Option<String>,
    /// The flags with which `etcd-snapshot` finds these folders. It does not know those of the unit.
    pub flags: Vec<String>,
}

impl RancherLayout {
    /// Reads the settings of a node.
    pub async fn read(distribution: &RancherDistribution, host: &Host) -> Result<RancherLayout> {
        let name = distribution.name;
        let unit = distribution.unit(host);
        let of_flags = flags(&host.ask(systemd::show(unit, "ExecStart")).await?);

        let mut settings = RancherSettings::new();
        for file in [
            format!("/etc/default/{unit}"),
            format!("/etc/sysconfig/{unit}"),
            format!("/etc/systemd/system/{unit}.service.env"),
        ] {
            settings.extend(variables(name, &host.read(&file).await?.unwrap_or_default()));
        }

        let config = of_flags.get("config").or(settings.get("config")).cloned();
        let config = config.unwrap_or_else(|| format!("/etc/rancher/{name}/config.yaml"));
        for file in config_files(host, &config).await? {
            settings.extend(keys(&host.read(&file).await?.unwrap_or_default()));
        }

        settings.extend(of_flags);
        Ok(RancherLayout::of(name, config, &settings))
    }

    fn of(name: &str, config: String, settings: &RancherSettings) -> RancherLayout {
        let mut flags = Vec::new();
        let mut folder = |setting: &str, flag: &str| {
            let value = settings.get(setting).filter(|value| !value.is_empty())?.trim_end_matches('/');
            flags.extend([flag.to_string(), value.to_string()]);
            Some(value.to_string())
        };
        let data = folder("data-dir", "--data-dir").unwrap_or_else(|| format!("/var/lib/rancher/{name}"));
        let snapshots =
            folder("etcd-snapshot-dir", "--dir").unwrap_or_else(|| format!("{data}/server/db/snapshots"));

        let sqlite = match settings.get("datastore-endpoint").map_or("", String::as_str) {
            "" => Some(format!("{data}/server/db/state.db")),
            endpoint => {
                endpoint.strip_prefix("sqlite://").and_then(|rest| rest.split('?').next()).map(str::to_string)
            }
        };
        RancherLayout { config, data, snapshots, sqlite, flags }
    }

    /// Returns the file with the token of the cluster. A restore needs it.
    pub fn token(&self) -> String {
        format!("{}/server/token", self.data)
    }
}

/// Returns the configuration file, and then those in its folder, in the order in which they override each other.
async fn config_files(host: &Host, config: &str) -> Result<Vec<String>> {
    let listed = host.run(Command::read(["ls", "-A", &format!("{config}.d")]).as_root()).await?;
    let mut names: Vec<&str> =
        listed.stdout.lines().filter(|name| name.ends_with(".yaml") || name.ends_with(".yml")).collect();
    names.sort_unstable();
    Ok(std::iter::once(config.to_string())
        .chain(names.iter().map(|name| format!("{config}.d/{name}")))
        .collect())
}

/// Finds the settings in the `ExecStart` of a unit.
fn flags(shown: &str) -> RancherSettings {
    let words: Vec<&str> = binary::exec_words(shown).collect();
    let mut settings = RancherSettings::new();
    for (index, word) in words.iter().enumerate() {
        let (flag, value) =
            word.split_once('=').unwrap_or((word, words.get(index + 1).copied().unwrap_or_default()));
        if let Some((name, ..)) =
            SETTINGS.iter().find(|(name, short, _)| flag.strip_prefix("--") == Some(name) || flag == *short)
        {
            settings.insert(name, unquoted(value));
        }
    }
    settings
}

/// Finds the settings in a file with variables, such as `K3S_DATA_DIR='/data'`.
fn variables(distribution: &str, text: &str) -> RancherSettings {
    let prefix = format!("{}_", distribution.to_uppercase());
    let mut settings = RancherSettings::new();
    for (variable, value) in
        text.lines().filter_map(|line| line.trim().strip_prefix(&prefix)?.split_once('='))
    {
        if let Some((name, ..)) = SETTINGS.iter().find(|(.., end)| *end == variable) {
            settings.insert(name, unquoted(value));
        }
    }
    settings
}

/// Finds the settings in a configuration file.
fn keys(text: &str) -> RancherSettings {
    let object = document::object(text).unwrap_or_default();
    let value = |name: &str| object.get(name).and_then(Json::as_str).map(str::to_string);
    SETTINGS.iter().filter_map(|(name, ..)| Some((*name, value(name)?))).collect()
}

fn unquoted(value: &str) -> String {
    value.trim_matches(['\'', '"']).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::rancher::K3S;
    use crate::testing::fixture::Fixture;

    async fn layout(fixture: Fixture, flags: &str) -> RancherLayout {
        let shown =
            format!("ExecStart={{ path=/usr/local/bin/k3s ; argv[]=/usr/local/bin/k3s server {flags} ; }}\n");
        let fixture = fixture.says("systemctl show k3s-agent -p ExecStart", &shown);
        RancherLayout::read(&K3S, &Host::of(&fixture.step(&[])).unwrap()).await.unwrap()
    }

    #[tokio::test]
    async fn a_flag_overrides_the_files_and_these_override_the_environment() {
        let usual = layout(Fixture::default(), "").await;
        assert_eq!(usual.sqlite.as_deref(), Some("/var/lib/rancher/k3s/server/db/state.db"));
        assert!(usual.flags.is_empty());

        let variable =
            || Fixture::default().file("/etc/systemd/system/k3s-agent.service.env", "K3S_DATA_DIR='/a'\n");
        let file =
            || variable().file("/etc/rancher/k3s/config.yaml", "data-dir: /b/\netcd-snapshot-dir: /saved\n");
        let folder = || {
            file()
                .says("ls -A /etc/rancher/k3s/config.yaml.d", "50-x.yaml\n")
                .file("/etc/rancher/k3s/config.yaml.d/50-x.yaml", "data-dir: /c\n")
        };
        assert_eq!(layout(variable(), "").await.snapshots, "/a/server/db/snapshots");
        assert_eq!(layout(file(), "").await.flags, ["--data-dir", "/b", "--dir", "/saved"]);
        assert_eq!(layout(folder(), "").await.token(), "/c/server/token");
        for flags in ["--data-dir /d", "--data-dir=/d", "--disable traefik -d /d"] {
            assert_eq!(layout(folder(), flags).await.data, "/d");
        }
    }

    #[tokio::test]
    async fn only_sqlite_has_a_file() {
        let of = async |endpoint: &str| {
            layout(Fixture::default(), &format!("--datastore-endpoint={endpoint}")).await.sqlite
        };
        assert_eq!(of("postgres://k3s:secret@db:5432/k3s").await, None);
        assert_eq!(of("sqlite:///data/k3s.db?_journal=WAL").await.as_deref(), Some("/data/k3s.db"));
    }
}
