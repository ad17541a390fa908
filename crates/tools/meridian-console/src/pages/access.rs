//! From a denied call to the statement that denied it.

use kms_types::{Region, Timestamp};
use maud::{Markup, html};

use crate::{
    caller::Refusal,
    deployment::{Explanation, PolicyTrace, Question, Refused, StatementTrace},
    events::Search,
    form::address,
    pages::{
        key::{calls, search_warnings},
        layout::{Life, Page, Tab, short_name},
    },
    questions::is_about_key,
};

/// What is asked, and the answer.
pub(crate) struct Answer {
    pub(crate) region: Region,
    pub(crate) question: Question,
    pub(crate) explanation: Result<Explanation, Refused>,
    /// Statements that can be shown: source, name and index, and the text.
    pub(crate) texts: Vec<(String, String, usize, String)>,
}

/// What the page shows.
pub(crate) struct Shown<'a> {
    pub(crate) said: &'a str,
    /// The text that was pasted has no refusal in it, or no key.
    pub(crate) trouble: Option<&'a str>,
    /// Which key it may have been, by name, where the refusal does not say.
    pub(crate) which: Vec<(String, String)>,
    pub(crate) question: Question,
    pub(crate) regions: Vec<Region>,
    pub(crate) region: Option<Region>,
    pub(crate) answer: Option<&'a Answer>,
    pub(crate) denied: Result<Search, Refusal>,
    pub(crate) time: Timestamp,
}

/// The page.
pub(crate) fn page(shown: &Shown<'_>) -> Page {
    let main = html! {
        @match shown.answer {
            Some(answer) => (verdict(answer)),
            None => header.story {
                div {
                    h1 { "Why was it denied?" }
                    p {
                        "Paste the error message to find the policy statement that caused it."
                    }
                }
            },
        }
        @if let Some(trouble) = shown.trouble {
            p.trouble { (trouble) }
        }
        @if !shown.which.is_empty() {
            div #which.chips {
                @for (name, arn) in &shown.which {
                    a   .button
                        href=({
                            address(
                                "/access",
                                &[
                                    ("who", &shown.question.principal),
                                    ("what", &shown.question.action),
                                    ("key", arn),
                                ],
                            )
                        })
                    { (name) }
                }
            }
        }
        section #ask.columns {
            form.card.form method="get" action="/access" {
                label {
                    span { "Error message" }
                    textarea
                        name="said"
                        rows="5"
                        placeholder="User: arn:aws:iam::000000000000:user/ann is not authorized to perform: kms:Decrypt on resource: …"
                    { (shown.said) }
                }
                button.go { "Find the statement" }
            }
            (question(shown))
        }
        section #denied {
            h2 { "Recent denials" }
            (search_warnings(shown.denied.as_ref().ok()))
            div.card {
                @match &shown.denied {
                    Ok(found) if !found.events.is_empty() => (calls(&found.events, shown.time, true)),
                    Ok(found) if found.is_cut_off => p.hint {
                        "No denials were found, but not all records were searched."
                    },
                    Ok(_) => p.hint { "No denials in the retained audit records." },
                    Err(refusal) => p.hint { "The records could not be searched: " (refusal.to_string()) },
                }
            }
        }
    };
    Page {
        title: "Access".into(),
        tab: Tab::Access,
        main,
        life: Life::Still,
    }
}

/// The same by fields, for who has no log.
fn question(shown: &Shown<'_>) -> Markup {
    let asked = &shown.question;
    let context: Vec<String> = asked
        .context
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    html! {
        form.card.form method="get" action="/access" {
            label {
                span { "Principal" }
                input
                    name="who"
                    value=(asked.principal)
                    placeholder="arn:aws:iam::000000000000:user/ann";
            }
            label {
                span { "Action" }
                input name="what" value=(asked.action) placeholder="kms:Decrypt";
            }
            label {
                span { "Key" }
                input
                    name="key"
                    value=(asked.key.as_deref().unwrap_or_default())
                    placeholder="alias/payments";
            }
            label {
                span { "Region" }
                select name="in" {
                    @for region in &shown.regions {
                        option selected[shown.region.as_ref() == Some(region)] { (region) }
                    }
                }
            }
            label {
                span { "Condition keys" }
                textarea name="context" rows="2" placeholder="kms:EncryptionContext:Tenant=blue" {
                    (context.join("\n"))
                }
            }
            button { "Evaluate" }
        }
    }
}

