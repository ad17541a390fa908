//! Text that fits a terminal, and cannot control it.

use kms_os::table::escape_text;

/// The width of the narrowest terminal in common use.
pub const COLUMNS: usize = 79;
const MAX_BRIEF_CHARS: usize = 360;

/// Wraps the start of a long text. The report's files have all of it.
pub fn brief(text: &str, indent: &str) -> String {
    let start: String = text.chars().take(MAX_BRIEF_CHARS).collect();
    let rest = if start.len() < text.len() {
        " ... (more in the report)"
    } else {
        ""
    };
    wrapped(&(escape_text(&start) + rest), indent)
}

/// The text in lines that fit, all but the first after `indent`.
pub fn wrapped(text: &str, indent: &str) -> String {
    let begin = text.len() - text.trim_start().len();
    let mut lines = vec![text.get(..begin).unwrap_or_default().to_owned()];
    for word in text.split_whitespace() {
        let is_full = |line: &String| line.chars().count() + word.chars().count() >= COLUMNS;
        if lines.last().is_some_and(is_full) {
            lines.push(indent.to_owned());
        }
        if let Some(line) = lines.last_mut() {
            if !line.trim().is_empty() {
                line.push(' ');
            }
            line.push_str(word);
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_are_wrapped_between_words() {
        assert_eq!(wrapped("  one two", "    "), "  one two");
        let long = wrapped(&format!("  {}", "word ".repeat(40)), "    ");
        let lines: Vec<&str> = long.lines().collect();
        assert_eq!(lines.len(), 3);
        assert!(lines.iter().all(|line| line.len() <= COLUMNS));
        assert!(lines[0].starts_with("  word") && lines[1].starts_with("    word"));
    }
}
