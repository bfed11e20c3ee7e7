//! `kup capture`: writes a copy of a cluster as a shape file, which `--sim` simulates.

use runtime::live::{self, ConnectError, SshOptions};
use runtime::readonly::read_only;
use sim::Shape;

use crate::cli::environment::Environment;
use crate::cli::{Cli, Error, Exit, Result, RunArgs, printable};
use crate::rehearsal::capture::{Copied, copy, hide_names, text};

/// Prints the shape file of a cluster to stdout, and its differences from the cluster to stderr.
/// `sim` selects a simulated cluster.
pub(crate) fn capture(cli: &Cli, sim: Option<&str>, anonymous: bool) -> Result<Exit> {
    let (_, mut copied) = copy_cluster(cli, sim)?.map_err(|missing| no_kubeconfig(&missing))?;
    if anonymous {
        hide_names(&mut copied.shape);
    }
    cli.console.text(&shape_file(&copied)?);
    print_differences(cli, &copied);
    Ok(Exit::Done)
}

/// Copies the cluster of the kubeconfig, or a simulated one. Returns its name and the copy, or why there is no kubeconfig.
pub(super) fn copy_cluster(cli: &Cli, sim: Option<&str>) -> Result<Result<(String, Copied), String>> {
    let args = RunArgs { sim: sim.map(str::to_string), ..RunArgs::default() };
    let environment = Environment::new(cli, &args)?;
    let unusable = |e: ConnectError| Error::of(Exit::Environment, e.hinted());
    environment.block_on(async {
        let (name, ports) = match sim {
            Some(sim) => (format!("the simulated cluster {sim}"), environment.connect(cli).await?),
            None => match live::connect(&cli.global.connection()).await {
                Err(ConnectError::Missing(why)) => return Ok(Err(why)),
                connected => {
                    let cluster = connected.map_err(unusable)?;
                    cluster.reach().await.map_err(unusable)?;
                    let context = cluster.for_tools().map_err(unusable)?.map(|access| access.context);
                    let name = context.as_deref().unwrap_or("the cluster of this pod");
                    let name = format!("{name} ({})", cluster.server);
                    (name, live::ports(Some(cluster), SshOptions::default()))
                }
            },
        };
        let Some(kube) = read_only(ports).kube else {
            return Err(Error::usage("these hosts have no cluster")
                .hint("a simulation of hosts needs only their names: `--sim hosts:db1,db2`"));
        };
        Ok(Ok((name, copy(&kube).await.map_err(Error::of_failure)?)))
    })
}

/// Returns the error for a missing kubeconfig.
pub(super) fn no_kubeconfig(why: &str) -> Error {
    Error::environment(format!("no kubeconfig: {why}")).hint("give one with `--kubeconfig FILE`")
}

/// Returns the text of the shape file. Fails if the simulator would refuse it.
pub(super) fn shape_file(copied: &Copied) -> Result<String> {
    let text = text(&copied.shape);
    Shape::from_toml(&text)
        .map_err(|why| Error::environment(format!("kup cannot simulate this cluster: {why}")))?;
    Ok(text)
}

/// Prints how the copy differs from the cluster.
pub(super) fn print_differences(cli: &Cli, copied: &Copied) {
    copied.differences.sentences().for_each(|difference| cli.console.note(&printable(&difference)));
}
