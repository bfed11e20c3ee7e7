//! Fits texts and tables to the width of a terminal, and to its characters. The texts can have the colors of
//! [`crate::style`].

use std::borrow::Cow;

use unicode_width::UnicodeWidthChar;

use crate::style::{CYAN, RESET};

/// The symbols of kup, and what a terminal without UTF-8 gets for each.
const SYMBOLS: [(char, &str); 9] = [
    ('✓', "+"),
    ('✗', "x"),
    ('→', "->"),
    ('…', "..."),
    ('↩', "<"),
    ('▸', ">"),
    ('»', ">"),
    ('━', "#"),
    ('─', "-"),
];

/// The beginnings of the commands with which a message can end after a colon, without backticks.
const COMMANDS: [&str; 8] = [
    "kup approve ",
    "kup plan ",
    "kup resume ",
    "kup rollback ",
    "kup run ",
    "kup upgrade ",
    "kubectl ",
    "systemctl ",
];

/// A column of text that is narrower than this is hard to read.
const NARROWEST_TEXT: usize = 24;

/// A column of names that is narrower than this tells them apart no more.
const NARROWEST_NAME: usize = 8;

/// The space between two columns.
const GAP: &str = "  ";

/// What the output can show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    width: usize,
    is_ascii: bool,
}

impl Layout {
    /// The layout of pipes and files, which changes no text.
    pub(crate) const UNLIMITED: Layout = Layout { width: usize::MAX, is_ascii: false };

    /// Creates the layout of a terminal.
    pub(crate) fn new(width: usize, is_ascii: bool) -> Layout {
        Layout { width: width.max(1), is_ascii }
    }

    /// Returns the number of columns.
    pub(crate) fn width(self) -> usize {
        self.width
    }

    /// Returns whether the terminal has no UTF-8.
    pub(crate) fn is_ascii(self) -> bool {
        self.is_ascii
    }

    /// Replaces the symbols that the terminal cannot show.
    pub(crate) fn symbols(self, text: &str) -> Cow<'_, str> {
        if !self.is_ascii || text.is_ascii() {
            return Cow::Borrowed(text);
        }

