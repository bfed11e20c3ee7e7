//! Reads the certificates of a control plane node from kubeadm, with the time until they expire.

use std::time::Duration;

use runtime::port::Command;
use serde::Deserialize;

use crate::host::{Host, failure};
use crate::verb::{Result, count};

/// One day in seconds.
const DAY: i64 = 24 * 60 * 60;

/// A certificate that `kubeadm certs check-expiration` lists.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Certificate {
    /// The name, e.g. `apiserver` or `admin.conf`.
    pub(crate) name: String,
    /// The seconds until the certificate expires; negative if it has expired.
    #[serde(default)]
    residual_time: i64,
    /// Whether it is renewed outside of kubeadm, because the key of its CA is not on the node.
    #[serde(default)]
    pub(crate) externally_managed: bool,
    /// Whether the certificate does not exist.
    #[serde(default)]
    pub(crate) missing: bool,
}

/// The certificates of a node.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Certificates {
    /// The certificates that kubeadm renews.
    pub(crate) certificates: Vec<Certificate>,
    /// The CA certificates. kubeadm never renews them.
    pub(crate) certificate_authorities: Vec<Certificate>,
}

impl Certificate {
    /// Returns whether the certificate is valid for longer than `time`.
    pub(crate) fn lasts(&self, time: Duration) -> bool {
        u64::try_from(self.residual_time).is_ok_and(|left| left > time.as_secs())
    }

    /// Returns whether the certificate expires before another one.
    pub(crate) fn ends_before(&self, other: &Certificate) -> bool {
        self.residual_time < other.residual_time
    }

    /// Formats the remaining time: `apiserver 12 days`, `etcd-server expired`.
    pub(crate) fn remaining(&self) -> String {
        match self.residual_time {
            left if left <= 0 => format!("{} has expired", self.name),
            left if left < 2 * 3600 => format!("{} expires in {}", self.name, count(left / 60, "minute")),
            left if left < 2 * DAY => format!("{} expires in {} hours", self.name, left / 3600),
            left => format!("{} expires in {} days", self.name, left / DAY),
        }
    }
}

impl Certificates {
    /// Reads the certificates of a node.
    pub(crate) async fn of(host: &Host) -> Result<Certificates> {
        Certificates::with_option(host, None).await
    }

    /// Does the same with an option for kubeadm, such as `--cert-dir`.
    pub(crate) async fn with_option(host: &Host, option: Option<&str>) -> Result<Certificates> {
        const ASK: &str = "kubeadm certs check-expiration";
        let output =
            host.run(Command::read(ASK.split(' ').chain(["-o", "json"]).chain(option)).as_root()).await?;
        // Only kubeadm 1.30 and later has the option `-o`: https://github.com/kubernetes/kubernetes/pull/123372
        if !output.ok() && output.stderr.contains("unknown shorthand flag: 'o'") {
            let said = host.ask(Command::read(ASK.split(' ').chain(option)).as_root()).await?;
            return Certificates::of_table(&said)
                .ok_or_else(|| failure::unreadable(ASK, "it is not in the table format of v1.28", &said));
        }
        let output = failure::expect(ASK, output)?;
        // kubeadm may print log messages before the JSON document.
        let json = output.stdout.find('{').map_or("", |start| &output.stdout[start..]);
        serde_json::from_str(json.trim()).map_err(|error| failure::unreadable(ASK, error, &output.stdout))
    }

