//! The documentation as static HTML pages. No page loads anything from elsewhere. The start page has a search over all
//! sections, which works without a server.

use std::collections::BTreeSet;

use dsl::explanation::explanations;
use dsl::vocabulary::{self, Word};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd, html};

use super::links::target;
use super::pages::{self, ManualPage, PageGroup, anchor};
use super::paint::painted;
use super::{FullReference, Module, Param, PlaybookDoc, VerbDoc, code_block};
use crate::html::{ENTITIES, escaped};

const SEARCH: &str = include_str!("search.js");
/// The text of the start page, in Markdown.
const START: &str = include_str!("start.md");

/// The pages that list everything of a kind: the file, the title, and what they are for.
const LISTS: [(&str, &str, &str); 4] = [
    ("playbooks.html", "Playbooks", "built-in playbooks, ready to run or copy"),
    ("verbs.html", "Verbs", "the actions that playbooks can use, with their parameters"),
    ("words.html", "Language index", "keywords, types, functions and facts"),
    ("codes.html", "Error codes", "playbook errors and warnings, with examples"),
];

/// The most sections that the menu of a page lists.
const MAX_SECTIONS: usize = 40;

/// A page of the site, without its menu.
struct HtmlPage {
    file: String,
    title: String,
    body: String,
}

/// Returns the name and the content of each file.
pub(crate) fn files(reference: &FullReference) -> Vec<(String, String)> {
    let page = |file: String, title: &str, body: String| HtmlPage { file, title: escaped(title), body };
    let mut all = Vec::new();
    all.extend(pages::all().map(|one| page(file_of(one.name), one.title(), markdown(one.text, one.path))));
    let lists = [playbooks(reference), verbs(reference), words(), codes()];
    for ((file, title, _), body) in LISTS.iter().zip(lists) {
        all.push(page(file.to_string(), title, heading(1, title, title) + &body));
    }
    for one in &reference.playbooks {
        all.push(page(playbook_file(&one.name), &one.name, playbook(one)));
    }
    all.extend(reference.modules.iter().map(|one| page(file_of(one.name), one.name, module(one))));
    let contents = contents();
    all.push(page(file_of("index"), "Documentation", start(&all, &contents)));
    all.into_iter().map(|page| (page.file.clone(), page.html(&contents))).collect()
}

/// Returns the link to a page or a section.
fn address(page: &ManualPage) -> String {
    let file = file_of(page.name);
    if page.is_section() { format!("{file}#{}", anchor(page.title())) } else { file }
}

/// The groups of pages, each with its title. A page has its file, its title, and a few words about its use.
type Contents = Vec<(&'static str, Vec<(String, &'static str, &'static str)>)>;

/// Returns the pages that the menu and the start page list.
fn contents() -> Contents {
    let entry = |(page, about): (&ManualPage, _)| (file_of(page.name), page.title(), about);
    let of_group = |group: PageGroup| (group.title, group.pages.into_iter().map(entry).collect());
    let lists = LISTS.map(|(file, title, about)| (file.to_string(), title, about));
    pages::groups().into_iter().map(of_group).chain([("Playbook reference", lists.into())]).collect()
}

/// Returns the file name of a page or a module: `std-node.html`.
pub(super) fn file_of(name: &str) -> String {
    format!("{}.html", name.replace('/', "-"))
}

/// Returns the file name of a playbook. It has a prefix, because a module can have the same name.
pub(super) fn playbook_file(name: &str) -> String {
    format!("playbook-{}", file_of(name))
}

/// Returns the link to a verb.
fn link_to(verb: &VerbDoc) -> String {
    format!("{}#{}", file_of(&verb.module), anchor(&verb.name))
}

/// Renders a heading with its anchor. The content is HTML.
fn heading(level: u8, name: &str, content: &str) -> String {
    format!("<h{level} id=\"{}\">{content}</h{level}>\n", anchor(name))
}

/// Renders a row of a list: a link, and what it leads to.
fn row(to: &str, name: &str, about: &str) -> String {
    format!("<li><a href=\"{to}\">{}</a> <span>{}</span></li>\n", inline(name), inline(about))
}

/// Renders a list of rows.
fn list(rows: impl Iterator<Item = String>) -> String {
    format!("<ul class=list>\n{}</ul>\n", rows.collect::<String>())
}

impl HtmlPage {
    /// Returns the complete page, with its menu.
    fn html(&self, contents: &Contents) -> String {
        let HtmlPage { file, title, body } = self;
        let link = |to: &str, name: &str| {
            let here = if to == file { " aria-current=page" } else { "" };
            format!("<li><a href=\"{to}\"{here}>{name}</a></li>\n")
        };
        let mut menu = String::new();
        let parts = sections(body).into_iter().filter(|part| part.is_main);
        let links: Vec<String> = parts.map(|part| link(&format!("#{}", part.id), &part.title)).collect();
        if (2..=MAX_SECTIONS).contains(&links.len()) {
            menu += &format!("<p>On this page</p>\n<ul>\n{}</ul>\n", links.concat());
        }
        for (group, pages) in contents {
            let links: String = pages.iter().map(|(file, title, _)| link(file, &inline(title))).collect();
            menu += &format!("<p>{}</p>\n<ul>\n{links}</ul>\n", escaped(group));
        }
        format!(
            include_str!("page.html"),
            title = title,
            style = include_str!("style.css"),
            body = body,
            menu = menu,
            version = env!("CARGO_PKG_VERSION")
        )
    }
}

/// A part of a page that begins with a heading.
struct Section<'b> {
    /// Whether the heading has the second level, below the title of the page.
    is_main: bool,
    id: &'b str,
    /// The heading as HTML without tags.
    title: String,
    /// The text as HTML.
    text: &'b str,
}

