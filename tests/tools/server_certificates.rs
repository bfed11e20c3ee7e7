//! Checks that kup accepts the same server certificates as `kubectl`, and refuses the same ones.

use std::fs;
use std::io::{BufReader, Write};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::kubeconfigs::{listen, read_request};
use super::kubernetes;
use crate::support::tool;
use crate::support::{Kup, binary};

const CA: &str = "basicConstraints=critical,CA:TRUE\nsubjectAltName=IP:127.0.0.1";
const PLAIN: &str = "basicConstraints=CA:FALSE\nsubjectAltName=IP:127.0.0.1";
const VALID: [&str; 2] = ["20200101000000Z", "20990101000000Z"];
const EXPIRED: [&str; 2] = ["20200101000000Z", "20210101000000Z"];

/// The name, the issuer, the extensions and the dates of each certificate. The subject is the name up to a `-`.
const CERTIFICATES: &[(&str, &str, &str, [&str; 2])] = &[
    ("root", "root", CA, VALID),
    ("root-forged", "root-forged", CA, VALID),
    ("plain", "root", PLAIN, VALID),
    ("plain_expired", "root", PLAIN, EXPIRED),
    ("sub", "root", "basicConstraints=CA:TRUE,pathlen:1\nsubjectAltName=IP:127.0.0.1", VALID),
    ("sub-forged", "root-forged", CA, VALID),
    ("deep", "sub", CA, VALID),
    ("below_plain", "plain", CA, VALID),
    ("expired", "expired", CA, EXPIRED),
    ("sub_expired", "root", CA, EXPIRED),
    ("early", "early", CA, ["20980101000000Z", "20990101000000Z"]),
    ("other_name", "other_name", "basicConstraints=CA:TRUE\nsubjectAltName=DNS:api.example", VALID),
    ("no_name", "no_name", "basicConstraints=CA:TRUE", VALID),
    (
        "client",
        "client",
        "basicConstraints=CA:TRUE\nsubjectAltName=IP:127.0.0.1\nextendedKeyUsage=clientAuth",
        VALID,
    ),
];

/// The chain of the server, its key, the trusted certificate, and whether a client accepts the server.
const CASES: &[(&[&str], &str, &str, bool)] = &[
    (&["plain"], "plain", "root", true),
    (&["root"], "root", "root", true),
    (&["sub"], "sub", "root", true),
    (&["deep", "sub"], "deep", "root", true),
    (&["sub"], "sub", "sub", true),
    (&["plain"], "plain", "plain", true),
    (&["root"], "root", "sub", false),
    (&["root"], "root-forged", "root", false),
    (&["root-forged"], "root-forged", "root", false),
    (&["sub-forged", "root-forged"], "sub-forged", "root", false),
    (&["deep"], "deep", "root", false),
    (&["below_plain", "plain"], "below_plain", "root", false),
    (&["expired"], "expired", "expired", false),
    (&["sub_expired"], "sub_expired", "root", false),
    (&["plain_expired"], "plain_expired", "plain_expired", false),
    (&["early"], "early", "early", false),
    (&["other_name"], "other_name", "other_name", false),
    (&["no_name"], "no_name", "no_name", false),
    (&["client"], "client", "client", false),
];

/// Creates the certificates. Returns `None` if `openssl` is missing.
fn certificates() -> Option<Kup> {
    if !tool::has(&["openssl"]) {
        return None;
    }
    let config = "[ca]\ndefault_ca=own\n[own]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\nunique_subject=no\n\
                  default_md=sha256\npolicy=any\n[any]\ncommonName=supplied\n";
    let kup = Kup::new().with("ca.cnf", config).with("index", "");
    let openssl = |line: String| drop(kup.output(Command::new("openssl").args(line.split(' '))).exits(0));
    for (name, issuer, extensions, [start, end]) in CERTIFICATES {
        fs::write(kup.path("ext"), extensions).unwrap();
        let subject = name.split('-').next().unwrap();
        let key = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
        openssl(format!("req {key} -keyout {name}.key -out csr -subj /CN={subject}"));
        let signer = if name == issuer { "-selfsign".to_string() } else { format!("-cert {issuer}.crt") };
        openssl(format!(
            "ca -batch -notext -config ca.cnf {signer} -keyfile {issuer}.key -in csr -extfile ext \
             -startdate {start} -enddate {end} -out {name}.crt"
        ));
    }
    Some(kup)
}

