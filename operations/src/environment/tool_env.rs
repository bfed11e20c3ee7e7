//! Passes the cluster of the run to the tools that kup runs locally, so that `helm` and `kubectl` use the same cluster as
//! kup.
//!
//! ```text
//! KUBECONFIG=~/.local/state/kup/contexts/5f3a...:~/.kube/config
//!            {"current-context":"blue"}          clusters, users, contexts
//! ```
//!
//! kubectl has no environment variable for the context. But it uses the first `current-context` that it finds in these files.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf, absolute};
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use runtime::port::{Command, Encryption, Output, Shell, ShellError, Shells};
use runtime::real::{ClusterClient, ToolAccess};
use serde_json::json;

use crate::digest::digest;
use crate::error::reason;

/// The shells of a run. It is also the local shell, which has the environment variables of the cluster.
#[derive(Clone)]
struct ToolEnv {
    shells: Arc<dyn Shells>,
    cluster: ClusterClient,
    /// The folder for the files that select a context.
    folder: Option<PathBuf>,
    /// Only one task writes such a file.
    writes: Arc<Mutex<()>>,
}

/// Lets all local commands use this cluster. `folder` is created with the first command.
pub(crate) fn with_cluster(
    shells: Arc<dyn Shells>,
    cluster: ClusterClient,
    folder: Option<PathBuf>,
) -> Arc<dyn Shells> {
    Arc::new(ToolEnv { shells, cluster, folder, writes: Arc::default() })
}

impl ToolEnv {
    /// Returns the environment variables for a command. An error is the reason why it could reach another cluster.
    fn env(&self) -> Result<Vec<(String, String)>, String> {
        let access = self.cluster.for_tools().map_err(|error| error.to_string())?;
        // Inside a pod, the tools find its service account as kup does.
        let Some(ToolAccess { files, context, is_only }) = access else { return Ok(Vec::new()) };
        // Scripts may expect a single file in $KUBECONFIG, so it is only a list if this is necessary.
        let first = if is_only { None } else { Some(self.select(&context)?) };
        // A command can run in another folder, so the paths must be absolute.
        let files = files.into_iter().map(|file| absolute(&file).unwrap_or(file));
        let list = std::env::join_paths(first.into_iter().chain(files))
            .map_err(|_| "paths in $KUBECONFIG cannot contain `:`; rename the directory".to_string())?;
        Ok(vec![
            ("KUBECONFIG".to_string(), list.to_string_lossy().into_owned()),
            ("HELM_KUBECONTEXT".to_string(), context),
            // This would take precedence over the context.
            ("HELM_KUBEAPISERVER".to_string(), String::new()),
        ])
    }

    /// Returns the path of a kubeconfig that only selects a context.
    fn select(&self, context: &str) -> Result<PathBuf, String> {
        let folder = self.folder.as_deref();
        let folder = folder.ok_or("kup has no state directory; pass `--state-dir DIR`")?;
        let written = self.write(folder, context);
        written.map_err(|error| format!("cannot write to `{}`: {}", folder.display(), reason(&error)))
    }

    fn write(&self, folder: &Path, context: &str) -> io::Result<PathBuf> {
        let text = json!({ "apiVersion": "v1", "kind": "Config", "current-context": context }).to_string();
        let path = folder.join(digest(context));
        let _one = self.writes.lock().unwrap_or_else(PoisonError::into_inner);
        // `kubectl config use-context` may have changed it.
        if fs::read(&path).is_ok_and(|known| known == text.as_bytes()) {
            return Ok(path);
        }
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        // No tool must read an incomplete file.
        let part = path.with_extension(std::process::id().to_string());
        fs::write(&part, text)?;
        fs::rename(&part, &path)?;
        Ok(path)
    }
}

impl Shells for ToolEnv {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        self.shells.on(ssh)
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(self.clone())
    }

    fn refuse_earlier(&self, file: &str, mark: &str) {
        self.shells.refuse_earlier(file, mark);
    }
}