        let mut out = String::with_capacity(text.len());
        for c in text.chars() {
            match SYMBOLS.iter().find(|(symbol, _)| *symbol == c) {
                Some((_, ascii)) => out.push_str(ascii),
                None => out.push(c),
            }
        }
        Cow::Owned(out)
    }

    /// Returns `head`, and after it a text that wraps between words. Further rows begin below the first word.
    pub(crate) fn wrap(self, head: &str, text: &str) -> String {
        let head = self.symbols(head);
        self.hang(&head, text, width_of(&head))
    }

    /// Wraps each line of a text. Its further rows are indented a little more than the line.
    pub(crate) fn line(self, text: &str) -> String {
        let mut lines = Vec::new();
        for line in text.split('\n') {
            let (indent, rest) = line.split_at(line.len() - line.trim_start_matches(' ').len());
            lines.push(self.hang(indent, rest, indent.len() + GAP.len()));
        }
        lines.join("\n")
    }

    fn hang(self, head: &str, text: &str, indent: usize) -> String {
        let text = self.symbols(text);
        let rows = rows(&text, self.width.saturating_sub(width_of(head)), self.width.saturating_sub(indent));

        let mut out = head.to_string();
        for (index, row) in rows.iter().enumerate() {
            if index > 0 {
                out.truncate(out.trim_end_matches(' ').len());
                out.push('\n');
                // A long word gets the room of the indent, before the terminal has to break it.
                out.push_str(&" ".repeat(indent.min(self.width.saturating_sub(width_of(row)))));
            }
            out.push_str(row);
        }
        out
    }

    /// Cuts a line that needs more than so many columns, and marks the cut.
    pub(crate) fn shorten(self, text: &str, columns: usize) -> String {
        let text = self.symbols(text);
        if width_of(&text) <= columns {
            return text.into_owned();
        }

        let mark = self.symbols("…");
        let mut room = columns.saturating_sub(width_of(&mark));
        let mut out = String::new();
        for (piece, width) in pieces(&text) {
            if width > room {
                break;
            }
            room -= width;
            out.push_str(piece);
        }
        if width_of(&mark) <= columns {
            out.push_str(&mark);
        }
        if out.contains('\x1b') {
            out.push_str(RESET);
        }
        out
    }

    /// Returns one row with `right` at its right edge. `left` is shortened if necessary.
    pub(crate) fn spread(self, left: &str, right: &str) -> String {
        if right.is_empty() {
            return self.shorten(left, self.width);
        }
        if self.width == usize::MAX {
            return format!("{left}{GAP}{right}");
        }

        let right = self.symbols(right);
        let room = self.width.saturating_sub(width_of(&right) + GAP.len());
        format!("{}{GAP}{right}", padded(&self.shorten(left, room), room))
    }

    /// Aligns the columns of a table. The column with the index `flexible` wraps. If that is not enough, the
    /// columns after it are dropped, and then those before it are shortened.
    pub(crate) fn table<const N: usize>(
        self,
        indent: &str,
        table: &[[String; N]],
        flexible: usize,
    ) -> String {
        let mut widths = vec![0; N];
        for row in table {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = width_of(&self.symbols(cell)).max(*width);
            }
        }
        self.narrow(&mut widths, width_of(indent), flexible);

        let start = width_of(indent) + widths[..flexible].iter().sum::<usize>() + flexible * GAP.len();
        let mut lines = Vec::new();
        for row in table {
            let wrapped = rows(&self.symbols(&row[flexible]), widths[flexible], widths[flexible]);
            let mut cells = Vec::new();
            for (column, width) in widths.iter().enumerate() {
                let cell =
                    if column == flexible { wrapped[0].clone() } else { self.shorten(&row[column], *width) };
                cells.push(padded(&cell, *width));
            }
            lines.push(format!("{indent}{}", cells.join(GAP)).trim_end().to_string());

            for further in &wrapped[1..] {
                let start = start.min(self.width.saturating_sub(width_of(further)));
                lines.push(format!("{}{further}", " ".repeat(start)));
            }
        }
        lines.join("\n")
    }

    /// Reduces the widths of the columns of a table until it fits.
    fn narrow(self, widths: &mut Vec<usize>, indent: usize, flexible: usize) {
        let needed =
            |widths: &[usize]| indent + widths.iter().sum::<usize>() + (widths.len() - 1) * GAP.len();
        let wanted = widths[flexible];
        widths[flexible] = wanted.min(NARROWEST_TEXT);

        while needed(widths) > self.width && widths.len() > flexible + 1 {
            widths.pop();
        }
        for column in (0..flexible).rev() {
            let excess = needed(widths).saturating_sub(self.width);
            widths[column] -= excess.min(widths[column].saturating_sub(NARROWEST_NAME));
        }

        let others = needed(widths) - widths[flexible];
        widths[flexible] = wanted.min(self.width.saturating_sub(others).max(1));
    }

    /// Lists commands, each after its purpose. A command that does not fit there gets a line of its own, and is
    /// never broken.
    pub(crate) fn proposals(self, proposals: &[(String, String)]) -> String {
        let fits = |column: usize, command: &str| column + 2 * GAP.len() + width_of(command) <= self.width;
        let mut column = 0;
        for (purpose, command) in proposals {
            if fits(width_of(purpose), command) {
                column = column.max(width_of(purpose));
            }
        }

        let mut lines = Vec::new();
        for (purpose, command) in proposals {
            if width_of(purpose) <= column && fits(column, command) {
                lines.push(format!("{GAP}{}{GAP}{CYAN}{command}{RESET}", padded(purpose, column)));
            } else {
                lines.push(self.wrap(GAP, &format!("{purpose}:")));
                lines.push(format!("{GAP}{GAP}{CYAN}{command}{RESET}"));
            }
        }
        lines.join("\n")
    }
}

/// Returns the number of columns that a line needs. Colors need none.
pub(crate) fn width_of(text: &str) -> usize {
    pieces(text).map(|(_, width)| width).sum()
}

/// Adds spaces to a text until it has so many columns.
pub(crate) fn padded(text: &str, columns: usize) -> String {
    format!("{text}{}", " ".repeat(columns.saturating_sub(width_of(text))))
}

/// Returns the characters and the color codes of a text, each with its width.
fn pieces(mut text: &str) -> impl Iterator<Item = (&str, usize)> {
    std::iter::from_fn(move || {
        let (length, width) = match text.chars().next()? {
            '\x1b' => (text.find('m').map_or(1, |end| end + 1), 0),
            // The width of a tab depends on its place, and this is the largest one.
            '\t' => (1, 8),
            c => (c.len_utf8(), c.width().unwrap_or(0)),
        };
        let (piece, rest) = text.split_at(length);
        text = rest;
        Some((piece, width))
    })
}

/// Splits a line at its spaces. Code in backticks is one word, so that it can be copied. So is a command at the end.
fn words(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut start = 0;
    let mut is_code = false;
    for (at, c) in line.char_indices() {
        if c == '`' {
            is_code = !is_code && line[at + 1..].contains('`');
        } else if c == ' ' && !is_code {
            words.push(&line[start..at]);
            start = at + 1;
            if line[..at].ends_with(':') && COMMANDS.iter().any(|command| line[start..].starts_with(command))
            {
                break;
            }
        }
    }
    words.push(&line[start..]);
    words
}

