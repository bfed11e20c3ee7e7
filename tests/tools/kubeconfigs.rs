//! Checks that kup reads kubeconfigs like `kubectl`. Both programs get the same file, and a local server
//! checks that both send the same request.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{ServerConfig, ServerConnection, SignatureScheme, StreamOwned};

use super::kubernetes;
use crate::support::tool;
use crate::support::{Kup, Ran};

/// The recorded data of a request: its first line, the credentials and the connection.
pub(super) type Told = BTreeMap<String, String>;

/// A kubeconfig, and other input for the programs.
struct Case {
    name: &'static str,
    /// The entry of the cluster, without its server and certificate authority.
    cluster: &'static str,
    /// The entry of the user.
    user: &'static str,
    /// The environment variables.
    environment: &'static [(&'static str, &'static str)],
    /// Whether the programs send a request to the API.
    comes: bool,
}

const fn user(name: &'static str, user: &'static str) -> Case {
    Case { name, cluster: "", user, environment: &[], comes: true }
}

const fn cluster(name: &'static str, cluster: &'static str) -> Case {
    Case { name, cluster, user: "token: abc", environment: &[], comes: true }
}

const fn refused(name: &'static str, user: &'static str) -> Case {
    Case { name, cluster: "", user, environment: &[], comes: false }
}

const fn proxy(
    name: &'static str,
    server: &'static str,
    environment: &'static [(&'static str, &'static str)],
) -> Case {
    Case { name, cluster: server, user: "token: abc", environment, comes: true }
}

const OUTSIDE: &str = "server: https://api.example:6443, tls-server-name: localhost";
const WITHOUT_TLS: &str = "server: http://api.example:8080";
const HERE: &str = "server: https://localhost:HTTPS";

