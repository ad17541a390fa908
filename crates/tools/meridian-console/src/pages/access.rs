//! From a denied request to the statement that denied it.

use kms_types::{Region, Timestamp};
use maud::{Markup, html};

use crate::{
    access::{Explanation, Inquiry, PolicyTrace},
    events::{ENOUGH, Event},
    form::{Form, address},
    pages::{
        key::search_results,
        layout::{Life, Page, Tab, short_name},
    },
};

/// `who` is the console's own principal, which can open only the keys of its account.
pub(crate) fn page(
    inquiry: &Inquiry,
    asked: &Form,
    who: &str,
    regions: &[Region],
    time: Timestamp,
) -> Page {
    let Inquiry {
        denial,
        matches,
        event,
        replay,
        recent,
    } = inquiry;
    let main = html! {
        @match replay {
            Some((command, Ok(explanation))) => (verdict(inquiry, explanation, command, who)),
            Some((_, Err(why))) => {
                header.story { div { h1 { "The request could not be evaluated." } p { (why) } } }
                @if let Some(id) = event {
                    form #which.line method="get" action="/access" {
                        input type="hidden" name="event" value=(id);
                        label { "Its key " input name="key" placeholder="alias/payments"; }
                        button { "Evaluate with this key" }
                    }
                }
            }
            None if matches.len() > 1 => {
                header.story { h1 { (matches.len()) " different requests got this message. Which one?" } }
                div #which.card { table.list { tbody { @for event in matches.iter().take(ENOUGH) { (choice(event)) } } } }
            }
            None => header.story { div {
                h1 { "Why was it denied?" }
                p { "Paste the error message to find the policy statement that caused it." }
            } },
        }
        @if asked.get("said").is_some() && denial.is_none() {
            p.trouble { "That text contains no denial. Expected: `User: … is not authorized to perform: …`." }
        }
        section #ask.columns {
            form.card.form method="get" action="/access" {
                label {
                    span { "Error message" }
                    textarea name="said" rows="5" placeholder="User: … is not authorized to perform: …" {
                        (asked.get("said").unwrap_or_default())
                    }
                }
                button.go { "Find the statement" }
            }
            (question(inquiry, asked, regions))
        }
        section #denied {
            h2 { "Recent denials" @if let Some(denial) = denial { small { "of " (short_name(&denial.who)) } } }
            (search_results(recent.as_ref().map_err(ToString::to_string), time, true))
        }
    };
    Page {
        title: "Access".into(),
        tab: Tab::Access,
        main,
        life: Life::Still,
    }
}

fn choice(event: &Event) -> Markup {
    html! { tr {
        td { (Timestamp::from_millis(event.at_ms).to_rfc3339()) br; small { "in " (event.region) " from " (event.from) } }
        td { code { (event.parameters) } }
        td.do { a.button href=(address("/access", &[("event", &event.id)])) { "Explain" } }
    } }
}

/// The form for a request that has no record.
fn question(inquiry: &Inquiry, asked: &Form, regions: &[Region]) -> Markup {
    let denial = inquiry.denial.as_ref();
    let fields = [
        (
            "Principal",
            "who",
            denial.map(|it| &*it.who),
            "role/app, or an ARN",
        ),
        (
            "Action",
            "what",
            denial.map(|it| &*it.action),
            "kms:Decrypt",
        ),
        (
            "Resource",
            "key",
            denial.and_then(|it| it.resource.as_deref()),
            "alias/payments, or an ARN",
        ),
    ];
    html! {
        form.card.form method="get" action="/access" {
            @for (label, name, pasted, example) in fields {
                label { span { (label) } input name=(name) value=[pasted.or(asked.get(name))] placeholder=(example); }
            }
            label {
                span { "Region" }
                select name="in" {
                    option value="" { "That of the ARN, or the first" }
                    @for region in regions { option selected[asked.get("in") == Some(region.as_str())] { (region) } }
                }
            }
            label {
                span { "Conditions" }
                textarea name="context" rows="2" placeholder="kms:EncryptionContext:Tenant=blue" {
                    (asked.all("context").next().unwrap_or_default())
                }
            }
            button { "Evaluate" }
        }
    }
}