    /// Parses the two tables that kubeadm prints without `-o json` (kubernetes:
    /// cmd/kubeadm/app/cmd/certs.go). At least three spaces separate the columns.
    fn of_table(said: &str) -> Option<Certificates> {
        let mut tables: Vec<Vec<Certificate>> = Vec::new();
        for line in said.lines() {
            let cells: Vec<&str> = line.split("   ").map(str::trim).filter(|cell| !cell.is_empty()).collect();
            if let ["CERTIFICATE" | "CERTIFICATE AUTHORITY", "EXPIRES", ..] = cells.as_slice() {
                tables.push(Vec::new());
                continue;
            }
            let Some(table) = tables.last_mut() else { continue };
            match cells.as_slice() {
                [cell] if cell.starts_with("!MISSING! ") => {
                    let name = cell.trim_start_matches("!MISSING! ").to_string();
                    table.push(Certificate { name, missing: true, ..Certificate::default() });
                }
                [name, _, left, .., external] => table.push(Certificate {
                    name: (*name).to_string(),
                    residual_time: seconds(left)?,
                    externally_managed: *external == "yes",
                    missing: false,
                }),
                _ => {}
            }
        }
        let [certificates, certificate_authorities] = <[Vec<Certificate>; 2]>::try_from(tables).ok()?;
        (!certificates.is_empty()).then_some(Certificates { certificates, certificate_authorities })
    }

    /// Returns the certificates that kubeadm can renew on this node.
    pub(crate) fn renewable(&self) -> impl Iterator<Item = &Certificate> {
        self.certificates.iter().filter(|c| !c.missing && !c.externally_managed)
    }

    /// Returns the one of them that expires first.
    pub(crate) fn first_renewable(&self) -> Option<&Certificate> {
        Certificates::first(self.renewable())
    }

    /// Returns the certificate that expires first.
    pub(crate) fn first<'a>(all: impl Iterator<Item = &'a Certificate>) -> Option<&'a Certificate> {
        all.filter(|c| !c.missing).min_by_key(|c| c.residual_time)
    }
}

/// Parses a duration such as `364d`, `23h` or `9y`. kubeadm prints `<invalid>` for an expired
/// certificate (k8s.io/apimachinery: pkg/util/duration).
fn seconds(left: &str) -> Option<i64> {
    if left == "<invalid>" {
        return Some(-1);
    }
    let (number, unit) = left.split_at_checked(left.len().checked_sub(1)?)?;
    let unit = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3600,
        "d" => DAY,
        "y" => 365 * DAY,
        _ => return None,
    };
    number.parse::<i64>().ok()?.checked_mul(unit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    const TABLE: &str = "\
[check-expiration] Reading configuration from the cluster...
[check-expiration] FYI: You can look at this config file with 'kubectl -n kube-system get cm kubeadm-config -o yaml'

CERTIFICATE                EXPIRES                  RESIDUAL TIME   CERTIFICATE AUTHORITY   EXTERNALLY MANAGED
admin.conf                 Dec 30, 2026 23:36 UTC   12d             ca                      no      
apiserver                  Dec 18, 2026 23:36 UTC   <invalid>       ca                      no      
apiserver-etcd-client      Dec 30, 2026 23:36 UTC   23h             etcd-ca                 yes     
!MISSING! etcd-server                                                                       

CERTIFICATE AUTHORITY   EXPIRES                  RESIDUAL TIME   EXTERNALLY MANAGED
ca                      Dec 28, 2034 23:36 UTC   8y              no      
";

    #[tokio::test]
    async fn reads_the_table_of_older_kubeadm_releases() {
        let refused = "unknown shorthand flag: 'o' in -o\nTo see the stack trace of this error execute with --v=5 or higher\n";
        let fixture = Fixture::default()
            .ends("kubeadm certs check-expiration -o json", 1, "", refused)
            .says("kubeadm certs check-expiration", TABLE);
        let found = Certificates::of(&Host::of(&fixture.step(&[])).unwrap()).await.unwrap();
        let told: Vec<String> = found.renewable().map(Certificate::remaining).collect();
        assert_eq!(told, ["admin.conf expires in 12 days", "apiserver has expired"]);
        assert_eq!(found.certificates.len(), 4);
        assert!(found.certificates[2].externally_managed && found.certificates[3].missing);
        assert_eq!(found.certificate_authorities[0].remaining(), "ca expires in 2920 days");
        assert_eq!(Certificates::of_table("nothing of the kind"), None);
    }
}