const CASES: &[Case] = &[
    user("a token", "token: abc"),
    user("a token of a file with a line end", "tokenFile: token"),
    user("a token, and another one in a file", "token: abc, tokenFile: token"),
    user("a token, and a file that is not there", "token: abc, tokenFile: nowhere"),
    user("a name and a password", "username: ann, password: 'p:ä'"),
    user("a certificate", "client-certificate: user.crt, client-key: user.key"),
    user("a certificate of X.509 version 1", "client-certificate: old.crt, client-key: user.key"),
    user("a certificate and a token", "client-certificate: user.crt, client-key: user.key, token: abc"),
    user(
        "impersonation",
        "token: abc, as: bea, as-uid: '7', as-groups: [a, b], as-user-extra: { x: [p, q] }",
    ),
    user("unknown fields", "token: abc, extensions: null, other: { a: 1 }"),
    user(
        "a plugin with a token",
        "exec: { apiVersion: client.authentication.k8s.io/v1, command: ./plugin, args: [token], interactiveMode: IfAvailable }",
    ),
    user(
        "a plugin of the beta",
        "exec: { apiVersion: client.authentication.k8s.io/v1beta1, command: ./plugin, args: [token], env: null, provideClusterInfo: null }",
    ),
    user(
        "a plugin with a certificate",
        "exec: { apiVersion: client.authentication.k8s.io/v1, command: ./plugin, args: [certificate], interactiveMode: Never }",
    ),
    user(
        "a plugin that receives the data of the cluster",
        "exec: { apiVersion: client.authentication.k8s.io/v1, command: ./plugin, args: [token], env: [{ name: A, value: b }], interactiveMode: Never, provideClusterInfo: true }",
    ),
    user(
        "a token before a plugin",
        "token: abc, exec: { apiVersion: client.authentication.k8s.io/v1, command: ./plugin, args: [token], interactiveMode: Never }",
    ),
    user(
        "an id token that is valid",
        "auth-provider: { name: oidc, config: { client-id: kup, idp-issuer-url: 'https://localhost:HTTPS', id-token: VALID } }",
    ),
    user(
        "an id token that has ended",
        "auth-provider: { name: oidc, config: { client-id: kup, client-secret: s, idp-issuer-url: 'https://localhost:HTTPS', idp-certificate-authority: ca.crt, id-token: ENDED, refresh-token: once } }",
    ),
    refused(
        "a plugin that fails",
        "exec: { apiVersion: client.authentication.k8s.io/v1, command: ./plugin, args: [fail], interactiveMode: Never }",
    ),
    refused(
        "a plugin that is not installed",
        "exec: { apiVersion: client.authentication.k8s.io/v1, command: nowhere, installHint: 'get it from the shop', interactiveMode: Never }",
    ),
    refused(
        "a plugin that wants a terminal",
        "exec: { apiVersion: client.authentication.k8s.io/v1, command: ./plugin, args: [token], interactiveMode: Always }",
    ),
    refused(
        "the old plugin of GKE",
        "auth-provider: { name: gcp, config: { cmd-path: ./plugin, cmd-args: token } }",
    ),
    refused("the old plugin of AKS", "auth-provider: { name: azure, config: { access-token: abc } }"),
    refused("a file that is not there", "tokenFile: nowhere"),
    cluster("without TLS no credential is sent", "server: http://localhost:HTTP"),
    cluster("an address without a scheme", "server: localhost:HTTP"),
    cluster("an address with a path", "server: https://localhost:HTTPS/k8s/clusters/c-1/"),
    cluster("another name in the certificate", "server: https://127.0.0.1:HTTPS, tls-server-name: localhost"),
    cluster(
        "any certificate",
        "server: https://127.0.0.1:HTTPS, certificate-authority: null, insecure-skip-tls-verify: true",
    ),
    cluster(
        "a proxy of its own",
        "server: https://api.example:6443, tls-server-name: localhost, proxy-url: http://ann:p%40w@127.0.0.1:PROXY",
    ),
    proxy("a proxy and an API outside", OUTSIDE, &[("HTTPS_PROXY", "http://127.0.0.1:PROXY")]),
    proxy("a proxy and an API outside without TLS", WITHOUT_TLS, &[("HTTP_PROXY", "http://127.0.0.1:PROXY")]),
    proxy(
        "a proxy with a login and an API outside without TLS",
        WITHOUT_TLS,
        &[("http_proxy", "http://ann:p%40w@127.0.0.1:PROXY")],
    ),
    proxy("a proxy without a scheme", OUTSIDE, &[("HTTPS_PROXY", "127.0.0.1:PROXY")]),
    proxy("a proxy and an API here", HERE, &[("HTTPS_PROXY", "http://127.0.0.1:PROXY")]),
    proxy(
        "a list that ends with a comma",
        HERE,
        &[("HTTPS_PROXY", "127.0.0.1:PROXY"), ("NO_PROXY", "localhost,127.0.0.1,")],
    ),
    proxy(
        "a list with strange entries",
        OUTSIDE,
        &[("https_proxy", "http://127.0.0.1:PROXY"), ("no_proxy", "10.0.0.0/8, <local>")],
    ),
    proxy(
        "the address of the proxy in the list",
        OUTSIDE,
        &[("HTTPS_PROXY", "http://127.0.0.1:PROXY"), ("NO_PROXY", "127.0.0.0/8")],
    ),
    proxy(
        "another port in the list",
        OUTSIDE,
        &[("HTTPS_PROXY", "http://127.0.0.1:PROXY"), ("NO_PROXY", "api.example:443")],
    ),
];

/// Unusual lists of files: a name, the value of `KUBECONFIG`, and the content of the first file.
const ODD: &[(&str, &str, &str)] = &[
    (
        "the first file has no context",
        "a:b",
        "apiVersion: v1\nkind: Config\ncurrent-context: \"\"\nclusters: null\nusers: []\n",
    ),
    ("a file that is not there", "nowhere:b", ""),
    (
        "a comment directly after a quote",
        "a:b",
        "users:\n- name: \"u\"# mine\n  user: { token: first }# old\n",
    ),
    ("a quoted line that is not indented", "a:b", "users:\n- name: u\n  user:\n    token: \"one\ntwo\"\n"),
    (
        "unused entries",
        "a:b",
        "contexts: [{ name: p, context: { user: q } }, { name: q }]\nusers: [{ name: p, user: { auth-provider: { name: oidc, config: null } } }]\n\
         clusters: [{ name: p, cluster: { server: http://a, server: http://b } }]\npreferences: {}\n",
    ),
    (
        "the first file that names a user",
        "a:b",
        "users: [{ name: u, user: { token: first } }]\nclusters: [{ name: other, cluster: { server: http://127.0.0.1:1 } }]\n",
    ),
];

/// Like every playbook, this one first requests the version of the API.
const PLAYBOOK: &str = "use std/preflight\nplaybook \"p\"\nstage s { check nodes ready }\n";

