//! `kup capture`: writes a copy of a cluster as a shape file, which `--sim` simulates.

use runtime::readonly::read_only;
use sim::Shape;

use crate::cli::args::RunArgs;
use crate::cli::config::Cli;
use crate::cli::environment::Environment;
use crate::cli::error::Error;
use crate::cli::escape::printable;
use crate::cli::exit::Exit;
use crate::rehearsal::capture::{Copied, copy, hide_names, text};

/// Prints the shape file of a cluster to stdout, and its differences from the cluster to stderr.
/// `sim` selects a simulated cluster.
pub(crate) fn capture(cli: &Cli, sim: Option<&str>, anonymous: bool) -> Result<Exit, Error> {
    let args = RunArgs { sim: sim.map(str::to_string), ..RunArgs::default() };
    let environment = Environment::new(&args)?;
    let Copied { mut shape, differences } = environment.block_on(async {
        let Some(kube) = read_only(environment.connect(cli).await?).kube else {
            return Err(Error::usage("these hosts have no cluster")
                .hint("a simulation of hosts needs only their names: `--sim hosts:db1,db2`"));
        };
        copy(&kube).await.map_err(|failure| Error::environment(failure.message).hint(failure.hint))
    })?;
    if anonymous {
        hide_names(&mut shape);
    }
    let text = text(&shape);
    Shape::from_toml(&text)
        .map_err(|why| Error::environment(format!("kup cannot simulate this cluster: {why}")))?;
    cli.console.text(&text);
    for difference in differences.sentences() {
        cli.console.note(&printable(&difference));
    }
    Ok(Exit::Done)
}
