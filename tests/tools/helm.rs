//! Tests `helm upgrade` with the real helm, which `tests/scripts/get-tools.sh` installs. It uses a local chart repository,
//! and the simulated API server over HTTP. The chart versions start with a `v`, as those of cert-manager do.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use dsl::value::Value;
use runtime::action::{Check, Context, Progress};
use runtime::port::{Command, Encryption, Output, Ports, Shell, ShellError, Shells};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{begin, context};
use crate::support::tool;

/// The local computer with helm, and a directory for all files that helm writes.
#[derive(Clone)]
struct Machine {
    helm: PathBuf,
    folder: Arc<TempDir>,
}

impl Machine {
    /// Finds helm. Returns `None` if it is not installed.
    fn new() -> Option<Machine> {
        let helm = tool::pinned("conda/bin/helm")?;
        Some(Machine { helm, folder: Arc::new(tempfile::tempdir().unwrap()) })
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    async fn helm(&self, args: &[&str]) -> Output {
        let mut program = tokio::process::Command::new(&self.helm);
        program
            .args(args)
            .env_clear()
            .env("HOME", self.folder.path())
            .env("KUBECONFIG", self.path("kubeconfig"));
        let output = program.output().await.unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        Output {
            code: output.status.code().unwrap_or(255),
            stdout: text(output.stdout),
            stderr: text(output.stderr),
        }
    }

    /// Runs helm and checks that it succeeds.
    async fn must(&self, args: &[&str]) -> String {
        let output = self.helm(args).await;
        assert!(output.ok(), "helm {args:?}: {}", output.stderr);
        output.stdout
    }

    /// Packages several versions of a chart with one ConfigMap, and serves them as a repository.
    async fn repository(&self, versions: &[&str]) {
        let chart = self.folder.path().join("cert-manager");
        fs::create_dir_all(chart.join("templates")).unwrap();
        let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: { name: cert-manager }\ndata: { version: \"{{ .Chart.Version }}\" }\n";
        fs::write(chart.join("templates/map.yaml"), map).unwrap();
        let charts = self.path("charts");
        for version in versions {
            let about = format!("apiVersion: v2\nname: cert-manager\nversion: {version}\n");
            fs::write(chart.join("Chart.yaml"), about).unwrap();
            self.must(&["package", &chart.display().to_string(), "--destination", &charts]).await;
        }
        let (listener, url) = listen();
        self.must(&["repo", "index", &charts, "--url", &url]).await;
        tokio::spawn(files(listener, charts.into()));
        self.must(&["repo", "add", "jetstack", &url]).await;
    }
}

fn listen() -> (tokio::net::TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (tokio::net::TcpListener::from_std(listener).unwrap(), url)
}

/// Serves the files of a directory over HTTP, one file per connection.
async fn files(listener: tokio::net::TcpListener, folder: PathBuf) {
    while let Ok((mut socket, _)) = listener.accept().await {
        let mut request = vec![0; 4096];
        let read = socket.read(&mut request).await.unwrap_or(0);
        let line = String::from_utf8_lossy(&request[..read]).into_owned();
        let name = line.split(' ').nth(1).unwrap_or_default().trim_start_matches('/').to_string();
        let content = fs::read(folder.join(name));
        let code = if content.is_ok() { "200 OK" } else { "404 Not Found" };
        let content = content.unwrap_or_default();
        let head =
            format!("HTTP/1.1 {code}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", content.len());
        let sent = socket.write_all(&[head.as_bytes(), &content].concat()).await;
        drop(sent);
    }
}

impl Shells for Machine {
    fn on(&self, node: &str) -> Arc<dyn Shell> {
        panic!("helm runs on this machine, not on {node}")
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(self.clone())
    }
}

#[async_trait]
impl Shell for Machine {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        assert_eq!(command.argv[0], "helm");
        let args: Vec<&str> = command.argv[1..].iter().map(String::as_str).collect();
        Ok(self.helm(&args).await)
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        Ok(fs::read(path).ok())
    }

    async fn write(&self, path: &str, _: &[u8], _: u32) -> Result<(), ShellError> {
        Err(ShellError::Refused(path.to_string()))
    }

    async fn fetch(&self, path: &str, _: &Path, _: Option<&dyn Encryption>) -> Result<u64, ShellError> {
        Err(ShellError::Refused(path.to_string()))
    }
}

fn step(machine: &Machine, cluster: &sim::Cluster, version: &str) -> Context {
    let text = |text: &str| Value::Text(text.to_string());
    let args = [
        ("release", text("cert-manager")),
        ("chart", text("jetstack/cert-manager")),
        ("version", text(version)),
        ("namespace", text("default")),
        ("values", Value::List(Vec::new())),
    ];
    let ports = Ports { shells: Arc::new(machine.clone()), ..cluster.ports() };
    context(ports, machine.folder.path(), "addons/cert-manager", &args)
}

#[tokio::test(flavor = "multi_thread")]
async fn helm_upgrade_finds_a_chart_version_without_its_leading_v() {
    let Some(machine) = Machine::new() else { return };
    let cluster = sim::Cluster::start(sim::Shape::parse("1+1@v1.33.4").unwrap(), 7, Vec::new());
    let (listener, url) = listen();
    tokio::spawn(sim::api::serve(cluster.world.clone(), listener));
    let config = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: sim\ncontexts: [{{ name: sim, context: {{ cluster: sim, user: sim }} }}]\n\
         clusters: [{{ name: sim, cluster: {{ server: \"{url}\" }} }}]\nusers: [{{ name: sim, user: {{}} }}]\n"
    );
    fs::write(machine.path("kubeconfig"), config).unwrap();
    machine.repository(&["v1.18.2", "v1.19.1"]).await;
    let actions = operations::library::actions();
    let verb = actions.get("helm upgrade").unwrap();

    for version in ["1.18.2", "1.19.1"] {
        let cx = step(&machine, &cluster, version);
        let Ok(Check::Needs { undo_state: before, .. }) = verb.check(&cx).await else {
            panic!("{version} is already installed")
        };
        let done = verb.start(&cx, &before).await;
        let chart = format!("cert-manager-v{version}");
        assert_eq!(done, Ok(Progress::Done(Value::Text(chart.clone()))));
        assert_eq!(verb.check(&cx).await, Ok(Check::Done(format!("cert-manager is at {chart}").into())));
        if version == "1.19.1" {
            verb.undo(&cx, &before).await.unwrap();
            let history = machine.must(&["history", "cert-manager", "--output", "json"]).await;
            assert!(history.contains("Rollback to 1"), "{history}");
        }
    }
    let failure = begin(&step(&machine, &cluster, "~1.19"), "helm upgrade").await.unwrap_err();
    assert!(failure.message.contains("is not an exact chart version"), "{failure:?}");
}