/// Breaks a paragraph of the manual into at least one row. Any space can end a row, because its code can be very long.
pub(crate) fn prose_rows(text: &str, width: usize) -> Vec<String> {
    rows_of_words(text, width, width, |line| line.split(' ').collect())
}

/// Breaks a message into at least one row. The first row has `first` columns, and the others have `further`.
fn rows(text: &str, first: usize, further: usize) -> Vec<String> {
    rows_of_words(text, first, further, words)
}

/// Fills rows with the words into which `split` divides each line of a text.
fn rows_of_words(text: &str, first: usize, further: usize, split: fn(&str) -> Vec<&str>) -> Vec<String> {
    let mut rows: Vec<String> = Vec::new();
    for line in text.split('\n') {
        let mut row = String::new();
        let mut used = 0;
        for (index, word) in split(line).into_iter().enumerate() {
            let room = if rows.is_empty() { first } else { further };
            let width = width_of(word);
            if used > 0 && width > 0 && used + 1 + width > room {
                rows.push(row.trim_end_matches(' ').to_string());
                row.clear();
                used = 0;
            } else if index > 0 {
                row.push(' ');
                used += 1;
            }
            row.push_str(word);
            used += width;
        }
        rows.push(row);
    }

    // Each row ends its color, because other columns can follow it.
    let mut color = String::new();
    for row in &mut rows {
        row.insert_str(0, &color);
        color.clear();
        for (piece, _) in pieces(row) {
            if piece == RESET {
                color.clear();
            } else if piece.starts_with('\x1b') {
                color.push_str(piece);
            }
        }
        if !color.is_empty() {
            row.push_str(RESET);
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::style::RED;

    #[test]
    fn a_text_wraps_between_words_below_its_first_word() {
        let wrapped = Layout::new(22, false).wrap("Impact  ", "2 applications stop for 1m\n5 do not");
        assert_eq!(wrapped, "Impact  2 applications\n        stop for 1m\n        5 do not");
        assert_eq!(Layout::new(12, false).line("  one two three\nfour"), "  one two\n    three\nfour");
    }

    #[test]
    fn a_command_is_never_broken() {
        let wrapped = Layout::new(26, false).wrap("hint: ", "enter `kup resume --without w2` now");
        assert_eq!(wrapped, "hint: enter\n `kup resume --without w2`\n      now");
        let wrapped = Layout::new(26, false).line("after its repair: kubectl uncordon w2");
        assert_eq!(wrapped, "after its repair:\n  kubectl uncordon w2");

        let proposals = [("go on", "kup resume"), ("go back", "kup rollback --node w2")];
        let proposals = proposals.map(|(purpose, command)| (purpose.to_string(), command.to_string()));
        let lines = Layout::new(20, false).proposals(&proposals).replace(CYAN, "").replace(RESET, "");
        assert_eq!(lines, "  go on  kup resume\n  go back:\n    kup rollback --node w2");
    }

    #[test]
    fn a_paragraph_of_the_manual_can_break_inside_code() {
        assert_eq!(prose_rows("so: kubectl has `a b`", 6), ["so:", "kubectl", "has `a", "b`"]);
    }

    #[test]
    fn colors_need_no_room_and_wide_characters_need_two_columns() {
        let layout = Layout::new(5, false);
        assert_eq!(
            layout.wrap("", &format!("{RED}ab cd ef{RESET}")),
            format!("{RED}ab cd{RESET}\n{RED}ef{RESET}")
        );
        assert_eq!(layout.shorten("再起動再起動", 6), "再起…");
    }

    #[test]
    fn columns_are_aligned() {
        let rows = [["a", "bcd", "e"], ["abc", "b", ""], ["再", "b", "e"]].map(|row| row.map(str::to_string));
        assert_eq!(Layout::UNLIMITED.table("", &rows, 0), "a    bcd  e\nabc  b\n再   b    e");
    }

    #[test]
    fn a_table_wraps_one_column_and_then_drops_the_last_ones() {
        let table = [["workers", "w1 first, and then one at a time", "about 2m"].map(str::to_string)];
        let at = |width| Layout::new(width, false).table("  ", &table, 1);
        assert_eq!(at(80), "  workers  w1 first, and then one at a time  about 2m");
        assert_eq!(at(46), "  workers  w1 first, and then one at  about 2m\n           a time");
        assert_eq!(at(40), "  workers  w1 first, and then one at a\n           time");
    }

    #[test]
    fn a_terminal_without_utf8_gets_other_symbols_in_the_same_room() {
        assert_eq!(Layout::new(16, true).spread("✓ v1 → v2 on all nodes", "3s"), "+ v1 -> v...  3s");
    }

    #[test]
    fn a_pipe_gets_the_text_unchanged() {
        let text = format!("  ✓ {}  end ", "word ".repeat(100));
        assert_eq!(Layout::UNLIMITED.line(&text), text);
    }
}