fn verdict(inquiry: &Inquiry, explanation: &Explanation, command: &str, who: &str) -> Markup {
    let Explanation {
        caller,
        action,
        resource,
        region,
        allowed,
        reason,
        ..
    } = explanation;
    let was_denied = inquiry.event.is_some() || inquiry.denial.is_some();
    let is_partial = inquiry
        .recent
        .as_ref()
        .map_or(true, |search| search.is_cut_off);
    let is_ours = resource.split(':').nth(4) == who.split(':').nth(4);
    let key = resource.split_once(":key/").map(|(_, id)| id);
    let fix = [
        ("key", &**resource),
        ("in", region.as_str()),
        ("who", caller),
        ("what", action),
    ];
    let sentence = html! {
        (short_name(caller)) @if *allowed { " may " } @else { " may not " }
        (action.trim_start_matches("kms:")) " in " (region) "."
    };
    html! {
        header #verdict.story {
            div {
                @if explanation.differs_from_record || *allowed && was_denied {
                    h1 { "The cause of this denial is unknown." }
                    p {
                        "The replay does not show it: " (sentence)
                        " A policy has changed since, or an assumption is wrong."
                    }
                } @else {
                    h1 { (sentence) }
                    p { "Because " (reason) "." }
                }
                p { @match key {
                    Some(id) if is_ours => a href={ "/keys/" (id) "?in=" (region) } { code { (resource) } },
                    _ => { "On " code { (resource) } },
                } }
            }
            // Without its record, a denial may have a cause that the replay lacks.
            @if explanation.key_policy_can_allow && (inquiry.event.is_some() || !was_denied) && is_ours {
                a.button.go href=(address("/policy", &fix)) { "Allow it…" }
            }
        }
        section #assumed {
            h2 { "Assumptions" }
            ul {
                @if was_denied { li { "the policies were the same as now" } }
                @if inquiry.event.is_none() && was_denied {
                    li {
                        "the message has all that matters, because "
                        @if is_partial { "the audit logs could not be searched in full" }
                        @else { "it has no audit record" }
                    }
                } @else if inquiry.denial.is_some() && is_partial {
                    li { "it is the one matching request among the records that could be searched" }
                }
                @if !was_denied { li { "the request has only the conditions that you gave" } }
                @for assumption in &explanation.assumptions { li { (assumption) } }
            }
            p.hint { code.command { (command) } }
        }
        section #statements {
            h2 { "Evaluated policies" }
            @for policy in &explanation.policies { (one_policy(policy, *allowed, key.is_some())) }
            @if explanation.policies.is_empty() { p.hint { "No policy applies." } }
        }
    }
}

fn one_policy(policy: &PolicyTrace, is_allowed: bool, is_of_key: bool) -> Markup {
    let kind = match policy.source.as_str() {
        "resource" if is_of_key => "Key policy",
        "resource" => "Resource policy",
        "identity" => "Identity policy",
        "boundary" => "Permissions boundary",
        _ => "Session policy",
    };
    html! {
        div.card.policy {
            h3 { (kind) " " code { (policy.name) } }
            ol {
                @for (statement, number) in policy.statements.iter().zip(1..) {
                    @let decides = match (is_allowed, statement.effect == "Allow") {
                        (false, true) => statement.misses_condition,
                        _ => statement.missed.is_none(),
                    };
                    li.decides[decides].denies[decides && !is_allowed] {
                        b { (statement.effect) } " "
                        @if let Some(sid) = &statement.sid { code { (sid) } " " }
                        @match &statement.missed {
                            Some(missed) => { "does not apply: " (missed) }
                            None => "applies",
                        }
                        @if let Some(text) = &statement.text {
                            details open[decides] { summary { "Statement " (number) } pre { (text) } }
                        }
                    }
                }
            }
            @if policy.statements.is_empty() { p.hint { "It has no statement." } }
        }
    }
}
