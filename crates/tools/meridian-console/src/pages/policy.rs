//! A key policy while it is edited, and beside it who gains and loses what.

use kms_failover::replicas::access::{AccessEffect, AccessVerdict, AffectedCaller};
use kms_types::Region;
use maud::{Markup, html};

use crate::{
    deployment::Refused,
    form::address,
    keys::Key,
    pages::layout::{Life, Page, Tab, short_name},
};

/// What the page shows.
pub(crate) struct Shown<'a> {
    pub(crate) key: &'a Key,
    pub(crate) region: &'a Region,
    pub(crate) text: &'a str,
    /// The fingerprint of the policy that `text` would replace.
    pub(crate) base: Option<String>,
    pub(crate) effects: Result<AccessEffect, Refused>,
}

/// The page.
pub(crate) fn page(shown: &Shown<'_>) -> Page {
    let Shown {
        key,
        region,
        text,
        base,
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
                input type="hidden" name="base" value=[base];
                textarea.code name="Policy" rows="26" spellcheck="false" aria-label="Key policy" {
                    (text)
                }
                div.line {
                    button.go name="call" value="PutKeyPolicy" { "Save policy" }
                    button { "Preview" }
                }
            }
            div #effects.card {
                @match effects {
                    Ok(effect) => (access_effect(effect)),
                    Err(why) => p.trouble { (why) },
                }
            }
        }
    };
    Page {
        title: format!("Policy of {}", key.name()),
        tab: Tab::Keys,
        main,
        life: Life::Still,
    }
}

pub(crate) fn access_effect(effects: &AccessEffect) -> Markup {
    let sides = [
        ("gains", effects.widens, &effects.gains),
        ("loses", effects.narrows, &effects.losses),
    ];
    html! {
        div {
            @for (verb, verdict, callers) in sides {
                @match verdict {
                    AccessVerdict::No => p.hint { "Nobody " (verb) " access." },
                    AccessVerdict::Unknown => p.trouble { "It is not known whether anybody " (verb) " access." },
                    AccessVerdict::Yes => {
                        ul.changes {
                            @for caller in callers {
                                li title=(caller.principal) { (sentence(caller, verb)) }
                            }
                        }
                        p.hint { "These are examples, and others may be affected too." }
                    }
                }
            }
        }
    }
}

fn sentence(caller: &AffectedCaller, verb: &str) -> String {
    let actions = Vec::from_iter(
        caller
            .actions
            .iter()
            .map(|it| it.trim_start_matches("kms:")),
    );
    let when = String::from_iter(
        caller
            .when
            .iter()
            .map(|(key, value)| format!(", with {key}={value}")),
    );
    let limit = if caller.needs_iam {
        ", if IAM allows it"
    } else {
        ""
    };
    format!(
        "{} {verb} {}{when}{limit}",
        short_name(&caller.principal),
        actions.join(", ")
    )
}