/// Splits a page at its headings. Headings without an anchor are left out, with their text.
fn sections(body: &str) -> Vec<Section<'_>> {
    let parts = body.split("<h").filter_map(|part| {
        let (level, part) = part.split_once(" id=\"")?;
        let (id, part) = part.split_once("\">")?;
        let (title, part) = part.split_once("</h")?;
        let (_, text) = part.split_once('>')?;
        Some(Section { is_main: level == "2", id, title: without_tags(title), text })
    });
    parts.collect()
}

/// Removes the tags from HTML.
fn without_tags(html: &str) -> String {
    let mut parts = html.split('<');
    let first = parts.next().unwrap_or_default().to_string();
    parts.filter_map(|part| part.split_once('>')).fold(first, |text, (_, part)| text + part)
}

/// Returns the words of a section, each once, for the search.
fn searched(section: &Section) -> String {
    // Without the spaces, the last word of a cell and the first one of the next cell would become one word.
    let text = format!("{} {}", section.title, without_tags(&section.text.replace('<', " <"))).to_lowercase();
    let text = ENTITIES.iter().fold(text, |text, (_, entity)| text.replace(entity, " "));
    let words = text.split(|c: char| !c.is_alphanumeric() && !"-_./".contains(c));
    let words: BTreeSet<&str> = words.map(|word| word.trim_matches(['-', '.', '/'])).collect();
    words.into_iter().collect::<Vec<_>>().join(" ")
}

/// Renders the start page: what kup is, all pages, and the search, which shows its results in their place.
fn start(all: &[HtmlPage], contents: &Contents) -> String {
    let mut out = format!("<div id=start>\n<h1>kup</h1>\n{}", markdown(START, ""));
    for (group, pages) in contents {
        let rows = pages.iter().map(|(file, title, about)| row(file, title, about));
        out += &format!("<h2>{}</h2>\n{}", escaped(group), list(rows));
    }
    out += "</div>\n<ul id=found class=list hidden>\n";
    for (other, page) in pages::other_names() {
        let file = address(&page);
        let words = other.replace('-', " ");
        out +=
            &format!("<li data-text=\"\"><a href=\"{file}\">{} ({words})</a></li>\n", escaped(page.title()));
    }
    for HtmlPage { file, title, body } in all {
        for section in sections(body) {
            let link = format!("<a href=\"{file}#{}\">{}</a>", section.id, section.title);
            out += &format!("<li data-text=\"{}\">{link} <span>{title}</span></li>\n", searched(&section));
        }
    }
    out + &format!("</ul>\n<script>\n{SEARCH}</script>\n")
}

