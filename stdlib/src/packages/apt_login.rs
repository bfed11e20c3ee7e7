//! Downloads from repositories of apt that may need a login. kup asks without sudo first, but usually only root can read a login.

use crate::verb::*;

/// Downloads a file with the proxy and the login of apt. Returns its content, or the output of the failed download. `name` is
/// that of a temporary file.
pub(crate) async fn download(host: &Host, url: &str, name: &str) -> Result<Result<Vec<u8>, Output>> {
    match download_to(host, url, &format!("/tmp/{name}"), false).await? {
        Err(output) if output.stderr.contains(" 401 ") => {
            // In /tmp, another user could put a link in the place of the file.
            download_to(host, url, &format!("/var/lib/apt/lists/partial/{name}"), true).await
        }
        result => Ok(result),
    }
}

async fn download_to(host: &Host, url: &str, file: &str, root: bool) -> Result<Result<Vec<u8>, Output>> {
    let helper = Command::read(["/usr/lib/apt/apt-helper", "download-file", url, file]);
    let output = host.run(Command { root, ..helper }).await?;
    let content = if output.ok() { host.shell.read(file).await } else { Ok(None) };
    host.run(Command { root, ..Command::read(["rm", "-f", file]) }).await?;
    match content.map_err(|error| failure::shell(&error))? {
        Some(content) => Ok(Ok(content)),
        None if output.ok() => Err(Failure::transient(format!("apt-helper left no {file}"))),
        None => Ok(Err(output)),
    }
}
