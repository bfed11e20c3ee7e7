//! Chooses the cluster of a `--sim` without a shape. Its version follows the target of the command, so that the same command
//! still works when the examples have moved to a newer release.

use std::path::Path;

use dsl::eval::ValuesFileData;
use dsl::value::{Minor, Version};
use dsl::written::WantedVersion;
use engine::params::RawValue;
use stdlib::release::patches::PatchReleases;

use crate::Context;
use crate::library::shipped;
use crate::options::sim::{DEFAULT_NODES, EXAMPLE_VERSION};
use crate::options::{RunOptions, split_setting};
use crate::plan::params::{self, GivenValues};
use crate::playbook::compile;
use crate::record::key;

/// Lower versions belong to other programs, such as containerd or Cilium.
const OLDEST_KUBERNETES: u32 = 27;

/// Returns the shape for a command. For `kup upgrade`, `args.file` is the version. Mistakes in the options are ignored here,
/// because the command reports them.
pub fn shape(cx: &Context, args: &RunOptions, key: Option<&str>) -> String {
    let earlier = key.and_then(|key| shape_of_key(cx, key));
    earlier.unwrap_or_else(|| format!("{DEFAULT_NODES}@{}", version(args)))
}

/// Returns the default shape with which the run of a key has begun. Another version of kup may have chosen it.
fn shape_of_key(cx: &Context, name: &str) -> Option<String> {
    let saved = key::open(cx, name).ok()??;
    let shape = key::asked(&saved.folder).ok()?.options.remove("--sim")?;
    (shape.split_once('@')?.0 == DEFAULT_NODES).then_some(shape)
}

fn version(args: &RunOptions) -> String {
    let wanted = args.file.as_ref().and_then(|word| WantedVersion::read(word.to_str()?).ok());
    match wanted {
        Some(wanted) => version_before(wanted.minor()),
        // A pipe can be read only once, so the target is unknown.
        None if reads_a_pipe(args) => EXAMPLE_VERSION.to_string(),
        None => match target(args) {
            Some(target) if is_for_patches(args) => format!("{target}.0"),
            Some(target) => version_before(target),
            None => EXAMPLE_VERSION.to_string(),
        },
    }
}

/// Returns whether the playbook is the shipped one that refuses another minor version.
fn is_for_patches(args: &RunOptions) -> bool {
    args.file.as_deref().and_then(Path::file_stem).is_some_and(|name| name == "kubeadm-patch")
}

fn version_before(target: Minor) -> String {
    let before = Minor { minor: target.minor.saturating_sub(1), ..target };
    let patches = PatchReleases::known().released.into_keys().rev();
    let mut versions = EXAMPLE_VERSION.parse::<Version>().into_iter().chain(patches);
    let found = versions.find(|version| version.minor() == before);
    found.map_or(EXAMPLE_VERSION.to_string(), |version| version.to_string())
}

fn reads_a_pipe(args: &RunOptions) -> bool {
    let texts = args.set_file.iter().filter_map(|pair| Some(Path::new(split_setting(pair)?.1)));
    let files = args.file.iter().chain(&args.with).chain(&args.values).map(Path::new);
    files.chain(texts).any(|path| path.exists() && !path.is_file())
}

/// Returns the version that the parameters name, or else the newest one in the user's own playbook and modules.
fn target(args: &RunOptions) -> Option<Minor> {
    let checked = compile::read(args.file.as_ref()?, &args.path, &args.with).ok()?;
    let mut given = params::read(args).ok()?;
    params::add_environment(checked.program.as_ref()?, &mut given).ok()?;
    let sources = &checked.sources;
    let own = sources.files().filter(|file| shipped::text(sources.path(*file)).is_none());
    let code = own.flat_map(|file| sources.text(file).lines()).filter_map(|line| line.split('#').next());
    given_target(&given).or_else(|| code.filter_map(newest_in_text).max())
}

fn given_target(given: &GivenValues) -> Option<Minor> {
    let named = |name: &str| match &given.get(name)?.written {
        RawValue::Text(text) => newest_in_text(text),
        RawValue::Data(data) => newest_in_data(data),
        RawValue::Secret(_) | RawValue::Known(_) => None,
    };
    named("target").or_else(|| given.keys().filter_map(|name| named(name)).max())
}

fn newest_in_data(data: &ValuesFileData) -> Option<Minor> {
    match data {
        ValuesFileData::Text(text) => newest_in_text(text),
        ValuesFileData::List(items) => items.iter().filter_map(newest_in_data).max(),
        ValuesFileData::Record(fields) => fields.iter().filter_map(|(_, field)| newest_in_data(field)).max(),
        ValuesFileData::Number(_) | ValuesFileData::Bool(_) => None,
    }
}

/// Returns the newest version of Kubernetes in a text. The shape in a test is one word, and so does not count.
fn newest_in_text(text: &str) -> Option<Minor> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !".@*".contains(c));
    let minors = words.filter_map(|word| WantedVersion::read(word).ok()).map(|release| release.minor());
    minors.filter(|minor| minor.major == 1 && minor.minor >= OLDEST_KUBERNETES).max()
}
