//! Searches the text of the pages for the words after `kup doc`.

use std::cmp::Reverse;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::code_block;
use super::pages::{self, ManualPage};

/// A match in a heading counts as much as so many in the text, because the whole section is about it.
const HEADING_WEIGHT: usize = 5;

/// A match on a page of the first group counts as much as so many on other pages.
const FIRST_GROUP_WEIGHT: usize = 3;

/// The length of an excerpt in words, and how many of them come before the match.
const EXCERPT_WORDS: usize = 18;
const WORDS_BEFORE: usize = 5;

/// A page that has the searched words.
pub(crate) struct SearchHit<'p> {
    pub(crate) page: &'p ManualPage,
    /// The heading of its best section.
    pub(crate) heading: String,
    /// A few words from this section.
    pub(crate) excerpt: String,
    score: usize,
}

/// A heading with the text below it.
#[derive(Default)]
struct Section {
    heading: String,
    /// Its paragraphs, items of lists, rows of tables and blocks of code, without the marks of Markdown.
    blocks: Vec<String>,
}

/// Returns the pages that have all words of a query in one heading or paragraph, the best page first.
pub(crate) fn search<'p>(pages: impl Iterator<Item = &'p ManualPage>, query: &str) -> Vec<SearchHit<'p>> {
    let query = query.to_lowercase();
    let terms: Vec<&str> = query.split_whitespace().collect();
    if terms.is_empty() {
        return Vec::new();
    }

    let mut hits: Vec<SearchHit<'p>> = pages.filter_map(|page| hit(page, &terms)).collect();

    // Most readers want to upgrade a cluster, which is the subject of the first group.
    let groups = pages::groups();
    for hit in &mut hits {
        if groups[0].pages.iter().any(|(page, _)| page.name == hit.page.name) {
            hit.score *= FIRST_GROUP_WEIGHT;
        }
    }
    hits.sort_by_key(|hit| Reverse(hit.score));
    hits
}

fn hit<'p>(page: &'p ManualPage, terms: &[&str]) -> Option<SearchHit<'p>> {
    let sections = sections(page.text);
    let scores: Vec<usize> = sections.iter().map(|section| section.score(terms)).collect();
    let (best, _) = sections.iter().zip(&scores).min_by_key(|(_, score)| Reverse(**score))?;
    let score = scores.iter().sum();
    if score == 0 {
        return None;
    }

    // If only the heading matches, the beginning of the section says what it is about.
    let block = best.blocks.iter().find(|block| has_all(block, terms)).or(best.blocks.first());
    let excerpt = block.map(|block| excerpt(block, terms[0])).unwrap_or_default();
    Some(SearchHit { page, heading: best.heading.clone(), excerpt, score })
}

impl Section {
    fn score(&self, terms: &[&str]) -> usize {
        let in_text = self.blocks.iter().filter(|block| has_all(block, terms)).count();
        if has_all(&self.heading, terms) { in_text + HEADING_WEIGHT } else { in_text }
    }
}

/// Splits a page at its headings. The addresses of links are not a part of the text.
fn sections(markdown: &str) -> Vec<Section> {
    let mut sections = Vec::new();
    let mut section = Section::default();
    let mut text = String::new();
    let mut events = Parser::new_ext(markdown, Options::ENABLE_TABLES);
    while let Some(event) = events.next() {
        match event {
            Event::Start(Tag::CodeBlock(kind)) => {
                let (language, code) = code_block(kind, &mut events);
                // Examples of JSON have words about any subject, and explain none of them.
                if language != "json" {
                    section.blocks.push(code);
                }
            }
            Event::Text(part) | Event::Code(part) => text += &part,
            Event::SoftBreak | Event::HardBreak | Event::Start(Tag::List(_)) => text.push(' '),
            Event::Start(Tag::TableCell) if !text.is_empty() => text += " | ",
            Event::End(TagEnd::Heading(_)) => {
                let next = Section { heading: std::mem::take(&mut text), blocks: Vec::new() };
                sections.push(std::mem::replace(&mut section, next));
            }
            Event::End(TagEnd::TableHead) => text.clear(),
            Event::End(TagEnd::Paragraph | TagEnd::Item | TagEnd::TableRow) => {
                section.blocks.push(std::mem::take(&mut text));
            }
            _ => {}
        }
    }
    sections.push(section);
    sections
}

/// Returns whether each term begins a word of a text. So `pdb` finds "PDBs", but `lane` does not find "plane". A
/// two-letter term must be a whole word, so that `HA` does not find "has".
fn has_all(text: &str, terms: &[&str]) -> bool {
    let text = text.to_lowercase();
    let begins_word = |place: usize| !text[..place].ends_with(char::is_alphanumeric);
    let ends_word = |place: usize| !text[place..].starts_with(char::is_alphanumeric);
    let is_match = |(place, term): (usize, &str)| {
        begins_word(place) && (term.len() > 2 || ends_word(place + term.len()))
    };
    terms.iter().all(|term| text.match_indices(term).any(is_match))
}

/// Returns the words around the first match of a term.
fn excerpt(block: &str, term: &str) -> String {
    let words: Vec<&str> = block.split_whitespace().collect();
    let place = words.iter().position(|word| has_all(word, &[term])).unwrap_or(0);
    let end = (place.saturating_sub(WORDS_BEFORE) + EXCERPT_WORDS).min(words.len());
    let start = end.saturating_sub(EXCERPT_WORDS);

    let before = if start > 0 { "... " } else { "" };
    let after = if end < words.len() { " ..." } else { "" };
    format!("{before}{}{after}", words[start..end].join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a line for each hit in two pages.
    fn found(query: &str) -> Vec<String> {
        let pages = [
            (
                "a",
                "# Drains\n\nThe control plane keeps **PDBs**.\n\nSee [more](budget.md).\n\n```json\n\"budget\"\n```\n",
            ),
            (
                "b",
                "# Rules\n\n## A PDB\n\nIt limits a drain.\n\n| key | use |\n| --- | --- |\n| `min` | the least |\n",
            ),
        ];
        let pages = pages.map(|(name, text)| ManualPage { name, path: "", text });
        let hits = search(pages.iter(), query);
        hits.iter().map(|hit| format!("{} / {} / {}", hit.page.name, hit.heading, hit.excerpt)).collect()
    }

    #[test]
    fn a_heading_counts_more_than_the_text() {
        assert_eq!(
            found("pdb"),
            ["b / A PDB / It limits a drain.", "a / Drains / The control plane keeps PDBs."]
        );
    }

    #[test]
    fn all_terms_must_begin_words_in_one_paragraph_or_row() {
        assert_eq!(found("least MIN"), ["b / A PDB / min | the least"]);
        for query in ["lane", "co", "control more", "budget", " "] {
            assert_eq!(found(query), [] as [&str; 0], "{query}");
        }
    }

    #[test]
    fn an_excerpt_has_the_words_around_the_match() {
        let block: Vec<String> = (0..40).map(|number| format!("w{number}")).collect();
        assert_eq!(excerpt(&block.join(" "), "w20"), format!("... {} ...", block[15..33].join(" ")));
    }
}
