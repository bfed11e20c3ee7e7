//! `check dns`: checks that every node can resolve the cluster's own name through the DNS address that pods use. A
//! Ready CoreDNS does not prove this, because the path also depends on kube-proxy and the network of each node. The
//! check only uses bash and coreutils on the node. A pod would need an image, and not every cluster can pull one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use engine::problem::{Failure, FailureClass, Note};
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use kube::api::{Api, ApiResource, DynamicObject, ListParams};
use runtime::action::Context;
use runtime::port::Command;

use crate::api::{self, DNS_LABEL};
use crate::checks::Findings;
use crate::host::{Host, dns, everywhere, failure};
use crate::scripts;
use crate::verb::{Result, count};

/// The name that is resolved. Every cluster has it.
const NAME: &str = "kubernetes.default.svc";

/// The default domain of a kubeadm cluster.
const DOMAIN: &str = "cluster.local";

/// The ConfigMaps that name the domain, each with its key and the text before the domain.
const DOMAIN_PLACES: [(&str, &str, &str); 3] = [
    ("kubelet-config", "kubelet", "clusterDomain:"),
    ("coredns", "Corefile", "kubernetes "),
    ("rke2-coredns-rke2-coredns", "Corefile", "kubernetes "),
];

/// Implements `check dns`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let kube = api::client(&cx.ports)?;
    let Some(server) = server(&kube).await? else {
        let text = format!(
            "kube-system has no Service with the label {DNS_LABEL}, so there is no DNS server to query"
        );
        return Ok(text.into());
    };
    let name = format!("{NAME}.{}", domain(&kube).await?);
    let query = &DnsQuery { name: &name, v6: server.is_ipv6() };
    let answers = everywhere(cx, |host| async move {
        match host.is_windows() {
            true => Ok(None), // Windows has no bash.
            false => Ok(Some((host.name.clone(), ask(&host, server, query).await?))),
        }
    });
    let mut findings = Findings::default();
    let mut asked = 0;
    for (node, answer) in answers.await?.into_iter().flatten() {
        match answer {
            DnsAnswer::Address => asked += 1,
            DnsAnswer::NoBash => findings.note(format!("{node} has no bash, which this test needs")),
            DnsAnswer::NoAddress(why) => {
                findings.refuse_text(format!("on {node}, {server} {why} for {name}"))
            }
        }
    }
    let hint = "check the CoreDNS pods, and kube-proxy and the CNI plugin on the node";
    // CoreDNS may be restarting, or a datagram may be lost.
    let concluded = findings.conclude(format!("{name} resolves on {}", count(asked, "node")), hint);
    concluded.map_err(|failure| Failure { class: FailureClass::Transient, ..failure })
}

/// Returns the address of the cluster's DNS Service.
async fn server(kube: &kube::Client) -> Result<Option<IpAddr>> {
    let kind = ApiResource::erase::<Service>(&());
    let services = Api::<DynamicObject>::namespaced_with(kube.clone(), api::SYSTEM, &kind);
    let of_dns = ListParams::default().labels(DNS_LABEL);
    let services = api::list("list the cluster DNS Services", &services, of_dns).await?;
    Ok(services.iter().find_map(|service| service.data["spec"]["clusterIP"].as_str()?.parse().ok()))
}

/// Returns the cluster's domain from the kubelet configuration that kubeadm stores, or else from the configuration of CoreDNS.
async fn domain(kube: &kube::Client) -> Result<String> {
    for (name, key, setting) in DOMAIN_PLACES {
        let what = format!("read the ConfigMap {name}");
        let map = api::find_in::<ConfigMap>(&what, kube, api::SYSTEM, name).await?;
        let text = map.and_then(|map| map.data?.remove(key)).unwrap_or_default();
        let value =
            text.lines().find_map(|line| line.trim().strip_prefix(setting)?.split_whitespace().next());
        let domain = value.unwrap_or_default().trim_matches(['"', '{']).trim_end_matches('.');
        if !domain.is_empty() {
            return Ok(domain.to_string());
        }
    }
    Ok(DOMAIN.to_string())
}

/// The result of the query on a node.
enum DnsAnswer {
    /// The response had an address.
    Address,
    /// The node has no bash.
    NoBash,
    /// The response had no address, or there was no response.
    NoAddress(String),
}

