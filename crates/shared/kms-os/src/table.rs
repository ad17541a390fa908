//! Aligned columns for terminals. Cells may hold untrusted text, so control characters are escaped.

use std::fmt::{self, Display};

/// The side of its column that a cell is written at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Align {
    /// For text.
    Left,
    /// For numbers.
    Right,
}

/// Rows whose columns are as wide as their widest cell, with two spaces between them.
#[derive(Debug, Default)]
pub struct Table {
    indent: &'static str,
    alignments: Vec<Align>,
    lines: Vec<Line>,
}

#[derive(Debug)]
enum Line {
    Row(Vec<String>),
    Note(String),
}

impl Table {
    /// Creates an empty table. The last of `alignments` also applies to all further columns.
    pub fn new(indent: &'static str, alignments: &[Align]) -> Self {
        Self {
            indent,
            alignments: alignments.to_vec(),
            lines: Vec::new(),
        }
    }

    /// Adds a row.
    pub fn row(&mut self, cells: impl IntoIterator<Item = impl Display>) {
        let cells = cells.into_iter().map(|cell| escape_text(&cell.to_string()));
        self.lines.push(Line::Row(cells.collect()));
    }

    /// Adds a line that begins at the second column and does not affect any width.
    pub fn note(&mut self, text: &str) {
        self.lines.push(Line::Note(escape_text(text)));
    }

    fn widths(&self) -> Vec<usize> {
        let mut widths = Vec::new();
        for line in &self.lines {
            if let Line::Row(cells) = line {
                widths.resize(widths.len().max(cells.len()), 0);
                for (width, cell) in widths.iter_mut().zip(cells) {
                    *width = cell.chars().count().max(*width);
                }
            }
        }
        widths
    }
}

/// Writes each line with a line break after it.
impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let widths = self.widths();
        let pad = |(column, (cell, &width)): (usize, (&String, &usize))| match self
            .alignments
            .get(column)
            .or(self.alignments.last())
        {
            Some(Align::Right) => format!("{cell:>width$}  "),
            Some(Align::Left) | None => format!("{cell:width$}  "),
        };
        for line in &self.lines {
            let text = match line {
                Line::Row(cells) => cells.iter().zip(&widths).enumerate().map(pad).collect(),
                Line::Note(text) => " ".repeat(widths.first().map_or(0, |width| width + 2)) + text,
            };
            writeln!(f, "{}{}", self.indent, text.trim_end())?;
        }
        Ok(())
    }
}

/// Returns `text` with each control character as an escape, such as `\n` or `\u{1b}`.
pub fn escape_text(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match is_unsafe(character) {
            true => escaped.extend(character.escape_default()),
            false => escaped.push(character),
        }
    }
    escaped
}

/// Returns `true` for control characters, line and paragraph separators, and characters that change
/// the text direction.
pub fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Puts each item, escaped, on an indented line of its own, for the end of a message.
pub fn indented_lines(items: &[String]) -> String {
    let escaped = items.iter().map(|item| escape_text(item));
    escaped.map(|item| format!("\n  {item}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_a_cell_cannot_forge_a_line() {
        let mut table = Table::new(" ", &[Align::Left, Align::Right]);
        table.row(["é", "1", "22"]);
        table.note("a note");
        table.row(["a\nb", "333", "4"]);
        assert_eq!(
            table.to_string(),
            " é       1  22\n       a note\n a\\nb  333   4\n"
        );
    }
}
