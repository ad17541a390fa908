//! Numbers and callers, as every report about a loss writes them.

pub fn counted(count: u64, noun: &str) -> String {
    format!(
        "{} {noun}{}",
        number(count),
        if count == 1 { "" } else { "s" }
    )
}

pub fn number(count: u64) -> String {
    match count {
        0..1_000 => count.to_string(),
        _ => format!("{},{:03}", number(count / 1_000), count % 1_000),
    }
}

/// Leaves out what all identities of `account` have in common.
pub fn short_caller<'a>(principal: &'a str, account: &str) -> &'a str {
    principal
        .strip_prefix(&format!("arn:aws:iam::{account}:"))
        .unwrap_or(principal)
}
