//! The documentation as static HTML pages. No page loads anything from elsewhere. The start page has a search over all
//! sections, which works without a server.

use std::collections::BTreeSet;

use dsl::explanation::explanations;
use dsl::vocabulary::{self, LanguageWord};
use maud::{Html, ToHtml, html};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::links::target;
use super::pages::{self, ManualPage, PageGroup, anchor};
use super::paint::painted;
use super::{FullReference, ModuleDoc, ParamDoc, PlaybookDoc, VerbDoc, code_block};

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

/// The entities that maud and pulldown-cmark write. The search must not index their names.
const ENTITIES: [&str; 4] = ["&amp;", "&lt;", "&gt;", "&quot;"];

/// A page of the site, without its menu.
struct HtmlPage {
    file: String,
    title: String,
    /// Rendered HTML, which the menu and the search split into sections.
    body: String,
}

/// Returns the name and the content of each file.
pub(crate) fn files(reference: &FullReference) -> Vec<(String, String)> {
    let page = |file: String, title: &str, body: Html| HtmlPage {
        file,
        title: title.to_string(),
        body: body.into_string(),
    };
    let mut all = Vec::new();
    all.extend(pages::all().map(|one| page(file_of(one.name), one.title(), markdown(one.text, one.path))));
    let lists = [playbooks(reference), verbs(reference), words(), codes()];
    for ((file, title, _), body) in LISTS.iter().zip(lists) {
        all.push(page(file.to_string(), title, html! { (page_title(title)) (body) }));
    }
    for one in &reference.playbooks {
        all.push(page(playbook_file(&one.name), &one.name, playbook(one)));
    }
    all.extend(reference.modules.iter().map(|one| page(file_of(one.name), one.name, module(one))));
    let contents = contents();
    all.push(page(file_of("index"), "Documentation", start(&all, &contents)));
    all.into_iter().map(|page| (page.file.clone(), page.html(&contents).into_string())).collect()
}

/// Returns the link to a page or a section.
fn address(page: &ManualPage) -> String {
    let file = file_of(page.name);
    if page.is_section() { format!("{file}#{}", anchor(page.title())) } else { file }
}

