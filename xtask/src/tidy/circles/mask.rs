//! Rust source with its comments and literals blanked, line by line as long as before. Whatever is
//! counted afterwards needs no parser: braces are braces. Knows nothing of the language beyond
//! that.

/// Returns as many lines as `source`, with spaces for comments, strings and characters.
pub(crate) fn masked(mut source: &str) -> String {
    let mut code = String::new();
    while let Some(first) = source.chars().next() {
        let is_in_name = code.ends_with(|c: char| c.is_alphanumeric() || c == '_');
        let length = match first {
            '/' if source.starts_with("//") => source.find('\n').unwrap_or(source.len()),
            '/' if source.starts_with("/*") => block_comment(source),
            '"' => string(source),
            '\'' => character(source),
            _ if is_in_name => 0,
            _ => raw_string(source),
        };
        let (text, rest) = source
            .split_at_checked(length.max(first.len_utf8()))
            .unwrap_or((source, ""));
        code.extend(
            text.chars()
                .map(|c| if length == 0 || c == '\n' { c } else { ' ' }),
        );
        source = rest;
    }
    code
}

/// Block comments nest.
fn block_comment(text: &str) -> usize {
    let mut depth = 0_usize;
    let mut at = 0;
    while let Some(rest) = text.get(at..).filter(|rest| !rest.is_empty()) {
        let step = match () {
            () if rest.starts_with("/*") => {
                depth += 1;
                2
            }
            () if rest.starts_with("*/") => {
                depth -= 1;
                2
            }
            () => rest.chars().next().map_or(1, char::len_utf8),
        };
        at += step;
        if depth == 0 {
            return at;
        }
    }
    text.len()
}

fn string(text: &str) -> usize {
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        match c {
            '"' if !escaped => return at + 1,
            '\\' => escaped = !escaped,
            _ => escaped = false,
        }
    }
    text.len()
}

/// `'a'` and `'\n'`; a lifetime is code.
fn character(text: &str) -> usize {
    let mut chars = text.char_indices().skip(1);
    match chars.next() {
        Some((_, '\\')) => {
            let end = chars.skip(1).find(|(_, c)| *c == '\'');
            end.map_or(text.len(), |(at, _)| at + 1)
        }
        Some(_) => match chars.next() {
            Some((at, '\'')) => at + 1,
            _ => 0,
        },
        None => 0,
    }
}

/// `r"..."`, `r#"..."#`, also of bytes.
fn raw_string(text: &str) -> usize {
    let Some(rest) = text.strip_prefix("br").or_else(|| text.strip_prefix('r')) else {
        return 0;
    };
    let hashes = rest.len() - rest.trim_start_matches('#').len();
    let start = text.len() - rest.len() + hashes + 1;
    if !rest.get(hashes..).is_some_and(|rest| rest.starts_with('"')) {
        return 0;
    }
    let end = format!("\"{}", "#".repeat(hashes));
    let body = text.get(start..).unwrap_or_default();
    body.find(&end)
        .map_or(text.len(), |at| start + at + end.len())
}

#[cfg(test)]
mod tests {
    use super::masked as code;

    #[test]
    fn comments_and_literals_are_blank_and_lines_keep_their_places() {
        assert_eq!(code("a // {\nb"), "a     \nb");
        assert_eq!(code("a /* { /* \n */ } */ b"), "a         \n         b");
        assert_eq!(code("f(\"{\\\"\", '{', '\\'')"), "f(     ,    ,     )");
        assert_eq!(code("r#\"\"{\"# br\"{\" \"é\" x"), "                  x");
    }

    #[test]
    fn lifetimes_and_names_are_code() {
        let source = "fn bar<'a>(r: &'a str) -> Option<&'a str> { four }";
        assert_eq!(code(source), source);
    }
}
