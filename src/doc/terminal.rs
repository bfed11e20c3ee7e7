//! Formats a page for a terminal: headings, paragraphs, lists, tables and code. After a link comes the command that
//! prints its target. Addresses on the web are listed at the end, because they are long.

use indexmap::IndexSet;
use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag, TagEnd};

use super::code_block;
use super::links::target;
use super::pages::ManualPage;
use super::paint::colored;
use crate::layout::{padded, prose_rows, width_of};
use crate::style::{BOLD, CYAN, DIM, RESET};

/// The number of columns before the text below a heading.
const INDENT: usize = 2;
/// The space between the columns of a table.
const GAP: &str = "  ";
/// The maximum length of a line, because longer ones are hard to read.
const MAX_WIDTH: usize = 100;
/// A space at which no line may end.
const NO_BREAK_SPACE: &str = "\u{a0}";
/// The maximum length of code that stays on one line.
const MAX_UNBROKEN: usize = 30;

/// Returns the length of a line on this terminal.
pub(crate) fn width() -> usize {
    let size = rustix::termios::tcgetwinsize(std::io::stdout());
    let columns = size.map_or(0, |size| usize::from(size.ws_col));
    if columns == 0 { MAX_WIDTH } else { columns.min(MAX_WIDTH) }
}

/// Formats a page. Only lines of code, and tables with very long words, can be longer than `width`.
pub(crate) fn formatted(page: &ManualPage, width: usize) -> String {
    let mut writer = TerminalWriter { path: page.path, width, indent: INDENT, ..TerminalWriter::default() };
    let mut events = Parser::new_ext(page.text, Options::ENABLE_TABLES);
    while let Some(event) = events.next() {
        match event {
            Event::Start(Tag::CodeBlock(kind)) => writer.code_block(code_block(kind, &mut events)),
            Event::Start(tag) => writer.start(tag),
            Event::End(tag) => writer.end(tag),
            Event::Html(text) if text.starts_with("<!--") => {}
            Event::Text(text) | Event::Html(text) | Event::InlineHtml(text) => {
                writer.words(&text, writer.style)
            }
            Event::Code(text) if writer.style.is_empty() => writer.inline_code(&text, CYAN),
            Event::Code(text) => writer.inline_code(&text, writer.style),
            Event::SoftBreak | Event::HardBreak => writer.text.push(' '),
            Event::Rule => writer.gap(),
            // The options of the parser exclude all other events.
            _ => {}
        }
    }
    writer.list_addresses();
    writer.out.replace(NO_BREAK_SPACE, " ")
}

#[derive(Default)]
struct TerminalWriter {
    /// The path of the page.
    path: &'static str,
    width: usize,
    out: String,
    /// The current paragraph, heading, item or cell.
    text: String,
    /// The color of its words.
    style: &'static str,
    /// The number of columns before each line.
    indent: usize,
    /// The end of the indentation of the next line, such as `- `.
    mark: String,
    /// The open lists. A numbered list has the number of its next item.
    lists: Vec<Option<u64>>,
    /// The finished rows of the current table, and the cells of its current row.
    rows: Vec<Vec<String>>,
    cells: Vec<String>,
    /// The destination of the current link, and where its text begins.
    link: Option<(String, usize)>,
    /// The addresses on the web.
    addresses: IndexSet<String>,
}

impl TerminalWriter {
    fn start(&mut self, tag: Tag<'_>) {
        match tag {
            Tag::Paragraph => self.gap(),
            Tag::Heading { level, .. } => {
                self.gap();
                self.indent = if level > HeadingLevel::H2 { INDENT } else { 0 };
                self.style = BOLD;
            }
            Tag::BlockQuote(_) => self.indent += INDENT,
            Tag::List(first) => {
                // The text of the item that contains this list.
                self.flush();
                if self.lists.is_empty() {
                    self.gap();
                }
                self.lists.push(first);
            }
            Tag::Item => {
                self.mark = match self.lists.last_mut() {
                    Some(Some(number)) => {
                        *number += 1;
                        format!("{}. ", *number - 1)
                    }
                    Some(None) | None => "- ".to_string(),
                };
                self.indent += self.step();
            }
            Tag::TableHead | Tag::Strong => self.style = BOLD,
            Tag::Link { dest_url, .. } => self.link = Some((dest_url.to_string(), self.text.len())),
            _ => {}
        }
    }

    fn end(&mut self, tag: TagEnd) {
        match tag {
            TagEnd::Paragraph => self.flush(),
            TagEnd::Heading(_) => {
                self.flush();
                self.indent = INDENT;
                self.style = "";
            }
            TagEnd::BlockQuote(_) => self.indent -= INDENT,
            TagEnd::List(_) => drop(self.lists.pop()),
            TagEnd::Item => {
                self.flush();
                self.indent -= self.step();
            }
            TagEnd::TableCell => self.cells.push(std::mem::take(&mut self.text)),
            TagEnd::TableHead | TagEnd::TableRow => {
                self.rows.push(std::mem::take(&mut self.cells));
                self.style = "";
            }
            TagEnd::Strong => self.style = "",
            TagEnd::Table => self.table(),
            TagEnd::Link => self.end_link(),
            _ => {}
        }
    }

    /// Returns how far the items of the current list are indented. The numbers of a list are aligned on the right.
    fn step(&self) -> usize {
        if matches!(self.lists.last(), Some(Some(_))) { "1. ".len() } else { "- ".len() }
    }

    /// Adds text in a color.
    fn words(&mut self, text: &str, style: &str) {
        let text = text.replace('\n', " ");
        self.text += &if style.is_empty() { text } else { format!("{style}{text}{RESET}") };
    }

