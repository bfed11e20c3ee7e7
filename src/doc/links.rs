//! Links in the pages of the documentation. A page links to files of the repository. In the HTML pages
//! and in a terminal, these links need other addresses.

use operations::library::shipped;

use super::pages;
use super::site::{file_of, playbook_file};

/// Where a link leads.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LinkTarget {
    /// The address in the HTML pages, or `None` if they do not contain the file.
    pub(super) address: Option<String>,
    /// For a terminal: the web address, the command that prints the text, or the path in the repository. Empty if the
    /// link leads to a section of the same page.
    pub(super) in_terminal: String,
}

/// Finds the target of a link in the page with the path `from`.
pub(super) fn target(from: &str, link: &str) -> LinkTarget {
    let to = |address: String, in_terminal: String| LinkTarget { address: Some(address), in_terminal };
    if link.contains("://") {
        return to(link.to_string(), link.to_string());
    }
    let (file, anchor) = link.split_at(link.find('#').unwrap_or(link.len()));
    if file.is_empty() {
        return to(anchor.to_string(), String::new());
    }
    let path = resolved(from, file);
    if let Some(page) = pages::all().find(|page| page.path == path) {
        return to(file_of(page.name) + anchor, format!("kup doc {}", page.name));
    }
    if matches!(path.as_str(), "README.md" | "docs/README.md" | "docs") {
        return to(file_of("index"), "kup doc".to_string());
    }
    if let Some(playbook) = shipped::all().find(|one| path == format!("playbooks/{}.kup", one.name)) {
        let name = format!("std/{}", playbook.name);
        return to(playbook_file(&name), format!("kup doc {name}"));
    }
    if let Some(code) = path.strip_prefix("dsl/pages/").and_then(|name| name.strip_suffix(".md")) {
        return to(format!("codes.html#{}", code.to_lowercase()), format!("kup explain {code}"));
    }
    LinkTarget { address: None, in_terminal: path }
}

/// Returns the path in the repository for a relative path in a file.
pub(super) fn resolved(from: &str, path: &str) -> String {
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use pulldown_cmark::{Event, Parser, Tag};

    use super::*;

    #[test]
    fn a_link_leads_to_a_page_and_to_the_command_that_prints_it() {
        let leads = |from: &str, link: &str| {
            let LinkTarget { address, in_terminal } = target(from, link);
            format!("{} | {in_terminal}", address.unwrap_or_default())
        };
        assert_eq!(leads("docs/json.md", "drains.md#jobs"), "drains.html#jobs | kup doc drains");
        assert_eq!(leads("docs/drains.md", "../dsl/reference.md"), "language.html | kup doc language");
        assert_eq!(leads("docs/json.md", "runtime.md"), "runtime.html | kup doc runtime");
        assert_eq!(leads("docs/drains.md", "#sudo"), "#sudo | ");
        assert_eq!(leads("docs/drains.md", "README.md"), "index.html | kup doc");
        let playbook = "playbook-std-os-patch.html | kup doc std/os-patch";
        assert_eq!(leads("docs/drains.md", "../playbooks/os-patch.kup"), playbook);
        assert_eq!(leads("dsl/reference.md", "pages/K0801.md"), "codes.html#k0801 | kup explain K0801");
        assert_eq!(leads("docs/drains.md", "../tests/lab/README.md"), " | tests/lab/README.md");
        assert_eq!(
            leads("docs/drains.md", "https://a.example/#b"),
            "https://a.example/#b | https://a.example/#b"
        );
    }

    /// The test of the site checks the links to other pages.
    #[test]
    fn every_link_of_a_page_to_another_file_is_correct() {
        for page in pages::all() {
            for event in Parser::new(page.text) {
                let Event::Start(Tag::Link { dest_url, .. }) = event else { continue };
                let LinkTarget { address, in_terminal } = target(page.path, &dest_url);
                let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(&in_terminal);
                assert!(address.is_some() || file.exists(), "{} links to `{dest_url}`", page.path);
            }
        }
    }
}
