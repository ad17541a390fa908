//! A report as one page that needs no other file and runs no script.

use kms_failover::{json::Lenient, mend::Step};
use maud::{Markup, html};
use meridian_report::html::document;

use super::{
    Fact, Finding, Report,
    words::{self, counted, number},
};

/// Items of a list that show without a click.
const OPEN_ITEMS: usize = 5;
/// The JSON has all.
const MOST_ITEMS: usize = 500;

pub(crate) fn render(report: &Report<'_>) -> String {
    let body = html! {
        (head(report))
        (not_judged(report))
        @if !report.causes.is_empty() { (overview(report)) }
        @for finding in &report.causes { (cause(report, finding)) }
        (limits(report))
        (fidelity(report))
    };
    let title = format!("Account {} without {}", report.account, report.lost);
    document(&title, include_str!("style.css"), body)
}

fn head(report: &Report<'_>) -> Markup {
    let totals = &report.totals;
    html! {
        h1 { (report.sentence) }
        p { (words::NOT_REPLAYED) }
        p.dim {
            "Failover to " (report.to) ". Account " (report.account) ", read at " (report.read_at)
            ". The records cover " (format!("{:.1}", report.days)) " days."
        }
        div.cards {
            div { b.bad[totals.stop > 0] { (number(totals.stop)) } "calls would fail" }
            div { b.ok { (number(totals.survive)) } "would succeed" }
            div { b.open[totals.not_judged > 0] { (number(totals.not_judged)) } "not judged" }
            div { b { (number(totals.failed_already)) } "already fail" }
        }
    }
}

fn overview(report: &Report<'_>) -> Markup {
    html! {
        table {
            tr { th { "Cause" } th.number { "Callers" } th.number { "Calls per day" } th { "Fix" } }
            @for finding in &report.causes {
                tr {
                    td { a href={ "#cause-" (finding.cause as u8) } { (finding.title) } }
                    td.number { (finding.callers.principals.len()) }
                    td.number { (number(finding.calls_a_day)) }
                    td.bad[!finding.can_be_mended_after_loss] { (finding.when()) }
                }
            }
        }
    }
}

fn cause(report: &Report<'_>, finding: &Finding<'_>) -> Markup {
    let caller = |(principal, calls): &(&str, u64)| {
        html! {
            code { (report.short(principal)) }
            span.dim { " " (counted(report.a_day(*calls), "call")) " per day" }
        }
    };
    let steps: Vec<&Step> = report.mends_of(finding.cause).collect();
    html! {
        h2 id={ "cause-" (finding.cause as u8) } { (finding.title) }
        dl {
            dt { "Callers" } dd { (list(&finding.callers.heaviest(), caller)) }
            dt { "Error" } dd { code { (finding.seen()) } }
            dt { "Reason" }
            dd { (list(&finding.heaviest_facts(), |(text, found)| fact(text, found))) }
            dt { "Fix" } dd { (list(&steps, |step| mend(step))) }
        }
    }
}

fn fact(text: &str, fact: &Fact) -> Markup {
    html! {
        (text)
        @if let (Some(policy), Some(statement)) = (&fact.policy, &fact.statement) {
            @let summary = match statement.text("Effect") {
                "Deny" => "The Deny statement".to_owned(),
                _ => format!("The statement that allowed it before the outage, in {policy}"),
            };
            (folded(&summary, &format!("{statement:#}")))
        }
    }
}

fn mend(step: &Step) -> Markup {
    html! {
        (step.summary) " "
        @match step.only_before {
            Some(why) => span.bad { "Must be done before an outage: " (why) "." },
            None => span.ok { "Can also be done during an outage." },
        }
        @if step.may_undo_revocation { div { (kms_failover::mend::REVOCATION_WARNING) } }
        @if let Some(how) = &step.by_hand { div { b { "Manual step: " } (how) } }
        (folded("Terraform", &step.terraform))
        (folded("Commands", &step.commands.join("\n")))
    }
}

fn not_judged(report: &Report<'_>) -> Markup {
    let lines = words::unjudged(report);
    html! {
        @if !lines.is_empty() {
            h2 { "What was not judged" }
            (list(&lines, |line| html! { (line) }))
        }
    }
}

fn limits(report: &Report<'_>) -> Markup {
    html! {
        h2 { "What the report does not cover" }
        ul {
            @for gap in &report.gaps { li { (gap) } }
            @for line in words::left_aside(report) { li { (line) } }
            li { "Whether data and programs reach " (report.to) ", and unrecorded calls." }
        }
    }
}

fn fidelity(report: &Report<'_>) -> Markup {
    html! {
        h2 { "Replay fidelity" }
        p { (words::fidelity(report)) " Other calls are findings only if their key is missing." }
    }
}

fn folded(summary: &str, text: &str) -> Markup {
    html! { @if !text.is_empty() { details { summary { (summary) } pre { (text) } } } }
}

fn list<T>(items: &[T], show: impl Fn(&T) -> Markup) -> Markup {
    let (open, rest) = items.split_at(items.len().min(OPEN_ITEMS));
    html! {
        ul { @for item in open { li { (show(item)) } } }
        @if !rest.is_empty() {
            details {
                summary { (rest.len()) " more" }
                ul { @for item in rest.iter().take(MOST_ITEMS) { li { (show(item)) } } }
                @if rest.len() > MOST_ITEMS { p.dim { "The others are in report.json." } }
            }
        }
    }
}
