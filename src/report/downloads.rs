//! The downloads of a plan, as JSON and as text. The text is a file for `skopeo sync --src yaml`, whose comments have the
//! packages and files.

use std::collections::{BTreeMap, BTreeSet};

use operations::one_line;
use runtime::download::Download;
use serde::Serialize;
use serde_json::json;

const HEAD: &str = "\
# Downloads required by this plan. See `kup doc air-gap` to mirror them.
# Not listed: OS updates, your add-ons, and anything that your own commands download.";

/// The downloads by their kind.
#[derive(Default, Serialize)]
pub(crate) struct Downloads {
    packages: Vec<PackageDownload>,
    files: Vec<FileDownload>,
    images: Vec<ImageDownload>,
    /// What kup cannot list.
    pub(crate) unknown: Vec<String>,
}

#[derive(Serialize)]
struct PackageDownload {
    name: String,
    version: String,
    manager: String,
    arch: String,
    source: String,
}

#[derive(Serialize)]
struct FileDownload {
    address: String,
    source: String,
}

#[derive(Serialize)]
struct ImageDownload {
    name: String,
    source: String,
}

impl Downloads {
    pub(crate) fn new(all: Vec<Download>) -> Downloads {
        let mut list = Downloads::default();
        for download in all {
            match download {
                Download::Package { name, version, manager, arch, source } => {
                    list.packages.push(PackageDownload { name, version, manager, arch, source });
                }
                Download::File { address, source } => list.files.push(FileDownload { address, source }),
                Download::Image { name, source } => list.images.push(ImageDownload { name, source }),
                Download::Unknown(text) => list.unknown.push(text),
            }
        }
        list
    }

    /// Returns the file for skopeo. It only copies images, so the other downloads are in comments.
    pub(crate) fn text(&self) -> String {
        let mut paragraphs = vec![HEAD.to_string()];
        paragraphs.extend(comment("Missing from this list:", &self.unknown));

        let mut repositories: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for PackageDownload { name, version, manager, arch, source } in &self.packages {
            repositories.entry(source).or_default().push(format!("{name} {version} ({manager}, {arch})"));
        }
        for (source, packages) in repositories {
            let place = if source.is_empty() { "the nodes' repositories" } else { source };
            paragraphs.extend(comment(&format!("Packages from {place} with their dependencies:"), &packages));
        }

        let files: Vec<String> = self.files.iter().map(|file| file.source.clone()).collect();
        paragraphs.extend(comment("Files:", &files));

        let mut mirrored = Vec::new();
        for image in &self.images {
            if image.name != image.source {
                mirrored.push(image.name.clone());
            }
        }
        paragraphs.extend(comment("The nodes pull the images under these names:", &mirrored));

        paragraphs.push(self.image_lines());
        paragraphs.join("\n\n")
    }

    /// Returns the originals of the images, by registry and repository. See skopeo-sync(1).
    fn image_lines(&self) -> String {
        let mut registries: BTreeMap<&str, BTreeMap<&str, BTreeSet<&str>>> = BTreeMap::new();
        for image in &self.images {
            let (registry, path) =
                image.source.split_once('/').unwrap_or(("docker.io", image.source.as_str()));
            let (repository, tag) = path.split_once(':').unwrap_or((path, "latest"));
            registries.entry(registry).or_default().entry(repository).or_default().insert(tag);
        }
        if registries.is_empty() {
            return "# There are no images.".to_string();
        }

        // Without quotes, YAML would read the tag 3.10 as a number.
        let mut lines = Vec::new();
        for (registry, repositories) in registries {
            lines.push(format!("{}:\n  images:", one_line(registry)));
            for (repository, tags) in repositories {
                lines.push(format!("    {}: {}", one_line(repository), json!(tags)));
            }
        }
        lines.join("\n")
    }
}

/// Returns a list with its title as a comment, unless it is empty.
fn comment(title: &str, items: &[String]) -> Option<String> {
    if items.is_empty() {
        return None;
    }

    let mut text = format!("# {}", one_line(title));
    for item in items {
        text += &format!("\n#   {}", one_line(item));
    }
    Some(text)
}
