//! The pages of the documentation. They are part of the binary. `docs/README.md` sorts them into groups.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use pulldown_cmark::{Event, HeadingLevel, Parser, Tag};

use super::links::resolved;

/// A page, or one of its sections.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ManualPage {
    /// The name that users pass to `kup doc`: the file name without `.md`.
    pub(crate) name: &'static str,
    /// The path in the repository. The links of the page start at its folder.
    pub(crate) path: &'static str,
    /// The text, in Markdown.
    pub(crate) text: &'static str,
}

/// A group of pages in the table of contents.
pub(crate) struct PageGroup {
    pub(crate) title: &'static str,
    /// Each page, with a few words about its use.
    pub(crate) pages: Vec<(&'static ManualPage, &'static str)>,
}

macro_rules! docs {
    ($($name:literal)*) => {
        &[$(ManualPage {
            name: $name,
            path: concat!("docs/", $name, ".md"),
            text: include_str!(concat!("../../docs/", $name, ".md")),
        }),*]
    };
}

/// All pages in `docs`, except the table of contents. Add new pages here and to that table.
static PAGES: &[ManualPage] = docs![
    "air-gap" "automation" "commands" "customize" "drains" "findings" "gates" "getting-started" "how-it-works"
    "json" "maintain" "managed" "measurements" "monitoring" "production" "requirements" "roll-back" "runtime"
    "security" "settings" "simulator" "team" "troubleshooting" "write-a-playbook"
];

/// The reference of the language. `language.md` is a link to it, because a package of kup has only files of its own folder.
static LANGUAGE: ManualPage =
    ManualPage { name: "language", path: "dsl/reference.md", text: include_str!("language.md") };

/// Other names of pages and sections, each with its target: `PAGE` or `PAGE#ANCHOR`.
static OTHER_NAMES: LazyLock<BTreeMap<String, String>> =
    LazyLock::new(|| toml::from_str(include_str!("other_names.toml")).expect("a test reads it"));

/// The path and the text of the table of pages.
const TABLE: (&str, &str) = ("docs/README.md", include_str!("../../docs/README.md"));

/// Returns all pages.
pub(crate) fn all() -> impl Iterator<Item = &'static ManualPage> {
    std::iter::once(&LANGUAGE).chain(PAGES)
}

/// Returns the pages as the table sorts them. It has a main heading for each group, and rows such as
/// `| [Roll back](roll-back.md) | undo an upgrade |`.
pub(crate) fn groups() -> Vec<PageGroup> {
    let mut groups: Vec<PageGroup> = Vec::new();
    for line in TABLE.1.lines() {
        if let Some(title) = line.strip_prefix("## ") {
            groups.push(PageGroup { title, pages: Vec::new() });
        } else if let Some((_, row)) = line.strip_prefix("| [").and_then(|row| row.split_once("]("))
            && let Some((link, about)) = row.split_once(") | ")
            && let Some(group) = groups.last_mut()
        {
            let path = resolved(TABLE.0, link);
            let about = about.trim_end_matches([' ', '|']);
            group.pages.extend(all().find(|page| page.path == path).map(|page| (page, about)));
        }
    }
    groups
}

/// Finds a page by its name or its path: `roll-back`, `roll-back.md` or `docs/roll-back.md`.
pub(crate) fn find(topic: &str) -> Option<&'static ManualPage> {
    all().find(|page| is_named(page.name, topic) || page.path == topic)
}

/// Returns the other names, each with its page or section.
pub(crate) fn other_names() -> impl Iterator<Item = (&'static str, ManualPage)> {
    OTHER_NAMES.iter().filter_map(|(other, target)| Some((other.as_str(), look_up(target)?)))
}

/// Finds a page or a section by one of its other names, in the same forms as [`find`].
pub(crate) fn find_by_other_name(topic: &str) -> Option<ManualPage> {
    OTHER_NAMES.iter().find(|(other, _)| is_named(other, topic)).and_then(|(_, target)| look_up(target))
}

fn look_up(target: &str) -> Option<ManualPage> {
    match target.split_once('#') {
        Some((name, anchor)) => find(name)?.section(anchor),
        None => find(target).copied(),
    }
}

fn is_named(name: &str, topic: &str) -> bool {
    let topic = topic.strip_suffix(".md").unwrap_or(topic).replace(' ', "-");
    let topic = topic.strip_prefix("docs/").unwrap_or(&topic);
    name == topic
}

/// Returns the smallest section of "How an upgrade works" that defines a word. Such a word is bold there.
pub(crate) fn definition(word: &str) -> Option<ManualPage> {
    let word = word.to_lowercase();
    let forms = [word.as_str(), word.strip_suffix('s').unwrap_or(&word)].map(|form| format!("**{form}**"));
    let mut sections = find("how-it-works")?.sections();
    sections.retain(|section| forms.iter().any(|form| section.text.to_lowercase().contains(form.as_str())));
    sections.into_iter().min_by_key(|section| section.text.len())
}