async fn ask(host: &Host, server: IpAddr, query: &DnsQuery<'_>) -> Result<DnsAnswer> {
    let words = scripts::DNS.argv(&[&server.to_string(), &query.escaped()]);
    let output = host.run(Command::read(words)).await?;
    if output.code == 127 {
        return Ok(DnsAnswer::NoBash);
    }
    if !output.ok() {
        let said = failure::printable(output.stderr.lines().last().unwrap_or_default());
        return Ok(DnsAnswer::NoAddress(format!("cannot be queried ({said})")));
    }
    let bytes = output.stdout.split_whitespace().map(|byte| u8::from_str_radix(byte, 16));
    let bytes = bytes.collect::<Result<Vec<u8>, _>>().unwrap_or_default();
    Ok(query.read(&bytes).map_or_else(|why| DnsAnswer::NoAddress(why.to_string()), |_| DnsAnswer::Address))
}

/// A DNS query for the address of a name.
struct DnsQuery<'a> {
    name: &'a str,
    v6: bool,
}

const HEADER: usize = 12;

impl DnsQuery<'_> {
    fn kind(&self) -> u8 {
        if self.v6 { dns::AAAA } else { dns::A }
    }

    fn bytes(&self) -> Vec<u8> {
        dns::query(self.name, self.kind())
    }

    /// Formats the query as an argument of `printf`.
    fn escaped(&self) -> String {
        dns::escaped(&self.bytes())
    }

    /// Returns the first address in a response.
    fn read(&self, answer: &[u8]) -> Result<IpAddr, &'static str> {
        if answer.is_empty() {
            return Err("timed out");
        }
        if answer.len() < HEADER || answer[..2] != dns::ID || answer[2] & 0x80 == 0 {
            return Err("returned an invalid response");
        }
        match answer[3] & 0x0f {
            0 => {}
            2 => return Err("returned SERVFAIL"),
            3 => return Err("returned NXDOMAIN"),
            5 => return Err("returned REFUSED"),
            _ => return Err("returned an error"),
        }
        const SHORT: &str = "returned a truncated response";
        let count = u16::from_be_bytes([answer[6], answer[7]]);
        let mut at = self.bytes().len();
        for _ in 0..count {
            at = after_name(answer, at).ok_or(SHORT)?;
            let record = answer.get(at..at + 10).ok_or(SHORT)?;
            let length = usize::from(u16::from_be_bytes([record[8], record[9]]));
            let data = answer.get(at + 10..at + 10 + length).ok_or(SHORT)?;
            if record[..2] == [0, self.kind()] {
                let v4 = <[u8; 4]>::try_from(data).map(|ip| IpAddr::V4(Ipv4Addr::from(ip)));
                let v6 = <[u8; 16]>::try_from(data).map(|ip| IpAddr::V6(Ipv6Addr::from(ip)));
                return v4.or(v6).map_err(|_| "returned an invalid address");
            }
            at += 10 + length;
        }
        Err("returned no address")
    }
}

