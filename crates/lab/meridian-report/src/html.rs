//! A report as one HTML file, which fetches nothing and runs no script.

use maud::{DOCTYPE, Markup, PreEscaped, html};

/// Wraps the body of a report into a page. `style` adds to the common style sheet.
pub fn document(title: &str, style: &'static str, body: Markup) -> String {
    finish(html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) }
                style { (PreEscaped(include_str!("style.css"))) (PreEscaped(style)) }
            }
            body { main { (body) } }
        }
    })
}

/// Returns a table that scrolls if it is too wide.
pub fn table(class: Option<&str>, heads: &[&str], rows: Markup) -> Markup {
    html! {
        div.wide { table class=[class] {
            @if !heads.is_empty() { thead { tr { @for head in heads { th { (head) } } } } }
            tbody { (rows) }
        } }
    }
}

/// Replaces the characters that HTML and XML do not allow, not even escaped.
pub(crate) fn finish(markup: Markup) -> String {
    let is_forbidden = |c: char| {
        c.is_control() && !matches!(c, '\n' | '\r' | '\t') || matches!(c, '\u{fffe}' | '\u{ffff}')
    };
    markup.into_string().replace(is_forbidden, "\u{fffd}")
}
