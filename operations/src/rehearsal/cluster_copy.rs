//! Connects to a cluster, copies it, and keeps the copy as a shape file.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;

use runtime::readonly::read_only;
use runtime::real::{self, ConnectError, SshOptions};
use sim::Shape;

use crate::digest::digest;
use crate::environment::Environment;
use crate::files::atomic_write;
use crate::files::paths::short;
use crate::options::RunOptions;
use crate::rehearsal::capture::{ClusterCopy, copy, text};
use crate::{Context, Error, Exit, Result};

/// Copies the cluster of the kubeconfig, or a simulated one. Returns its name and the copy, or why there is no kubeconfig.
pub fn copy_cluster(cx: &Context, sim: Option<&str>) -> Result<Result<(String, ClusterCopy), String>> {
    let args = RunOptions { sim: sim.map(str::to_string), ..RunOptions::default() };
    let environment = Environment::new(cx, &args)?;
    let unusable = |e: ConnectError| Error::of(Exit::Environment, e.hinted());
    environment.block_on(async {
        let (name, ports) = match sim {
            Some(sim) => (format!("the simulated cluster {sim}"), environment.connect(cx).await?),
            None => match real::connect(&cx.global.connection()).await {
                Err(ConnectError::Missing(why)) => return Ok(Err(why)),
                connected => {
                    let cluster = connected.map_err(unusable)?;
                    cluster.reach().await.map_err(unusable)?;
                    let context = cluster.for_tools().map_err(unusable)?.map(|access| access.context);
                    let name = context.as_deref().unwrap_or("this pod's cluster");
                    let name = format!("{name} ({})", cluster.server);
                    (name, real::ports(Some(cluster), SshOptions::default()))
                }
            },
        };

        let Some(kube) = read_only(ports).kube else {
            return Err(Error::usage("these hosts are not part of a cluster")
                .hint("to simulate hosts, list their names: `--sim hosts:db1,db2`"));
        };
        Ok(Ok((name, copy(&kube).await.map_err(Error::of_failure)?)))
    })
}

/// Returns the error for a missing kubeconfig.
pub fn no_kubeconfig(why: &str) -> Error {
    Error::environment(format!("no kubeconfig: {why}")).hint("pass `--kubeconfig FILE`")
}

/// Returns the text of the shape file. Fails if the simulator would refuse it.
pub fn shape_file(copied: &ClusterCopy) -> Result<String> {
    let text = text(&copied.shape);
    Shape::from_toml(&text)
        .map_err(|why| Error::environment(format!("kup cannot simulate this cluster: {why}")))?;
    Ok(text)
}

/// Saves the copy of a cluster next to the runs, so that a seed repeats its run after the cluster has changed. Returns the path.
pub fn save_copy(cx: &Context, text: &str) -> Result<String> {
    let folder = cx.store()?.root().join("copies");
    let path = folder.join(format!("{:.12}.toml", digest(text)));
    let made = DirBuilder::new().recursive(true).mode(0o700).create(&folder);
    // `replace` needs a file, and another kup can read this one now.
    made.and_then(|()| std::fs::File::options().append(true).create(true).open(&path))
        .map_err(|e| Error::of_file(Exit::Environment, "write", &path, &e))?;
    atomic_write::replace(&path, text)?;
    Ok(short(path).to_string_lossy().into_owned())
}