const PLUGIN: &str = r#"#!/bin/sh
echo "$(printf %s "$KUBERNETES_EXEC_INFO" | tr -d '\n') $A" >> "$(dirname "$0")/plugin.log"
case $1 in
token) echo '{"apiVersion":"'"$(echo "$KUBERNETES_EXEC_INFO" | sed 's/.*"apiVersion":"\([^"]*\)".*/\1/')"'","kind":"ExecCredential","status":{"token":"plugged"}}' ;;
certificate) printf '{"apiVersion":"client.authentication.k8s.io/v1","kind":"ExecCredential","status":{"clientCertificateData":"%s","clientKeyData":"%s"}}' \
  "$(sed 's/$/\\n/' "$(dirname "$0")/user.crt" | tr -d '\n')" "$(sed 's/$/\\n/' "$(dirname "$0")/user.key" | tr -d '\n')" ;;
*) echo "no login" >&2; exit 3 ;;
esac
"#;

/// Creates the certificates. Without `openssl`, skips the test and returns `false`.
pub(super) fn certificates(folder: &Path) -> bool {
    if !tool::has(&["openssl"]) {
        return false;
    }
    let run = |line: &str| {
        let words = line.split(' ');
        let run = Command::new("openssl").args(words).current_dir(folder).stderr(Stdio::null()).output();
        assert!(run.unwrap().status.success(), "openssl {line}");
    };
    fs::write(folder.join("server.ext"), "subjectAltName=DNS:localhost\n").unwrap();
    fs::write(folder.join("user.ext"), "extendedKeyUsage=clientAuth\n").unwrap();
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
    let sign = "-CA ca.crt -CAkey ca.key -CAcreateserial -days 3650";
    for line in [
        format!("req -x509 {key} -keyout ca.key -out ca.crt -days 3650 -subj /CN=ca"),
        format!("req {key} -keyout server.key -out server.csr -subj /CN=localhost"),
        format!("x509 -req -in server.csr {sign} -extfile server.ext -out server.crt"),
        format!("req {key} -keyout user.key -out user.csr -subj /CN=ann"),
        format!("x509 -req -in user.csr {sign} -extfile user.ext -out user.crt"),
        format!("x509 -req -in user.csr {sign} -out old.crt"),
    ] {
        run(&line);
    }
    true
}

/// Formats a certificate as the servers report it.
fn written(certificate: &CertificateDer<'_>) -> String {
    format!("{:?}", certificate.as_ref())
}

/// Accepts every client certificate, so that the test can record it.
#[derive(Debug)]
struct Anybody;

impl ClientCertVerifier for Anybody {
    fn root_hint_subjects(&self) -> &[rustls::DistinguishedName] {
        &[]
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        Ok(rustls::client::danger::HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        runtime::tls::provider().signature_verification_algorithms.supported_schemes()
    }
}

/// An API with TLS, an API without TLS, an OpenID provider and a proxy.
struct Servers {
    https: u16,
    http: u16,
    proxy: u16,
    told: Arc<Mutex<Vec<Told>>>,
    /// The only token that the API accepts. If empty, it accepts all.
    token: Arc<Mutex<String>>,
}

/// Returns the TLS configuration of a server with the certificate from a directory.
pub(super) fn tls(folder: &Path) -> Arc<ServerConfig> {
    let read = |name: &str| fs::read(folder.join(name)).unwrap();
    let chain = vec![CertificateDer::from_pem_slice(&read("server.crt")).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(&read("server.key")).unwrap();
    let provider = Arc::new(runtime::tls::provider());
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    Arc::new(config.with_client_cert_verifier(Arc::new(Anybody)).with_single_cert(chain, key).unwrap())
}

/// Starts a server with one thread for each connection. Returns its port.
pub(super) fn listen(each: Box<dyn Fn(TcpStream) + Send + Sync>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let each = Arc::new(each);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let each = each.clone();
            std::thread::spawn(move || each(stream));
        }
    });
    port
}

