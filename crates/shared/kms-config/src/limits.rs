//! Counts a file's structure before it is parsed. The parsers need about 100 bytes for a token and
//! 1 KiB for a table, so the size of a file alone does not bound their memory.

use toml_parser::{Source, lexer::TokenKind};

use crate::ContentError;

const MAX_TOKENS: usize = 1_000_000;
const MAX_TABLES: usize = 100_000;

pub(crate) fn check_toml(text: &str) -> Result<(), ContentError> {
    let mut starts_line = true;
    let tokens = Source::new(text).lex().map(|token| {
        let kind = token.kind();
        let opens_table = matches!(kind, TokenKind::Dot | TokenKind::LeftCurlyBracket)
            || starts_line && kind == TokenKind::LeftSquareBracket;
        starts_line = kind == TokenKind::Newline || starts_line && kind == TokenKind::Whitespace;
        (token.span().start(), opens_table)
    });
    check(text, tokens)
}

pub(crate) fn check_json(text: &str) -> Result<(), ContentError> {
    let mut in_string = false;
    let mut is_escaped = false;
    let tokens = text.bytes().enumerate().filter_map(|(offset, byte)| {
        in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        (!in_string && matches!(byte, b'{' | b'[' | b',' | b':')).then_some((offset, byte == b'{'))
    });
    check(text, tokens)
}

/// Takes the offset of each token, and whether it may open a table.
fn check(text: &str, tokens: impl Iterator<Item = (usize, bool)>) -> Result<(), ContentError> {
    let mut tables = 0;
    for (index, (offset, opens_table)) in tokens.enumerate() {
        tables += usize::from(opens_table);
        let (limit, unit) = match index {
            MAX_TOKENS.. => (MAX_TOKENS, "names, values and separators"),
            _ if tables > MAX_TABLES => (MAX_TABLES, "tables or objects"),
            _ => continue,
        };
        let reason = format!("the file has more than {limit} {unit}; shorten or split it");
        return Err(ContentError::new(text, offset, None, &reason));
    }
    Ok(())
}