fn playbooks(reference: &FullReference) -> String {
    list(reference.playbooks.iter().map(|one| row(&playbook_file(&one.name), &one.name, &one.title)))
}

fn verbs(reference: &FullReference) -> String {
    let module = |module: &Module| {
        let link = format!("<a href=\"{}\">{}</a>", file_of(module.name), module.name);
        let about =
            inline(module.about.replace('\n', " ").split_inclusive(". ").next().unwrap_or_default().trim());
        let rows = module.verbs.iter().map(|verb| row(&link_to(verb), &verb.name, &verb.first_sentence()));
        format!("{}<p>{about}</p>\n{}", heading(2, module.name, &link), list(rows))
    };
    reference.modules.iter().map(module).collect()
}

fn words() -> String {
    let row = |word: &Word| {
        format!("<li><code>{}</code> <span>{}</span></li>\n", escaped(word.name), inline(&word.doc))
    };
    let mut out = String::new();
    for words in vocabulary::words().chunk_by(|one, next| one.kind == next.kind) {
        let title = format!("{}s", words[0].kind);
        out += &(heading(2, &title, &title) + &list(words.iter().map(row)));
    }
    out
}

fn module(module: &Module) -> String {
    let mut out = heading(1, module.name, module.name) + &markdown(&module.about, "");
    if !stdlib::PRELUDE.contains(&module.name) {
        out += &code(&format!("use {}", module.name));
    }
    out.extend(module.verbs.iter().map(verb));
    // Without an anchor, the search leaves the source out.
    out + "<h2>Source</h2>\n" + &code(module.text.trim_end())
}

/// Renders a block of kup code.
fn code(text: &str) -> String {
    format!("<pre>{}</pre>\n", painted(text))
}

fn verb(verb: &VerbDoc) -> String {
    let link = format!("<a href=\"#{}\"><code>{}</code></a>", anchor(&verb.name), escaped(&verb.name));
    let mut out = heading(2, &verb.name, &link);
    out.extend(verb.effect.as_ref().map(|effect| format!("<p><small>{effect}</small></p>\n")));
    out + &markdown(&verb.doc, "") + &params(&verb.params, false) + &code(&verb.header)
}

fn params(params: &[Param], with_doc: bool) -> String {
    if params.is_empty() {
        return String::new();
    }
    let purpose = if with_doc { "<th>description" } else { "" };
    let mut out = format!("<div class=wide><table><tr><th>parameter<th>type<th>default{purpose}</tr>\n");
    let cell = |code: &str| format!("<td><code>{}</code>", escaped(code));
    for param in params {
        let name = if param.named { format!("{}=", param.name) } else { param.name.clone() };
        let default = param.default.as_deref().map_or("<td>required".to_string(), cell);
        let doc = if with_doc { format!("<td>{}", inline(&param.doc)) } else { String::new() };
        out += &format!("<tr>{}{}{default}{doc}</tr>\n", cell(&name), cell(&param.ty));
    }
    out + "</table></div>\n"
}

fn playbook(playbook: &PlaybookDoc) -> String {
    let lead = format!("<p class=lead>{}</p>\n", escaped(&playbook.title));
    let out = heading(1, &playbook.name, &playbook.name) + &lead + &markdown(&about(&playbook.doc), "");
    out + &params(&playbook.params, true) + "<h2>Source</h2>\n" + &code(playbook.text.trim_end())
}

/// Converts the comment at the start of a playbook to Markdown. Indented lines become code blocks, because
/// they are commands.
fn about(text: &str) -> String {
    let is_command = |line: &str| line.starts_with("   ");
    let lines: Vec<&str> = text.lines().collect();
    let blocks = lines.chunk_by(|line, next| is_command(line) == is_command(next)).map(|lines| {
        // A line that ends with a sentence or has an address also ends its paragraph.
        let is_last = |line: &str| line.ends_with('.') || line.contains("://");
        let end = |line: &str| if is_last(line) && !is_command(line) { "\n\n" } else { "\n" };
        let text: String = lines.iter().flat_map(|line| [line.trim(), end(line)]).collect();
        if is_command(lines[0]) { format!("\n```sh\n{text}```\n\n") } else { text }
    });
    blocks.collect()
}