/// The groups of pages, each with its title. A page has its file, its title, and a few words about its use.
type TableOfContents = Vec<(&'static str, Vec<(String, &'static str, &'static str)>)>;

/// Returns the pages that the menu and the start page list.
fn contents() -> TableOfContents {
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

/// Renders the title of a page with its anchor.
fn page_title(name: &str) -> Html {
    html! { h1 id=(anchor(name)) { (name) } "\n" }
}

/// Renders the heading of a section with its anchor.
fn heading(name: &str, content: impl ToHtml) -> Html {
    html! { h2 id=(anchor(name)) { (content) } "\n" }
}

/// Renders a row of a list: a link, and what it leads to.
fn row(to: &str, name: &str, about: &str) -> Html {
    html! { li { a href=(to) { (inline(name)) } " " span { (inline(about)) } } "\n" }
}

/// Renders a list of rows.
fn list(rows: impl Iterator<Item = Html>) -> Html {
    html! { ul class="list" { "\n" @for row in rows { (row) } } "\n" }
}

impl HtmlPage {
    /// Returns the complete page, with its menu.
    fn html(&self, contents: &TableOfContents) -> Html {
        html! {
            (Html::from_already_escaped_const("<!doctype html>\n"))
            html lang="en" { "\n"
                head { "\n"
                    meta charset="utf-8"; "\n"
                    meta name="viewport" content="width=device-width, initial-scale=1"; "\n"
                    title { (self.title) " - kup" } "\n"
                    style { "\n" (Html::from_already_escaped_const(include_str!("style.css"))) } "\n"
                } "\n"
                body { "\n"
                    header {
                        a href="index.html" { "kup" } " " a href="#menu" { "Menu" } "\n"
                        form action="index.html" {
                            input type="search" name="q" placeholder="Search" aria-label="Search";
                        }
                    } "\n"
                    div class="columns" { "\n"
                        main { "\n" (Html::from_already_escaped(self.body.clone())) } "\n"
                        nav id="menu" { "\n" (self.menu(contents)) } "\n"
                    } "\n"
                    footer { "kup " (env!("CARGO_PKG_VERSION")) } "\n"
                } "\n"
            } "\n"
        }
    }

    /// Renders the links to the sections of this page, and to all pages.
    fn menu(&self, contents: &TableOfContents) -> Html {
        let link = |to: &str, name: Html| {
            let current = (to == self.file).then_some("page");
            html! { li { a href=(to) aria-current=[current] { (name) } } "\n" }
        };
        let mut parts = sections(&self.body);
        parts.retain(|part| part.is_main);

        html! {
            @if (2..=MAX_SECTIONS).contains(&parts.len()) {
                p { "On this page" } "\n"
                ul { "\n" @for part in &parts { (link(&format!("#{}", part.id), part.title_html())) } } "\n"
            }
            @for (group, pages) in contents {
                p { (group) } "\n"
                ul { "\n" @for (file, title, _) in pages { (link(file, inline(title))) } } "\n"
            }
        }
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

impl Section<'_> {
    fn title_html(&self) -> Html {
        Html::from_already_escaped(self.title.clone())
    }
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
    let text = ENTITIES.iter().fold(text, |text, entity| text.replace(entity, " "));
    let words = text.split(|c: char| !c.is_alphanumeric() && !"-_./".contains(c));
    let words: BTreeSet<&str> = words.map(|word| word.trim_matches(['-', '.', '/'])).collect();
    words.into_iter().collect::<Vec<_>>().join(" ")
}

/// Renders the start page: what kup is, all pages, and the search, which shows its results in their place.
fn start(all: &[HtmlPage], contents: &TableOfContents) -> Html {
    html! {
        div id="start" { "\n"
            h1 { "kup" } "\n"
            (markdown(START, ""))
            @for (group, pages) in contents {
                h2 { (group) } "\n"
                (list(pages.iter().map(|(file, title, about)| row(file, title, about))))
            }
        } "\n"
        ul id="found" class="list" hidden { "\n"
            @for (other, page) in pages::other_names() {
                li data-text="" { a href=(address(&page)) { (page.title()) " (" (other.replace('-', " ")) ")" } } "\n"
            }
            @for page in all {
                @for section in sections(&page.body) {
                    li data-text=(searched(&section)) {
                        a href={ (page.file) "#" (section.id) } { (section.title_html()) } " "
                        span { (page.title) }
                    } "\n"
                }
            }
        } "\n"
        script { "\n" (Html::from_already_escaped_const(SEARCH)) } "\n"
    }
}

fn playbooks(reference: &FullReference) -> Html {
    list(reference.playbooks.iter().map(|one| row(&playbook_file(&one.name), &one.name, &one.title)))
}

fn verbs(reference: &FullReference) -> Html {
    html! {
        @for module in &reference.modules {
            @let about = module.about.replace('\n', " ");
            (heading(module.name, html! { a href=(file_of(module.name)) { (module.name) } }))
            p { (inline(about.split_inclusive(". ").next().unwrap_or_default().trim())) } "\n"
            (list(module.verbs.iter().map(|verb| row(&link_to(verb), &verb.name, &verb.first_sentence()))))
        }
    }
}

fn words() -> Html {
    let row =
        |word: &LanguageWord| html! { li { code { (word.name) } " " span { (inline(&word.doc)) } } "\n" };
    html! {
        @for words in vocabulary::words().chunk_by(|one, next| one.kind == next.kind) {
            @let title = format!("{}s", words[0].kind);
            (heading(&title, &title))
            (list(words.iter().map(row)))
        }
    }
}

fn module(module: &ModuleDoc) -> Html {
    html! {
        (page_title(module.name))
        (markdown(&module.about, ""))
        @if !stdlib::PRELUDE.contains(&module.name) { (code(&format!("use {}", module.name))) }
        @for one in &module.verbs { (verb(one)) }
        (source(module.text))
    }
}

/// Renders the source of a module or a playbook. Without an anchor, the search leaves it out.
fn source(text: &str) -> Html {
    html! { h2 { "Source" } "\n" (code(text.trim_end())) }
}

/// Renders a block of kup code.
fn code(text: &str) -> Html {
    html! { pre { (painted(text)) } "\n" }
}

fn verb(verb: &VerbDoc) -> Html {
    html! {
        (heading(&verb.name, html! { a href={ "#" (anchor(&verb.name)) } { code { (verb.name) } } }))
        @if let Some(effect) = &verb.effect { p { small { (effect) } } "\n" }
        (markdown(&verb.doc, ""))
        (params(&verb.params, false))
        (code(&verb.header))
    }
}

fn params(params: &[ParamDoc], with_doc: bool) -> Html {
    if params.is_empty() {
        return Html::default();
    }
    html! {
        div class="wide" {
            table {
                tr { th { "parameter" } th { "type" } th { "default" } @if with_doc { th { "description" } } } "\n"
                @for param in params {
                    tr {
                        td { code { (param.name) @if param.named { "=" } } }
                        td { code { (param.ty) } }
                        td { @if let Some(default) = &param.default { code { (default) } } @else { "required" } }
                        @if with_doc { td { (inline(&param.doc)) } }
                    } "\n"
                }
            }
        } "\n"
    }
}

fn playbook(playbook: &PlaybookDoc) -> Html {
    html! {
        (page_title(&playbook.name))
        p class="lead" { (playbook.title) } "\n"
        (markdown(&about(&playbook.doc), ""))
        (params(&playbook.params, true))
        (source(playbook.text))
    }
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

fn codes() -> Html {
    html! {
        @for page in explanations() {
            (heading(page.code, html! { a href={ "#" (anchor(page.code)) } { (page.code) } " " (inline(page.title())) }))
            (markdown(page.text.split_once('\n').map_or("", |(_, body)| body), ""))
        }
    }
}

/// Renders a single line of Markdown without a paragraph around it.
fn inline(text: &str) -> Html {
    let html = markdown(text, "").into_string();
    let html = html.trim();
    Html::from_already_escaped(
        html.strip_prefix("<p>").and_then(|h| h.strip_suffix("</p>")).unwrap_or(html).to_string(),
    )
}

/// Renders Markdown as HTML, with anchors for headings and syntax highlighting for kup code. `from` is the path in the
/// repository at which relative links start.
fn markdown(text: &str, from: &str) -> Html {
    let mut parsed = parse(text, from);
    let mut events = Vec::new();
    let mut anchors = Vec::new();
    while let Some(event) = parsed.next() {
        match event {
            Event::Start(Tag::CodeBlock(kind)) => {
                let (language, code) = code_block(kind, &mut parsed);
                let (language, note) = language.split_once(' ').unwrap_or((&language, ""));
                let shown = if language == "kup" { painted(&code) } else { code.to_html() };
                let class = note.starts_with("wrong").then_some("wrong");
                events.push(Event::Html(html! { pre class=[class] { (shown) } "\n" }.into_string().into()));
            }
            Event::Start(Tag::Heading { level, classes, attrs, .. }) => {
                let end = Event::End(TagEnd::Heading(level));
                let content: Vec<Event> = parsed.by_ref().take_while(|event| *event != end).collect();
                let id = Some(unique_anchor(&content, &mut anchors).into());
                events.push(Event::Start(Tag::Heading { level, id, classes, attrs }));
                events.extend(content.into_iter().chain([end]));
            }
            event => events.push(event),
        }
    }
    let mut out = String::with_capacity(text.len() * 2);
    pulldown_cmark::html::push_html(&mut out, events.into_iter());
    // Wide tables scroll inside a box.
    Html::from_already_escaped(
        out.replace("<table>", "<div class=\"wide\"><table>").replace("</table>", "</table></div>"),
    )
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
        assert_eq!(inline("a <b> `<c>`").into_string(), "a &lt;b&gt; <code>&lt;c&gt;</code>");
        assert_eq!(
            markdown("```kup\ndrain # <x>\n```", "").into_string(),
            "<pre>drain <span class=\"c\"># &lt;x&gt;</span></pre>\n"
        );
        assert_eq!(markdown("## A `b` c\n", "").into_string(), "<h2 id=\"a-b-c\">A <code>b</code> c</h2>\n");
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
        assert_eq!(twice.into_string(), "<h2 id=\"a\">A</h2>\n<h2 id=\"a-1\">A</h2>\n");
    }

    #[test]
    fn links_lead_to_pages_of_the_site_and_others_are_only_text() {
        let text = "[hosts](requirements.md#roles) and [tests](../tests/main.rs)";
        let html = "<p><a href=\"requirements.html#roles\">hosts</a> and tests</p>\n";
        assert_eq!(markdown(text, "docs/drains.md").into_string(), html);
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