impl Servers {
    fn start(folder: &Path) -> Servers {
        let told = Arc::new(Mutex::new(Vec::new()));
        let token = Arc::new(Mutex::new(String::new()));
        let config = tls(folder);
        let log = told.clone();
        let http = listen(Box::new(move |mut stream| answer(&mut stream, Told::new(), &log, 0, "")));
        let log = told.clone();
        let only = token.clone();
        let https = listen(Box::new(move |stream| {
            let port = stream.local_addr().unwrap().port();
            let mut stream = StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream);
            while stream.conn.is_handshaking() {
                if stream.conn.complete_io(&mut stream.sock).is_err() {
                    return;
                }
            }
            let mut about = Told::new();
            about.insert("server name".into(), stream.conn.server_name().unwrap_or_default().into());
            let shown = stream.conn.peer_certificates().and_then(|all| all.first());
            about.insert("certificate".into(), shown.map_or(String::new(), written));
            let only = only.lock().unwrap().clone();
            answer(&mut stream, about, &log, port, &only);
        }));
        let log = told.clone();
        // The proxy forwards every connection to the local API, whatever host name was requested.
        let proxy = listen(Box::new(move |client| {
            let request = read_request(&mut BufReader::new(&client));
            let login = request.get("proxy-authorization").cloned().unwrap_or_default();
            if !request["line"].starts_with("CONNECT ") {
                return respond(&mut &client, request, [("login".into(), login)].into(), &log, 0, "");
            }
            log.lock()
                .unwrap()
                .push([("proxy".into(), request["line"].clone()), ("login".into(), login)].into());
            let server = TcpStream::connect(("127.0.0.1", https)).unwrap();
            let _ = (&client).write_all(b"HTTP/1.1 200 OK\r\n\r\n");
            let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            let _ = std::io::copy(&mut &server, &mut &client);
        }));
        Servers { https, http, proxy, told, token }
    }

    /// Replaces the names of the ports in a text.
    fn ports(&self, text: &str) -> String {
        let text = text.replace("PROXY", &self.proxy.to_string());
        text.replace("HTTPS", &self.https.to_string()).replace("HTTP", &self.http.to_string())
    }

    fn take(&self) -> Vec<Told> {
        std::mem::take(&mut self.told.lock().unwrap())
    }
}