    fn inline_code(&mut self, code: &str, style: &str) {
        let code = format!("`{code}`");
        let space = if code.len() > MAX_UNBROKEN { " " } else { NO_BREAK_SPACE };
        self.words(&code.replace(' ', space), style);
    }

    fn end_link(&mut self) {
        let Some((link, start)) = self.link.take() else { return };
        let shown = target(self.path, &link).in_terminal;
        if shown.is_empty() || self.text[start..].contains(&shown) {
            return;
        }
        if shown.contains("://") {
            let number = self.addresses.insert_full(shown).0 + 1;
            self.words(&format!(" [{number}]"), DIM);
        } else {
            self.words(" (", "");
            self.inline_code(&shown, CYAN);
            self.words(")", "");
        }
    }

    /// Separates two blocks with an empty line.
    fn gap(&mut self) {
        if !self.out.is_empty() && !self.out.ends_with("\n\n") {
            self.out.push('\n');
        }
    }

    /// Writes the current text.
    fn flush(&mut self) {
        let text = std::mem::take(&mut self.text);
        if !text.trim().is_empty() {
            for line in prose_rows(&text, self.width.saturating_sub(self.indent)) {
                self.line(&line);
            }
        }
    }

    fn line(&mut self, line: &str) {
        let mark = std::mem::take(&mut self.mark);
        let spaces = self.indent.saturating_sub(mark.len());
        self.out.push_str(format!("{:spaces$}{mark}{line}", "").trim_end());
        self.out.push('\n');
    }

    fn code_block(&mut self, (language, code): (String, String)) {
        self.flush();
        self.gap();
        let code = if language.split(' ').next() == Some("kup") { colored(&code) } else { code };
        code.lines().for_each(|line| self.line(&format!("  {line}")));
    }

    fn table(&mut self) {
        let rows = std::mem::take(&mut self.rows);
        let widths = column_widths(&rows, self.width.saturating_sub(self.indent));
        self.gap();
        let split =
            |row: &Vec<String>| row.iter().zip(&widths).map(|(cell, max)| prose_rows(cell, *max)).collect();
        let rows: Vec<Vec<Vec<String>>> = rows.iter().map(split).collect();
        // Without empty lines, it is hard to see where a long row ends.
        let has_long_rows = rows.iter().flatten().any(|cell| cell.len() > 2);
        for (i, cells) in rows.iter().enumerate() {
            if has_long_rows && i > 1 {
                self.gap();
            }
            for n in 0..cells.iter().map(Vec::len).max().unwrap_or(0) {
                let mut line = String::new();
                for (cell, width) in cells.iter().zip(&widths) {
                    let part = cell.get(n).map_or("", String::as_str);
                    line.push_str(&padded(part, width + GAP.len()));
                }
                self.line(&line);
            }
            if i == 0 {
                let lines: Vec<String> = widths.iter().map(|width| "-".repeat(*width)).collect();
                self.line(&format!("{DIM}{}{RESET}", lines.join(GAP)));
            }
        }
    }

    /// Lists the addresses on the web.
    fn list_addresses(&mut self) {
        self.gap();
        for (i, address) in std::mem::take(&mut self.addresses).into_iter().enumerate() {
            self.line(&format!("{DIM}[{}] {address}{RESET}", i + 1));
        }
    }
}

/// Returns the widths of the columns of a table. If the table is too wide, its widest columns become narrower, but not
/// narrower than their longest words.
fn column_widths(rows: &[Vec<String>], width: usize) -> Vec<usize> {
    let count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let widest = |column: usize, measure: &dyn Fn(&str) -> usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|cell| measure(cell)).max().unwrap_or(0)
    };
    let longest_word = |cell: &str| cell.split(' ').map(width_of).max().unwrap_or(0);
    let least: Vec<usize> = (0..count).map(|column| widest(column, &longest_word)).collect();
    let mut widths: Vec<usize> = (0..count).map(|column| widest(column, &width_of)).collect();
    let space = width.saturating_sub(GAP.len() * count.saturating_sub(1));
    while widths.iter().sum::<usize>() > space {
        let shrinkable = (0..count).filter(|column| widths[*column] > least[*column]);
        let Some(column) = shrinkable.max_by_key(|column| widths[*column]) else { break };
        widths[column] -= 1;
    }
    widths
}

#[cfg(test)]
mod tests {

    use super::*;

    /// Returns the text without its colors.
    fn shown(text: &'static str, width: usize) -> String {
        let page = ManualPage { name: "x", path: "docs/x.md", text };
        anstream::adapter::strip_str(&formatted(&page, width)).to_string()
    }

    #[test]
    fn a_page_is_readable_without_its_marks() {
        let text = "# Title\n\nSee [lines](json.md) and `kup why` for\n[more](https://a.example).\n\n## Part\n\n\
                    - one **two** three four\n- five\n  1. six\n\n\
                    | a | b |\n| --- | --- |\n| `x` | long words here |\n\n```sh\nkup plan   # all\n```\n";
        let expected = "\
Title

  See lines (`kup doc json`)
  and `kup why` for more [1].

Part

  - one two three four
  - five
    1. six

  a    b
  ---  ---------------
  `x`  long words here

    kup plan   # all

  [1] https://a.example
";
        assert_eq!(shown(text, 30), expected);
    }

    #[test]
    fn a_wide_table_gets_narrower_columns_and_space_between_its_rows() {
        let text = "| a | b |\n| --- | --- |\n| x | one two three |\n| y | four |\n";
        let expected = "  a  b\n  -  -----\n  x  one\n     two\n     three\n\n  y  four\n";
        assert_eq!(shown(text, 10).trim_end(), expected.trim_end());
    }
}