/// Returns the position after a name. A name ends with an empty label or with a pointer to the rest of the name.
fn after_name(bytes: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match bytes.get(at)? {
            0 => return Some(at + 1),
            length if length & 0xc0 == 0xc0 => return Some(at + 2),
            length => at += 1 + usize::from(*length),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::Fixture;
    use crate::testing::named;

    const QUERY: DnsQuery<'_> = DnsQuery { name: "kubernetes.default.svc.cluster.local", v6: false };

    /// Returns a response to the query, in the format of `od`.
    fn told(code: u8, records: &[&[u8]]) -> String {
        let mut bytes = QUERY.bytes();
        bytes[2..4].copy_from_slice(&[0x81, 0x80 | code]);
        bytes[7] = u8::try_from(records.len()).unwrap();
        for record in records {
            bytes.extend([0xc0, 0x0c]);
            bytes.extend(*record);
        }
        bytes
            .chunks(16)
            .map(|line| line.iter().map(|b| format!(" {b:02x}")).collect::<String>() + "\n")
            .collect()
    }

    const ADDRESS: &[u8] = &[0, 1, 0, 1, 0, 0, 0, 30, 0, 4, 10, 96, 0, 1];
    /// A CNAME record.
    const ALIAS: &[u8] = &[0, 5, 0, 1, 0, 0, 0, 30, 0, 2, 0xc0, 0x0c];

    fn cluster(fixture: Fixture) -> Fixture {
        let mut metadata = named("kube-system", "kube-dns");
        metadata["labels"] = json!({ "k8s-app": "kube-dns" });
        let service = json!({ "metadata": metadata, "spec": { "clusterIP": "10.96.0.10" } });
        fixture.cluster.put("/api/v1/namespaces/kube-system/services/kube-dns", service);
        fixture
    }

    async fn check(domain: &str, code: i32, stdout: &str, stderr: &str) -> Result<String, String> {
        let name = format!("kubernetes.default.svc.{domain}");
        let query = DnsQuery { name: &name, v6: false }.escaped();
        let fixture = cluster(Fixture::default().ends(
            &scripts::DNS.argv(&["10.96.0.10", &query]).join(" "),
            code,
            stdout,
            stderr,
        ));
        let map = json!({ "metadata": named("kube-system", "kubelet-config"), "data": { "kubelet": format!("cgroupDriver: systemd\nclusterDomain: {domain}\n") } });
        fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kubelet-config", map);
        super::check(&fixture.step(&[])).await.map(|note| note.to_string()).map_err(|failure| failure.message)
    }

    #[tokio::test]
    async fn asks_for_the_name_in_the_domain_of_the_cluster() {
        let well = check("cluster.local", 0, &told(0, &[ALIAS, ADDRESS]), "").await;
        assert_eq!(well.unwrap(), "kubernetes.default.svc.cluster.local resolves on 1 node");
        let other = check("k8s.example", 0, &told(0, &[]), "").await.unwrap_err();
        assert!(other.ends_with("for kubernetes.default.svc.k8s.example"), "{other}");
    }

    #[tokio::test]
    async fn reports_each_kind_of_failure() {
        for (code, stdout, stderr, wanted) in [
            (0, String::new(), "", "timed out"),
            (0, told(3, &[]), "", "returned NXDOMAIN"),
            (0, told(2, &[]), "", "returned SERVFAIL"),
            (0, told(0, &[]), "", "returned no address"),
            (0, told(0, &[&ADDRESS[..9]]), "", "returned a truncated response"),
            (0, " 48 54 54 50\n".to_string(), "", "returned an invalid response"),
            (
                1,
                String::new(),
                "bash: connect: Network is unreachable\n",
                "cannot be queried (bash: connect: Network is unreachable)",
            ),
        ] {
            let said = check("cluster.local", code, &stdout, stderr).await.unwrap_err();
            assert_eq!(said, format!("on n1, 10.96.0.10 {wanted} for kubernetes.default.svc.cluster.local"));
        }
        let without = check("cluster.local", 127, "", "sh: bash: not found").await.unwrap();
        assert!(without.ends_with("on 0 nodes; note: n1 has no bash, which this test needs"), "{without}");
        let none = super::check(&Fixture::default().step(&[])).await.unwrap();
        assert!(none.ends_with("so there is no DNS server to query"), "{none}");
    }

    #[test]
    fn reads_ipv6_addresses() {
        let query = DnsQuery { name: "a.b", v6: true };
        let mut answer = query.bytes();
        answer[2..8].copy_from_slice(&[0x81, 0x80, 0, 1, 0, 1]);
        answer.extend([0xc0, 0x0c, 0, 28, 0, 1, 0, 0, 0, 30, 0, 16]);
        answer.extend("fd00::1".parse::<Ipv6Addr>().unwrap().octets());
        assert_eq!(query.read(&answer), Ok("fd00::1".parse().unwrap()));
        assert_eq!(
            query.escaped(),
            "\\x6b\\x75\\x01\\x00\\x00\\x01\\x00\\x00\\x00\\x00\\x00\\x00\\x01\\x61\\x01\\x62\\x00\\x00\\x1c\\x00\\x01"
        );
    }

    #[test]
    fn the_query_is_one_datagram_even_if_dd_writes_it_in_parts() {
        let server = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        server.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
        let script =
            scripts::DNS.argv(&[])[2].replace("/53", &format!("/{}", server.local_addr().unwrap().port()));
        let script = format!("dd() {{ command dd bs=13 status=none; }}; {script}");
        let mut bash = std::process::Command::new("bash");
        bash.args(["-c", &script, "kup-dns", "127.0.0.1", &QUERY.escaped()]);
        let bash = std::thread::spawn(move || bash.output().unwrap());
        let mut query = [0; 512];
        let (length, client) = server.recv_from(&mut query).unwrap();
        server.send_to(b"k\nu", client).unwrap();
        assert_eq!(query[..length], QUERY.bytes());
        assert_eq!(bash.join().unwrap().stdout, b" 6b 0a 75\n");
    }
}
