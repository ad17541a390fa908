//! A key policy while it is edited, and beside it who gains and loses what.

use kms_types::Region;
use maud::{Markup, html};

use crate::{
    deployment::Refused,
    form::address,
    keys::Key,
    pages::layout::{Life, Page, Tab, short_name},
    questions::{Effect, Effects},
};

/// What the page shows.
pub(crate) struct Shown<'a> {
    pub(crate) key: &'a Key,
    pub(crate) region: &'a Region,
    pub(crate) text: &'a str,
    pub(crate) effects: Result<Effects, Refused>,
}

/// The page.
pub(crate) fn page(shown: &Shown<'_>) -> Page {
    let Shown {
        key,
        region,
        text,
        effects,
    } = shown;
    let own = address("/policy", &[("key", &key.id), ("in", region.as_str())]);
    let main = html! {
        header.story {
            div {
                h1 {
                    "Key policy of "
                    a href={ "/keys/" (key.id) "?in=" (region) } { (key.name()) }
                    " in "
                    (region)
                }
                p {
                    "Edit the policy to preview its effects. Nothing changes until you save."
                }
            }
        }
        section #policy.columns {
            form.card.form method="post" action=(own) data-try="#effects" {
                input type="hidden" name="region" value=(region);
                input type="hidden" name="KeyId" value=(key.id);
                textarea.code name="Policy" rows="26" spellcheck="false" aria-label="Key policy" {
                    (text)
                }
                div.line {
                    button.go name="call" value="PutKeyPolicy" { "Save policy" }
                    button { "Preview" }
                }
            }
            div #effects { (beside(effects)) }
        }
    };
    Page {
        title: format!("Policy of {}", key.name()),
        tab: Tab::Keys,
        main,
        life: Life::Still,
    }
}

fn beside(effects: &Result<Effects, Refused>) -> Markup {
    let effects = match effects {
        Ok(effects) => effects,
        Err(refused) => {
            return html! {
                div.card {
                    p.trouble { (refused.0) }
                }
            };
        }
    };
    let changes = effects.changes();
    html! {
        div.card {
            @if let Some(why) = &effects.omitted {
                p.trouble { "Other users and roles were not checked: " (why) "." }
            }
            @if changes.is_empty() {
                p.hint { "No permissions change for the principals in this table." }
            } @else {
                ul.changes {
                    @for change in &changes {
                        li { (change) }
                    }
                }
            }
            div.wide {
                table.effects {
                    thead {
                        tr {
                            th {}
                            @for action in &effects.actions {
                                th scope="col" {
                                    span { (action) }
                                }
                            }
                        }
                    }
                    tbody {
                        @for (who, cells) in &effects.rows {
                            tr {
                                th scope="row" title=(who) { (short_name(who)) }
                                @for effect in cells { (cell(*effect)) }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// A sign and a word for who does not see it.
fn cell(effect: Effect) -> Markup {
    let (class, sign, says) = match (effect.before, effect.after) {
        (true, true) => ("ok", "●", "may"),
        (false, false) => ("no", "·", "may not"),
        (false, true) => ("gains", "+", "gains"),
        (true, false) => ("loses", "−", "loses"),
    };
    html! {
        td.(class) title=(says) {
            span aria-label=(says) role="img" { (sign) }
        }
    }
}