fn codes() -> String {
    let mut out = String::new();
    for page in explanations() {
        let title = format!("<a href=\"#{}\">{}</a> {}", anchor(page.code), page.code, inline(page.title()));
        let body = page.text.split_once('\n').map_or("", |(_, body)| body);
        out += &(heading(2, page.code, &title) + &markdown(body, ""));
    }
    out
}

/// Renders a single line of Markdown without a paragraph around it.
fn inline(text: &str) -> String {
    let html = markdown(text, "");
    let html = html.trim();
    html.strip_prefix("<p>").and_then(|h| h.strip_suffix("</p>")).unwrap_or(html).to_string()
}

/// Renders Markdown as HTML, with anchors for headings and syntax highlighting for kup code. `from` is the path in the
/// repository at which relative links start.
fn markdown(text: &str, from: &str) -> String {
    let mut parsed = parse(text, from);
    let mut events = Vec::new();
    let mut anchors = Vec::new();
    while let Some(event) = parsed.next() {
        match event {
            Event::Start(Tag::CodeBlock(kind)) => {
                let (language, code) = code_block(kind, &mut parsed);
                let (language, note) = language.split_once(' ').unwrap_or((&language, ""));
                let shown = if language == "kup" { painted(&code) } else { escaped(&code) };
                let class = if note.starts_with("wrong") { " class=wrong" } else { "" };
                events.push(Event::Html(format!("<pre{class}>{shown}</pre>\n").into()));
            }
            Event::Start(Tag::Heading { level, .. }) => {
                let end = Event::End(TagEnd::Heading(level));
                let content: Vec<Event> = parsed.by_ref().take_while(|event| *event != end).collect();
                let id = unique_anchor(&content, &mut anchors);
                events.push(Event::Html(format!("<{level} id=\"{id}\">").into()));
                events.extend(content.into_iter().chain([end]));
            }
            event => events.push(event),
        }
    }
    let mut out = String::with_capacity(text.len() * 2);
    html::push_html(&mut out, events.into_iter());
    // Wide tables scroll inside a box.
    out.replace("<table>", "<div class=wide><table>").replace("</table>", "</table></div>")
}

/// Parses Markdown, and gives its links their addresses in the site.
fn parse<'t>(text: &'t str, from: &str) -> impl Iterator<Item = Event<'t>> {
    // Whether the current link leads to a file that the site does not have. Only its text is shown.
    let mut is_plain = false;
    Parser::new_ext(text, Options::ENABLE_TABLES).filter_map(move |event| match event {
        Event::Start(Tag::Link { link_type, dest_url, title, id }) => {
            let address = target(from, &dest_url).address;
            is_plain = address.is_none();
            address.map(|to| Event::Start(Tag::Link { link_type, dest_url: to.into(), title, id }))
        }
        Event::End(TagEnd::Link) if is_plain => None,
        Event::Html(html) if html.starts_with("<!--") => None,
        // The texts contain no other HTML, so anything that looks like HTML is shown as text.
        Event::Html(html) | Event::InlineHtml(html) => Some(Event::Text(html)),
        event => Some(event),
    })
}