fn verdict(answer: &Answer) -> Markup {
    let Answer {
        region,
        question,
        explanation,
        ..
    } = answer;
    let explanation = match explanation {
        Ok(explanation) => explanation,
        Err(refused) => {
            return html! {
                header.story {
                    div {
                        h1 { "The request could not be evaluated." }
                        p { (refused.0) }
                    }
                }
            };
        }
    };
    let who = short_name(&explanation.caller);
    let verb = if explanation.is_allowed {
        "may"
    } else {
        "may not"
    };
    let key = explanation.resource.as_str();
    let policy = address(
        "/policy",
        &[
            ("key", key),
            ("in", region.as_str()),
            ("who", &explanation.caller),
            ("what", &question.action),
        ],
    );
    html! {
        header #verdict.story {
            div {
                h1 { (who) " " (verb) " " (question.action.trim_start_matches("kms:")) " in " (region) "." }
                p { "Because " (explanation.reason) "." }
                @if key != "*" {
                    p {
                        a href={ "/keys/" (key.rsplit('/').next().unwrap_or(key)) "?in=" (region) } {
                            code { (key) }
                        }
                    }
                }
            }
            @if !explanation.is_allowed && key != "*" && is_about_key(&question.action) && !is_denied(explanation) {
                a.button.go href=(policy) { "Allow it…" }
            }
        }
        section #statements {
            h2 { "Evaluated policies" }
            @for policy in &explanation.policies {
                (one_policy(answer, policy, explanation.is_allowed))
            }
            @if explanation.policies.is_empty() {
                p.hint { "No policy applies." }
            }
        }
    }
}

/// Then another statement would not help.
fn is_denied(explanation: &Explanation) -> bool {
    let statements = explanation
        .policies
        .iter()
        .flat_map(|policy| &policy.statements);
    statements
        .clone()
        .any(|statement| statement.effect == "Deny" && statement.missed.is_none())
}

fn one_policy(answer: &Answer, policy: &PolicyTrace, is_allowed: bool) -> Markup {
    let kind = match policy.source.as_str() {
        "resource" => "Key policy",
        "identity" => "Identity policy",
        "boundary" => "Permissions boundary",
        _ => "Session policy",
    };
    html! {
        div.card.policy {
            h3 {
                (kind)
                " "
                code { (policy.name) }
            }
            ol {
                @for (index, statement) in policy.statements.iter().enumerate() {
                    (one_statement(answer, policy, index, statement, is_allowed))
                }
            }
            @if policy.statements.is_empty() {
                p.hint { "It has no statement." }
            }
        }
    }
}

fn one_statement(
    answer: &Answer,
    policy: &PolicyTrace,
    index: usize,
    statement: &StatementTrace,
    is_allowed: bool,
) -> Markup {
    let applies = statement.missed.is_none();
    // The one that people look for.
    let decides = applies && (statement.effect == "Deny" || is_allowed);
    let is_it = |(source, name, at, _): &&(String, String, usize, String)| {
        *source == policy.source && *name == policy.name && *at == index
    };
    let text = answer.texts.iter().find(is_it).map(|(.., text)| text);
    html! {
        li.decides[decides].denies[decides && statement.effect == "Deny"] {
            b { (statement.effect) }
            " "
            @if let Some(sid) = &statement.sid {
                code { (sid) }
                " "
            }
            span {
                @match &statement.missed {
                    Some(missed) => { "does not apply: " (missed) }
                    None => "applies",
                }
            }
            @if let Some(text) = text {
                details open[decides] {
                    summary { "Statement " (index + 1) }
                    pre { (text) }
                }
            }
        }
    }
}
