//! The pages of the documentation. They are part of the binary. `docs/README.md` sorts them into two books.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::links::resolved;

/// A page.
#[derive(Debug)]
pub(crate) struct Page {
    /// The path below `docs`, without its ending: `access` or `guides/roll-back`.
    pub(crate) name: &'static str,
    /// The path in the repository. The links of the page start at its folder.
    pub(crate) path: &'static str,
    /// The text, in Markdown.
    pub(crate) text: &'static str,
}

/// A book of the manual.
pub(crate) struct Group {
    pub(crate) title: &'static str,
    /// Each page, with a few words about its use.
    pub(crate) pages: Vec<(&'static Page, &'static str)>,
}

macro_rules! docs {
    ($($name:literal)*) => {
        &[$(Page {
            name: $name,
            path: concat!("docs/", $name, ".md"),
            text: include_str!(concat!("../../docs/", $name, ".md")),
        }),*]
    };
}

/// All pages in the folder `docs`, except its table of pages and the pages for developers in `design`. Add new pages here and to
/// that table.
static PAGES: &[Page] = docs![
    "air-gap" "automation" "commands" "customize" "drains" "findings" "getting-started" "how-it-works" "json" "maintain" "managed"
    "measurements" "monitoring" "production" "requirements" "roll-back" "runtime" "security" "settings" "simulator" "troubleshooting" "write-a-playbook"
];

/// The reference of the language. `language.md` is a link to it, because a package of kup has only files of its own folder.
static LANGUAGE: Page =
    Page { name: "language", path: "dsl/reference.md", text: include_str!("language.md") };

/// Other names of pages, each with the name of its page.
static OTHER_NAMES: LazyLock<BTreeMap<String, String>> =
    LazyLock::new(|| toml::from_str(include_str!("other_names.toml")).expect("a test reads it"));

/// The path and the text of the table of pages.
const TABLE: (&str, &str) = ("docs/README.md", include_str!("../../docs/README.md"));

/// Returns all pages.
pub(crate) fn all() -> impl Iterator<Item = &'static Page> {
    std::iter::once(&LANGUAGE).chain(PAGES)
}

/// Returns the pages as the table sorts them. It has a main heading for each book, and rows such as
/// `| [Access](access.md) | set up ssh |`.
pub(crate) fn groups() -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    for line in TABLE.1.lines() {
        if let Some(title) = line.strip_prefix("## ") {
            groups.push(Group { title, pages: Vec::new() });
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

/// Finds a page by its name, the last word of its name, or its path: `guides/roll-back`, `roll-back`, `roll-back.md` or
/// `docs/guides/roll-back.md`.
pub(crate) fn find(topic: &str) -> Option<&'static Page> {
    all().find(|page| is_named(page.name, topic) || page.path == topic)
}

/// Returns the other names of pages, each with its page.
pub(crate) fn other_names() -> impl Iterator<Item = (&'static str, &'static Page)> {
    OTHER_NAMES.iter().filter_map(|(other, name)| Some((other.as_str(), find(name)?)))
}

/// Finds a page by one of its other names, in the same forms as [`find`].
pub(crate) fn find_by_other_name(topic: &str) -> Option<&'static Page> {
    other_names().find(|(other, _)| is_named(other, topic)).map(|(_, page)| page)
}

fn is_named(name: &str, topic: &str) -> bool {
    let topic = topic.strip_suffix(".md").unwrap_or(topic).replace(' ', "-");
    let topic = topic.strip_prefix("docs/").unwrap_or(&topic);
    name == topic || name.rsplit('/').next() == Some(topic)
}

/// Returns the section of the concepts that defines a word. Such a word is bold there.
pub(crate) fn definition(word: &str) -> Option<Page> {
    let forms = [word, word.strip_suffix('s').unwrap_or(word)].map(|form| format!("**{form}**"));
    find("concepts")?.sections().find(|section| forms.iter().any(|form| section.text.contains(form)))
}

/// Returns the section of the reference about a command, such as `fleet apply`.
pub(crate) fn command(name: &str) -> Option<Page> {
    let heading = format!("### kup {}\n", name.strip_prefix("kup ").unwrap_or(name));
    find("commands")?.sections().find(|section| section.text.starts_with(&heading))
}

impl Page {
    /// Returns the text from each heading to the next one, except for the title.
    fn sections(&self) -> impl Iterator<Item = Page> {
        self.text.match_indices("\n##").map(|(start, _)| {
            let rest = &self.text[start + 1..];
            Page { text: &rest[..rest.find("\n##").unwrap_or(rest.len())], ..*self }
        })
    }

    /// Returns the name that users give to `kup doc`: the last word of the name.
    pub(crate) fn topic(&self) -> &'static str {
        self.name.rsplit('/').next().unwrap_or(self.name)
    }

    /// Returns the first heading.
    pub(crate) fn title(&self) -> &'static str {
        self.text.lines().find_map(|line| line.strip_prefix("# ")).unwrap_or(self.name)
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
        expected.retain(|path| path != TABLE.0 && !path.starts_with("docs/design/"));
        expected.insert(LANGUAGE.path.to_string());
        let listed: BTreeSet<String> = all().map(|page| page.path.to_string()).collect();
        assert_eq!(listed, expected, "the list in src/doc/pages.rs");
        let groups = groups();
        let sorted = groups.iter().flat_map(|group| &group.pages);
        let sorted: BTreeSet<String> = sorted.map(|(page, _)| page.path.to_string()).collect();
        assert_eq!(sorted, expected, "the table in {}", TABLE.0);
    }

    #[test]
    fn the_first_of_the_two_books_is_short() {
        let books = groups();
        let titles: Vec<&str> = books.iter().map(|book| book.title).collect();
        assert_eq!(titles, ["For operators", "For authors and automation"]);
        assert!(books[0].pages.len() <= 9, "move a rarer subject to the second book");
    }

    #[test]
    fn every_page_has_a_title_and_a_topic_of_its_own() {
        let topics: BTreeSet<&str> = all().map(Page::topic).collect();
        assert_eq!(topics.len(), all().count(), "{topics:?}");
        for page in all() {
            assert!(page.text.starts_with("# "), "{} does not begin with its title", page.path);
        }
    }

    #[test]
    fn every_other_name_is_free_and_leads_to_a_page() {
        for (other, name) in OTHER_NAMES.iter() {
            assert!(all().all(|page| page.name != *other), "`{other}` is still a page");
            assert_eq!(find_by_other_name(other).map(|page| page.name), Some(name.as_str()), "{other}");
        }
        for topic in ["guides/old-name", "old-name", "old name", "old-name.md", "docs/guides/old-name.md"] {
            assert!(is_named("guides/old-name", topic), "{topic}");
        }
    }

    #[test]
    fn a_page_has_several_names() {
        for topic in ["access", "access.md", "docs/access.md"] {
            assert_eq!(find(topic).unwrap().path, "docs/access.md", "{topic}");
        }
        assert_eq!(find("dsl/reference.md").unwrap().name, "language");
        assert!(find("reference").is_none() && find("").is_none());
    }
}