/// Returns the anchor of a heading, and adds it to those of its page. GitHub numbers equal headings in the same way.
fn unique_anchor(heading: &[Event], anchors: &mut Vec<String>) -> String {
    let texts = heading.iter().map(|event| match event {
        Event::Text(text) | Event::Code(text) => text.as_ref(),
        _ => "",
    });
    let anchor = anchor(&texts.collect::<String>());
    let before = anchors.iter().filter(|known| **known == anchor).count();
    anchors.push(anchor.clone());
    if before == 0 { anchor } else { format!("{anchor}-{before}") }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns all parts of a text between two marks.
    fn between<'t>(text: &'t str, from: &str, to: &str) -> Vec<&'t str> {
        text.split(from).skip(1).filter_map(|rest| rest.split(to).next()).collect()
    }

    #[test]
    fn every_verb_playbook_word_and_code_has_its_place_and_every_link_leads_somewhere() {
        let reference = FullReference::shipped();
        let files = files(&reference);
        let mut places = BTreeSet::new();
        for (name, html) in &files {
            assert!(places.insert(name.clone()), "{name} is there twice");
            for id in between(html, " id=\"", "\"") {
                assert!(places.insert(format!("{name}#{id}")), "{name}#{id} is there twice");
            }
            for id in between(html, " id=", ">").into_iter().filter(|id| !id.starts_with('"')) {
                places.insert(format!("{name}#{}", id.split(' ').next().unwrap()));
            }
        }
        for verb in reference.verbs() {
            assert!(places.contains(&link_to(verb)), "{}", verb.name);
        }
        for playbook in &reference.playbooks {
            assert!(places.contains(&playbook_file(&playbook.name)), "{}", playbook.name);
        }
        let mut links = 0;
        for (name, html) in &files {
            for link in between(html, "<a href=\"", "\"") {
                links += 1;
                if link.starts_with("https://") {
                    continue;
                }
                let whole = if link.starts_with('#') { format!("{name}{link}") } else { link.to_string() };
                assert!(places.contains(&whole), "{name}: {link}");
            }
        }
        assert!(links > 200, "{links}");
    }

    #[test]
    fn a_page_asks_nobody_for_anything() {
        for (name, html) in files(&FullReference::shipped()) {
            for mark in ["src=", "@import", "url(", "<link", "fetch(", "XMLHttp", "<iframe"] {
                assert!(!html.contains(mark), "{name} has `{mark}`");
            }
            assert!(html.starts_with("<!doctype html>") && html.ends_with("</html>\n"), "{name}");
        }
    }

    #[test]
    fn what_looks_like_html_is_shown_and_code_has_its_colors() {
        assert_eq!(inline("a <b> `<c>`"), "a &lt;b&gt; <code>&lt;c&gt;</code>");
        assert_eq!(
            markdown("```kup\ndrain # <x>\n```", ""),
            "<pre>drain <span class=c># &lt;x&gt;</span></pre>\n"
        );
        assert_eq!(markdown("## A `b` c\n", ""), "<h2 id=\"a-b-c\">A <code>b</code> c</h2>\n");
    }

    #[test]
    fn anchors_are_those_of_github() {
        for (heading, expected) in [
            ("The plan's `--json`, in short", "the-plans---json-in-short"),
            ("ssh cannot reach a node", "ssh-cannot-reach-a-node"),
            ("snapshot_first", "snapshot_first"),
        ] {
            assert_eq!(anchor(&heading.replace('`', "")), expected);
        }
        let twice = markdown("## A\n\n## A\n", "");
        assert_eq!(twice, "<h2 id=\"a\">A</h2>\n<h2 id=\"a-1\">A</h2>\n");
    }

    #[test]
    fn links_lead_to_pages_of_the_site_and_others_are_only_text() {
        let text = "[hosts](requirements.md#roles) and [tests](../tests/main.rs)";
        let html = "<p><a href=\"requirements.html#roles\">hosts</a> and tests</p>\n";
        assert_eq!(markdown(text, "docs/drains.md"), html);
    }

    #[test]
    fn the_search_knows_the_words_of_each_section() {
        let body = "<h1 id=\"a\">A</h1>\n<p>one</p>\n<h2 id=\"b\">B <code>c</code></h2>\n<table><td>Two<td>w3: &lt;two&gt;</table>";
        let found: Vec<(bool, &str, String, String)> =
            sections(body).iter().map(|s| (s.is_main, s.id, s.title.clone(), searched(s))).collect();
        let expected = [
            (false, "a", "A".to_string(), " a one".to_string()),
            (true, "b", "B c".to_string(), " b c two w3".to_string()),
        ];
        assert_eq!(found, expected);
        let files = files(&FullReference::shipped());
        let (_, start) = files.iter().find(|(name, _)| name == "index.html").unwrap();
        for place in [
            "std-node.html#drain",
            "codes.html#k0203",
            "playbook-std-os-patch.html#",
            "requirements.html#ssh-and-sudo",
        ] {
            assert!(start.contains(&format!("<a href=\"{place}")), "the search cannot find {place}");
        }
    }
}