/// Reads a request: its first line, its headers, and its body.
pub(super) fn read_request(reader: &mut impl BufRead) -> Told {
    let mut told = Told::new();
    let mut line = String::new();
    let _ = reader.read_line(&mut line);
    // Only older releases of kubectl send this.
    told.insert("line".into(), line.trim().replace("?timeout=5s", ""));
    loop {
        let mut header = String::new();
        if reader.read_line(&mut header).unwrap_or(0) == 0 || header.trim().is_empty() {
            break;
        }
        if let Some((name, value)) = header.trim().split_once(':') {
            let all = told.entry(name.to_lowercase()).or_default();
            all.push_str(&format!("{};", value.trim()));
        }
    }
    let length = told.get("content-length").and_then(|text| text.trim_end_matches(';').parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    let _ = reader.read_exact(&mut body);
    told.insert("body".into(), String::from_utf8_lossy(&body).into_owned());
    told
}

fn answer(stream: &mut (impl Read + Write), about: Told, log: &Mutex<Vec<Told>>, port: u16, only: &str) {
    let request = read_request(&mut BufReader::new(&mut *stream));
    respond(stream, request, about, log, port, only);
}

fn respond(
    stream: &mut impl Write,
    request: Told,
    mut about: Told,
    log: &Mutex<Vec<Told>>,
    port: u16,
    only: &str,
) {
    let line = request["line"].clone();
    if line.is_empty() {
        return;
    }
    let authorization = request.get("authorization").cloned().unwrap_or_default();
    let shown = about.get("certificate").is_some_and(|shown| shown == only);
    let is_taken = only.is_empty() || shown || authorization == format!("Bearer {only};");
    let body = if line.contains("/.well-known/") {
        format!("{{\"token_endpoint\":\"https://localhost:{port}/token\"}}")
    } else if line.starts_with("POST /token") {
        format!(
            "{{\"access_token\":\"x\",\"token_type\":\"bearer\",\"id_token\":\"{}\",\"refresh_token\":\"twice\"}}",
            id(9)
        )
    } else {
        let of = |name: &str| name == "authorization" || name.starts_with("impersonate-") || name == "line";
        about.extend(request.into_iter().filter(|(name, _)| of(name)));
        log.lock().unwrap().push(about);
        let fields =
            ["major", "minor", "gitCommit", "gitTreeState", "buildDate", "goVersion", "compiler", "platform"];
        let fields: String = fields.iter().map(|field| format!("\"{field}\":\"\",")).collect();
        format!("{{{fields}\"gitVersion\":\"v1.34.4\"}}")
    };
    let (status, body) = match is_taken {
        true => ("200 OK", body),
        false => ("401 Unauthorized", r#"{"kind":"Status","code":401,"message":"Unauthorized"}"#.to_string()),
    };
    let head = format!("HTTP/1.1 {status}\r\ncontent-type: application/json\r\nconnection: close");
    let _ = write!(stream, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let _ = stream.flush();
}

/// Returns an ID token that expires this number of decades after the year 2000.
fn id(decades: u64) -> String {
    use base64::Engine as _;
    let claims = format!("{{\"exp\":{}}}", 946_684_800 + decades * 315_576_000);
    format!("e30.{}.c2ln", base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(claims))
}

/// Prepares a directory and servers. Returns `None` if `openssl` is missing.
fn place() -> Option<(Kup, Servers)> {
    let kup = Kup::new().with("p.kup", PLAYBOOK);
    let kup = kup.with("plugin", PLUGIN).with("token", "from-file\n");
    Command::new("chmod").arg("+x").arg(kup.path("plugin")).status().ok()?;
    if !certificates(&kup.path(".")) {
        return None;
    }
    let servers = Servers::start(&kup.path("."));
    Some((kup, servers))
}

struct Table {
    kup: Kup,
    kubectl: PathBuf,
}

impl Table {
    /// Prepares the comparison. Returns `None` if a program is missing.
    fn new() -> Option<Table> {
        let kubectl = kubernetes("kubectl")?;
        let (kup, _) = place()?;
        Some(Table { kup, kubectl })
    }

    /// Returns a kubeconfig with names in place of the ports.
    fn config(cluster: &str, user: &str) -> String {
        let server =
            if cluster.contains("server:") { cluster.to_string() } else { format!("{HERE}, {cluster}") };
        let authority =
            if cluster.contains("certificate-authority") { "" } else { "certificate-authority: ca.crt, " };
        let text = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: c\ncontexts: [{{ name: c, context: {{ cluster: k, user: u }} }}]\n\
             clusters: [{{ name: k, cluster: {{ {authority}{server} }} }}]\nusers: [{{ name: u, user: {{ {user} }} }}]\n"
        );
        text.replace("VALID", &id(9)).replace("ENDED", &id(1))
    }

    /// Runs a program. Returns the received requests, the input of the credential plugin, and the output of
    /// the program.
    fn run(
        &self,
        servers: &Servers,
        program: &Path,
        args: &[&str],
        environment: &[(&str, &str)],
    ) -> (Vec<Told>, String, Output) {
        let mut command = Command::new(program);
        command.args(args).current_dir(self.kup.path(".")).env_clear().stdin(Stdio::null());
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("HOME", self.kup.path("home"));
        command.env("KUP_STATE_DIR", self.kup.state());
        for (name, value) in environment {
            command.env(name, servers.ports(value));
        }
        let output = command.output().unwrap();
        let plugin = self.kup.path("plugin.log");
        let asked = fs::read_to_string(&plugin).unwrap_or_default();
        let _ = fs::remove_file(plugin);
        (servers.take(), asked.replace(&servers.https.to_string(), "HTTPS"), output)
    }

    /// Runs both programs with a kubeconfig and returns the differences.
    fn compare(
        &self,
        name: &str,
        files: &[(&str, &str)],
        list: &str,
        environment: &[(&str, &str)],
        comes: bool,
    ) -> Vec<String> {
        let binary = crate::support::binary();
        let both = [
            (self.kubectl.as_path(), vec!["get", "--raw", "/version"]),
            (Path::new(&binary), vec!["plan", "p.kup"]),
        ];
        let both = both.map(|(program, args)| {
            // Each program has separate servers, because it can exit before its last request arrives.
            let servers = Servers::start(&self.kup.path("."));
            // The provider accepts each refresh token only once, so each program starts with the first one.
            for (file, text) in files {
                fs::write(self.kup.path(file), servers.ports(text)).unwrap();
            }
            let list = list.split(':').map(|file| self.kup.path(file).display().to_string());
            let list = list.collect::<Vec<_>>().join(":");
            let environment = [&[("KUBECONFIG", list.as_str())], environment].concat();
            let (mut came, asked, output) = self.run(&servers, program, &args, &environment);
            // kubectl sends only one request, so only the first request of kup is compared.
            let end = came.iter().position(|told| told.contains_key("line")).map_or(came.len(), |at| at + 1);
            came.truncate(end);
            let kept: Vec<String> =
                files.iter().map(|(file, _)| fs::read_to_string(self.kup.path(file)).unwrap()).collect();
            (came, asked, kept.iter().any(|text| text.contains("twice")), output)
        });
        let [kubectl, kup] = &both;
        let said = |output: &Output| String::from_utf8_lossy(&output.stderr).into_owned();
        let mut wrong = Vec::new();
        if kubectl.0.is_empty() == comes {
            wrong.push(format!("{name}: kubectl is not as the table says: {}", said(&kubectl.3)));
        }
        if kubectl.0 != kup.0 {
            wrong.push(format!("{name}: kubectl {:?}\n  kup {:?}\n  {}", kubectl.0, kup.0, said(&kup.3)));
        }
        let asked = |text: &str| -> Vec<(serde_json::Value, String)> {
            let lines = text.lines().map(|line| line.rsplit_once(' ').unwrap_or((line, "")));
            lines.map(|(info, a)| (serde_json::from_str(info).unwrap_or_default(), a.to_string())).collect()
        };
        if asked(&kubectl.1) != asked(&kup.1) {
            wrong.push(format!("{name}: the plugin is asked\n  {}  and by kup\n  {}", kubectl.1, kup.1));
        }
        if kubectl.2 != kup.2 {
            wrong.push(format!("{name}: kubectl keeps the new refresh token: {}, kup: {}", kubectl.2, kup.2));
        }
        if !comes && (kubectl.3.status.success() || kup.3.status.success()) {
            wrong.push(format!("{name}: it is not refused"));
        }
        if ["a bug in kup", "internal error: "].iter().any(|sign| said(&kup.3).contains(sign)) {
            wrong.push(format!("{name}: {}", said(&kup.3)));
        }
        wrong
    }
}

#[test]
fn kup_and_kubectl_read_kubeconfigs_in_the_same_way() {
    let Some(table) = Table::new() else { return };
    let mut wrong = Vec::new();
    for case in CASES {
        let text = Table::config(case.cluster, case.user);
        wrong.extend(table.compare(case.name, &[("a", &text)], "a", case.environment, case.comes));
    }
    let usual = Table::config("", "token: second");
    for (name, list, first) in ODD {
        wrong.extend(table.compare(name, &[("a", first), ("b", &usual)], list, &[], true));
    }
    assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn a_missing_credential_plugin_is_reported_with_its_install_hint() {
    let exec = "exec: { apiVersion: client.authentication.k8s.io/v1, command: nowhere, installHint: \"get it\\nfrom the shop\" }";
    let text = format!(
        "current-context: c\ncontexts: [{{ name: c, context: {{ cluster: k, user: u }} }}]\n\
         clusters: [{{ name: k, cluster: {{ server: 'https://127.0.0.1:1' }} }}]\nusers: [{{ name: u, user: {{ {exec} }} }}]\n"
    );
    let kup = Kup::new().with("config", text).with("p.kup", PLAYBOOK);
    let ran: Ran = kup.run("plan p.kup --kubeconfig config").exits(8);
    ran.says("the credential plugin `nowhere` is not installed").says("get it from the shop");
}

/// A client whose kubeconfig can change while it is used.
struct Login {
    kup: Kup,
    servers: Servers,
    client: kube::Client,
}

impl Login {
    /// Connects as a user. Returns `None` if `openssl` is missing.
    async fn new(user: &str) -> Option<Login> {
        let (kup, servers) = place()?;
        fs::write(kup.path("config"), Login::file(&servers, "c", user)).unwrap();
        let options = runtime::real::ConnectOptions { kubeconfig: Some(kup.path("config")), context: None };
        let cluster = runtime::real::connect(&options).await.unwrap();
        Some(Login { client: cluster.client, kup, servers })
    }

    fn file(servers: &Servers, current: &str, user: &str) -> String {
        let context = |name: &str, cluster: &str| {
            format!("{{ name: {name}, context: {{ cluster: {cluster}, user: u }} }}")
        };
        servers.ports(&format!(
            "current-context: {current}\ncontexts: [{}, {}]\nusers: [{{ name: u, user: {{ {user} }} }}]\nclusters:\n\
             - {{ name: k, cluster: {{ {HERE}, certificate-authority: ca.crt }} }}\n- {{ name: other, cluster: {{ server: 'https://127.0.0.1:1' }} }}\n",
            context("c", "k"),
            context("d", "other"),
        ))
    }

    /// Changes the API so that it accepts only one token.
    fn only(&self, token: &str) {
        *self.servers.token.lock().unwrap() = token.to_string();
    }

    async fn asks(&self) -> Result<(), String> {
        self.client.apiserver_version().await.map(drop).map_err(|e| format!("{e:?}"))
    }

    fn runs(&self) -> usize {
        fs::read_to_string(self.kup.path("runs")).unwrap_or_default().lines().count()
    }
}

const COUNTS: &str =
    "exec: { apiVersion: client.authentication.k8s.io/v1, command: ./counts, interactiveMode: Never }";

#[tokio::test]
async fn an_expired_token_is_replaced_during_a_run() {
    let Some((kup, servers)) = place() else { return };
    let script = "#!/bin/sh\ncd \"$(dirname \"$0\")\"\necho x >> runs\n\
        echo '{\"apiVersion\":\"client.authentication.k8s.io/v1\",\"kind\":\"ExecCredential\",\"status\":{\"token\":\"t'$(wc -l < runs)'\"}}'\n";
    let kup = kup.with("counts", script);
    assert!(Command::new("chmod").arg("+x").arg(kup.path("counts")).status().unwrap().success());
    fs::write(kup.path("config"), Login::file(&servers, "c", COUNTS)).unwrap();
    let options = runtime::real::ConnectOptions { kubeconfig: Some(kup.path("config")), context: None };
    let client = runtime::real::connect(&options).await.unwrap().client;
    let login = Login { kup, servers, client };
    login.only("t1");
    login.asks().await.unwrap();
    login.asks().await.unwrap();
    assert_eq!(login.runs(), 1, "the plugin is called once");
    login.only("t2");
    let all = futures::future::join_all((0..8).map(|_| login.asks())).await;
    assert!(all.iter().all(Result::is_ok), "{all:?}");
    assert_eq!(login.runs(), 2, "one more call is enough for all requests");
    login.only("never");
    assert!(login.asks().await.unwrap_err().contains("401"));
}

#[tokio::test]
async fn an_expired_client_certificate_is_replaced_during_a_run() {
    let Some((kup, servers)) = place() else { return };
    // The plugin returns one certificate first, and then another one.
    let script = PLUGIN.replace("case $1 in", "set -- certificate\ncase $1 in");
    let script = script.replace("/user.crt\" |", "/now.crt\" |");
    let kup = kup.with("counts", script);
    assert!(Command::new("chmod").arg("+x").arg(kup.path("counts")).status().unwrap().success());
    fs::write(kup.path("config"), Login::file(&servers, "c", COUNTS)).unwrap();
    let give = |name: &str| {
        let pem = fs::read(kup.path(name)).unwrap();
        fs::write(kup.path("now.crt"), &pem).unwrap();
        written(&CertificateDer::from_pem_slice(&pem).unwrap())
    };
    let first = give("user.crt");
    let options = runtime::real::ConnectOptions { kubeconfig: Some(kup.path("config")), context: None };
    let client = runtime::real::connect(&options).await.unwrap().client;
    *servers.token.lock().unwrap() = first;
    client.apiserver_version().await.unwrap();
    *servers.token.lock().unwrap() = give("old.crt");
    client.apiserver_version().await.unwrap();
}

#[tokio::test]
async fn a_new_login_is_used_during_a_run_but_never_for_another_cluster() {
    let Some(login) = Login::new("token: old").await else { return };
    login.only("old");
    login.asks().await.unwrap();
    login.only("new");
    assert!(login.asks().await.unwrap_err().contains("401"));
    let write = |current: &str| {
        fs::write(login.kup.path("config"), Login::file(&login.servers, current, "token: new")).unwrap();
    };
    write("d");
    login.asks().await.unwrap();
    let other = fs::read_to_string(login.kup.path("config")).unwrap().replace("cluster: k", "cluster: other");
    fs::write(login.kup.path("config"), other.replace("token: new", "token: newer")).unwrap();
    login.only("newer");
    assert!(login.asks().await.unwrap_err().contains("refers to a different cluster"));
}