/// Returns the section of the reference about a command, such as `fleet apply`.
pub(crate) fn command(name: &str) -> Option<ManualPage> {
    let title = format!("kup {}", name.strip_prefix("kup ").unwrap_or(name));
    find("commands")?.sections().into_iter().find(|section| section.title() == title)
}

/// Returns the anchor of a heading. It is the same as on GitHub, because the pages link to such anchors.
pub(super) fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

impl ManualPage {
    /// Returns each section below the title, with its subsections. A subsection also follows its parent on its own.
    fn sections(&self) -> Vec<ManualPage> {
        // A line of a code block can also start with `##`.
        let mut headings = Vec::new();
        for (event, range) in Parser::new(self.text).into_offset_iter() {
            if let Event::Start(Tag::Heading { level, .. }) = event
                && level != HeadingLevel::H1
            {
                headings.push((level, range.start));
            }
        }

        let mut sections = Vec::new();
        for (i, &(level, start)) in headings.iter().enumerate() {
            let next = headings[i + 1..].iter().find(|(other, _)| *other <= level);
            let end = next.map_or(self.text.len(), |(_, start)| *start);
            sections.push(ManualPage { text: &self.text[start..end], ..*self });
        }
        sections
    }

    fn section(&self, wanted: &str) -> Option<ManualPage> {
        self.sections().into_iter().find(|section| anchor(section.title()) == wanted)
    }

    pub(crate) fn is_section(&self) -> bool {
        self.text.starts_with("##")
    }

    /// Returns the first heading.
    pub(crate) fn title(&self) -> &'static str {
        self.text.lines().next().unwrap_or_default().trim_start_matches(['#', ' '])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    /// Returns the paths of the Markdown files in a folder of the repository.
    fn files(folder: &str) -> BTreeSet<String> {
        let entries = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)).unwrap();
        let found = entries.flat_map(|entry| {
            let entry = entry.unwrap();
            let path = format!("{folder}/{}", entry.file_name().to_str().unwrap());
            match entry.path().is_dir() {
                true => files(&path),
                false => BTreeSet::from([path]),
            }
        });
        found.filter(|path| path.ends_with(".md")).collect()
    }

    #[test]
    fn the_list_and_the_table_have_every_page_of_the_folder() {
        let mut expected = files("docs");
        expected.retain(|path| path != TABLE.0);
        expected.insert(LANGUAGE.path.to_string());
        let listed: BTreeSet<String> = all().map(|page| page.path.to_string()).collect();
        assert_eq!(listed, expected, "the list in src/doc/pages.rs");
        let groups = groups();
        let sorted = groups.iter().flat_map(|group| &group.pages);
        let sorted: BTreeSet<String> = sorted.map(|(page, _)| page.path.to_string()).collect();
        assert_eq!(sorted, expected, "the table in {}", TABLE.0);
    }

    /// The limit is on the total, because a limit for each page only moves text to other pages.
    #[test]
    fn the_manual_stays_short() {
        const MAX_WORDS: usize = 41_000;

        let readme = include_str!("../../README.md");
        let texts = all().map(|page| page.text).chain([TABLE.1, readme]);
        let words: usize = texts.map(|text| text.split_whitespace().count()).sum();
        assert!(words <= MAX_WORDS, "the manual has {words} words: delete text that no reader acts on");
    }

    #[test]
    fn every_page_starts_with_its_title() {
        for page in all() {
            assert!(page.text.starts_with("# "), "{} does not start with its title", page.path);
        }
    }

    #[test]
    fn every_other_name_is_free_and_its_target_exists() {
        for (other, target) in OTHER_NAMES.iter() {
            assert!(find(other).is_none(), "`{other}` is still a page");
            let expected = look_up(target).unwrap_or_else(|| panic!("`{other}`: there is no `{target}`"));
            assert_eq!(find_by_other_name(other).map(|page| page.text), Some(expected.text), "{other}");
        }
        for topic in ["a-name", "a name", "a-name.md", "docs/a-name.md"] {
            assert!(is_named("a-name", topic), "{topic}");
        }
    }

    #[test]
    fn a_section_includes_its_subsections_and_its_code() {
        let text = "# T\n\n## A `b`\n\n```kup\n## comment\n```\n\n### C\n\nc\n\n## D\n\nd\n";
        let page = ManualPage { name: "x", path: "docs/x.md", text };
        let section = |anchor: &str| page.section(anchor).map(|section| section.text);

        assert_eq!(section("a-b"), Some("## A `b`\n\n```kup\n## comment\n```\n\n### C\n\nc\n\n"));
        assert_eq!(section("c"), Some("### C\n\nc\n\n"));
        assert_eq!(section("d"), Some("## D\n\nd\n"));
        assert_eq!(section("comment"), None);
    }

    #[test]
    fn a_page_has_several_names() {
        for topic in ["drains", "drains.md", "docs/drains.md"] {
            assert_eq!(find(topic).unwrap().path, "docs/drains.md", "{topic}");
        }
        assert_eq!(find("dsl/reference.md").unwrap().name, "language");
        assert!(find("reference").is_none() && find("").is_none());
    }
}