#[async_trait]
impl Shell for ToolEnv {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let mut command = command.clone();
        // Variables that the command sets itself come last, so they take precedence.
        command.env.splice(0..0, self.env().map_err(ShellError::Refused)?);
        self.shells.here().run(&command).await
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.shells.here().read(path).await
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.shells.here().write(path, content, mode).await
    }

    async fn upload(&self, from: &Path, path: &str, mode: u32) -> Result<(), ShellError> {
        self.shells.here().upload(from, path, mode).await
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        self.shells.here().fetch(path, into, encryption).await
    }
}

#[cfg(test)]
mod tests {
    use runtime::real::{ConnectOptions, LocalHost, connect};

    use super::*;

    struct Machines;

    impl Shells for Machines {
        fn on(&self, _: &str) -> Arc<dyn Shell> {
            Arc::new(LocalHost)
        }
        fn here(&self) -> Arc<dyn Shell> {
            Arc::new(LocalHost)
        }
    }

    /// A kubeconfig with two clusters. The current one is `red`.
    const CONFIG: &str = r#"{
        "current-context": "red",
        "contexts": [{ "name": "red", "context": { "cluster": "red" } }, { "name": "blue", "context": { "cluster": "blue" } }],
        "clusters": [{ "name": "red", "cluster": { "server": "http://127.0.0.1:1" } }, { "name": "blue", "cluster": { "server": "http://127.0.0.1:2" } }]
    }"#;

    #[tokio::test]
    async fn local_tools_use_the_cluster_of_the_run_or_do_not_start() {
        let root = tempfile::tempdir().unwrap();
        let config = root.path().join("config");
        let folder = root.path().join("state/contexts");
        for (context, expected) in [(Some("blue"), "blue"), (None, "red")] {
            fs::write(&config, CONFIG).unwrap();
            let options =
                ConnectOptions { kubeconfig: Some(config.clone()), context: context.map(String::from) };
            let cluster = connect(&options).await.unwrap();
            let shells = with_cluster(Arc::new(Machines), cluster, Some(folder.clone()));
            let said = async |line: &str, on: Arc<dyn Shell>| {
                on.run(&Command::read(["sh", "-c", line])).await.map(|output| output.stdout)
            };
            let selected = format!(r#""current-context":"{expected}""#);
            // Another program selects another context during the run.
            fs::write(&config, CONFIG.replace(r#""current-context": "red""#, r#""current-context": "blue""#))
                .unwrap();
            assert!(said("cat ${KUBECONFIG%%:*}", shells.here()).await.unwrap().contains(&selected));
            said("echo changed > ${KUBECONFIG%%:*}", shells.here()).await.unwrap();
            assert!(said("cat ${KUBECONFIG%%:*}", shells.here()).await.unwrap().contains(&selected));
            let rest = said("echo ${KUBECONFIG#*:} $HELM_KUBECONTEXT", shells.here()).await.unwrap();
            assert_eq!(rest, format!("{} {expected}\n", config.display()));
            let own =
                Command::read(["sh", "-c", "echo $HELM_KUBECONTEXT"]).with_env("HELM_KUBECONTEXT", "own");
            assert_eq!(shells.here().run(&own).await.unwrap().stdout, "own\n");
            assert!(!said("echo $KUBECONFIG", shells.on("w1")).await.unwrap().contains("contexts"));
            // The context gets another cluster.
            fs::write(&config, CONFIG.replace("127.0.0.1", "127.0.0.2")).unwrap();
            let refused = said("echo started", shells.here()).await.unwrap_err().to_string();
            assert!(refused.contains("now refers to a different cluster"), "{refused}");
        }
    }

    #[tokio::test]
    async fn a_kubeconfig_with_a_single_context_is_passed_on_as_it_is() {
        let root = tempfile::tempdir().unwrap();
        let config = root.path().join("config");
        let text = r#"{ "current-context": "a", "contexts": [{ "name": "a", "context": { "cluster": "a" } }],
            "clusters": [{ "name": "a", "cluster": { "server": "http://127.0.0.1:1" } }] }"#;
        fs::write(&config, text).unwrap();
        let options = ConnectOptions { kubeconfig: Some(config.clone()), context: None };
        let shells = with_cluster(Arc::new(Machines), connect(&options).await.unwrap(), None);
        let said = shells.here().run(&Command::read(["sh", "-c", "echo $KUBECONFIG"])).await.unwrap();
        assert_eq!(said.stdout, format!("{}\n", config.display()));
    }
}