/// Starts a server. Returns its port, and whether a request has arrived.
fn serve(kup: &Kup, chain: &[&str], key: &str) -> (u16, Arc<AtomicBool>) {
    let read = |name: &&str| CertificateDer::from_pem_file(kup.path(&format!("{name}.crt"))).unwrap();
    let key = PrivateKeyDer::from_pem_file(kup.path(&format!("{key}.key"))).unwrap();
    let key = rustls::crypto::ring::sign::any_supported_type(&key).unwrap();
    let identity = SingleCertAndKey::from(CertifiedKey::new(chain.iter().map(read).collect(), key));
    let config = ServerConfig::builder_with_provider(Arc::new(runtime::tls::provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(config.with_cert_resolver(Arc::new(identity)));
    let came = Arc::new(AtomicBool::new(false));
    let noted = came.clone();
    let port = listen(Box::new(move |stream| {
        let mut stream = StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream);
        if !read_request(&mut BufReader::new(&mut stream))["line"].is_empty() {
            noted.store(true, Ordering::SeqCst);
            let _ = stream.write_all(b"HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n");
        }
    }));
    (port, came)
}

#[test]
fn kup_and_kubectl_accept_the_same_server_certificates() {
    let Some(kup) = certificates() else { return };
    let kup = kup.with("p.kup", "playbook \"p\"\nstage s { soak 1s }\n").env("KUBECONFIG", "config");
    let kup = kup.env("SSL_CERT_FILE", "system.crt");
    let mut clients = vec![(binary().into(), "plan p.kup")];
    clients.extend(kubernetes("kubectl").map(|kubectl| (kubectl, "get --raw /version")));
    // Without an authority in the kubeconfig, the certificates of the system count. macOS does not read them from a file.
    let places = if cfg!(target_os = "linux") { &[true, false][..] } else { &[true] };
    for ((chain, key, trusted, is_accepted), is_named) in
        CASES.iter().flat_map(|case| places.iter().map(move |p| (case, *p)))
    {
        let authority = if is_named { format!("{trusted}.crt") } else { "null".to_string() };
        let system = if is_named { chain[0] } else { trusted };
        fs::copy(kup.path(&format!("{system}.crt")), kup.path("system.crt")).unwrap();
        for (program, args) in &clients {
            let (port, came) = serve(&kup, chain, key);
            let config = format!(
                "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
                 clusters: [{{name: c, cluster: {{server: 'https://127.0.0.1:{port}', certificate-authority: {authority}}}}}]\n\
                 users: [{{name: u, user: {{token: abc}}}}]\ncontexts: [{{name: c, context: {{cluster: c, user: u}}}}]\n"
            );
            fs::write(kup.path("config"), config).unwrap();
            let ran = kup.output(Command::new::<&std::path::PathBuf>(program).args(args.split(' ')));
            let case = format!("{program:?} with {chain:?}, the key of {key}, {trusted} and {authority}");
            assert_eq!(came.load(Ordering::SeqCst), *is_accepted, "{case}: {}", ran.stderr);
        }
    }
}

#[test]
fn kup_says_which_certificate_has_expired_and_how_to_renew_it() {
    let Some(kup) = certificates() else { return };
    let kup = kup.with("p.kup", "playbook \"p\"\nstage s { soak 1s }\n");
    let kup = kup.with("h.toml", "host = [{name = 'a', roles = ['control-plane']}, {name = 'dead'}]");
    const RENEW: &str = "`kup run std/certs-renew --no-cluster --ssh 127.0.0.1 --kubeconfig config`";
    for (server, client, cause, hint) in [
        ("plain_expired", "plain", "its certificate expired on 2021-01-01", RENEW),
        ("plain", "plain_expired", "`plain_expired` in the kubeconfig expired on 2021-01-01", "admin.conf"),
        ("early", "plain", "its certificate is not valid before 2098-01-01", "clock skew"),
        ("plain", "plain", "HTTP 401", "log in again"),
    ] {
        let (port, _) = serve(&kup, &[server], server);
        let config = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
             clusters: [{{name: c, cluster: {{server: 'https://127.0.0.1:{port}', certificate-authority: root.crt}}}}]\n\
             users: [{{name: u, user: {{client-certificate: {client}.crt, client-key: {client}.key}}}}]\n\
             contexts: [{{name: c, context: {{cluster: c, user: u}}}}]\n"
        );
        fs::write(kup.path("config"), config).unwrap();
        kup.run("plan p.kup --kubeconfig config").exits(8).says(cause).says(hint);
        if hint == RENEW {
            for (option, nodes) in [("--ssh ops@InternalIP", "ops@127.0.0.1"), ("--hosts h.toml", "a")] {
                let ran = kup.run(&format!("upgrade v1.34 --yes --kubeconfig config {option}"));
                ran.exits(8).says(&RENEW.replace("127.0.0.1", nodes));
            }
        }
    }
}
