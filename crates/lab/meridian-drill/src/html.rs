//! The report as one HTML file: everything in it, nothing fetched, no scripts. Pure: a report in, a
//! text out.

mod chart;
mod requests;
mod scale;
mod timeline;

#[cfg(test)]
pub(crate) mod tests;

use maud::{Markup, html};
use meridian_report::{
    class_of,
    html::{document, table},
};

use crate::{
    checks::Check,
    figures::{Measure, Phase},
    glossary::GLOSSARY,
    history::{self, Past},
    report::{Report, StepOutcome},
    verdict::RunStatus,
    wording::time,
};

const STYLE: &str = include_str!("html/style.css");

/// More than these are in the table of `meridian drill trend`.
const MOST_RUNS: usize = 12;

/// The page, with the `runs` of the same drill until now, this one included.
pub fn page(report: &Report, runs: &[Past]) -> String {
    let body = html! {
        (header(report))
        (application(report))
        (timeline::section(report))
        @if report.application.is_some() { h2 { "Meridian itself" } p { (own_totals(report)) } }
        (chart::section(report))
        (figures(report))
        (checks(report))
        (run_details(report))
        (counts(report))
        (steps(report))
        (trend(runs))
        (glossary())
        (events(report))
    };
    document(
        &format!("Drill {}: {}", report.drill, report.word()),
        STYLE,
        body,
    )
}

fn application(report: &Report) -> Markup {
    let Some(application) = &report.application else {
        return Markup::default();
    };
    let measures = report.measures.iter().filter(|it| it.is_of_application());
    let events = html! {
        @for (at_ms, what, result) in application.timeline() {
            tr { td.number { (time(at_ms)) } td { (what) } td { (result) } }
        }
    };
    let rows = html! {
        tr { td.number { (application.log.probes) } td { "probes" } }
        @for (reason, count) in &application.log.reasons {
            tr { td.number { (count) } td { "× " (reason) } }
        }
    };
    html! {
        section {
            h2 { "Your application" }
            @for finding in &application.judged.findings {
                p { b { "Cause: " } code { (finding.cause) } " " (finding.detail) }
                p { b { "Fix: " } (finding.fix) }
            }
            @if !application.judged.identities.is_empty() {
                p { b { "Identity: " } (application.judged.identities.join(", ")) }
            }
            (requests::chart(report, &application.judged.requests))
            (table(None, &["Time", "Event", "Your application"], events))
            section.cards { @for measure in measures { (card(measure, report.verdict)) } }
            (table(None, &[], rows))
            @if let Some(output) = application.log.output.as_ref().filter(|it| !it.is_empty()) {
                details { summary { "The end of its output" } pre.wide { (output) } }
            }
        }
    }
}

/// An entry of a chart's legend.
fn swatch(style: &str, meaning: &str) -> Markup {
    html! { span { i style=(style) {} (meaning) } }
}

/// A coordinate of an SVG element.
fn px(value: f64) -> String {
    format!("{value:.1}")
}

fn own_totals(report: &Report) -> Markup {
    let sweeps = report
        .checkpoints
        .iter()
        .map(|checkpoint| &checkpoint.sweep);
    let undecryptable: usize = sweeps.map(|sweep| sweep.failed).sum();
    html! {
        "The drill's own clients: " (report.counts.encrypts) " ciphertexts, "
        (undecryptable) " undecryptable; " (report.rpo.acknowledged)
        " changes acknowledged, " (report.rpo.missing()) " missing."
    }
}

fn header(report: &Report) -> Markup {
    let class = class_of(report.outcome());
    let warnings = report
        .warnings
        .iter()
        .filter(|it| !report.is_in_headline(it));
    let claims = html! {
        @for claim in report.claims() {
            tr {
                th { (claim.claim.name()) }
                td.mark.(class_of(claim.verdict())) { (claim.word()) }
                td { (claim.evidence) }
            }
        }
    };
    html! {
        header {
            h1 { (report.drill) " " span.badge.(class) { (report.word()) } }
            p { (report.description) }
            div.verdict.(class) {
                @if !report.claims().is_empty() { (table(Some("claims"), &[], claims)) }
                @for line in report.headline_beside_claims() { p { (line) } }
                @if report.application.is_none() { p { (own_totals(report)) } }
                @if let Some(reason) = &report.stopped { p { "Stopped early: " (reason) } }
                @for warning in warnings { p { b { "Warning: " } (warning) } }
                @if !report.passed {
                    ul {
                        @for check in report.failed().filter(|it| !report.is_in_headline(&it.detail)) {
                            li { b { (check.name) } ": " (check.detail) }
                        }
                    }
                }
            }
        }
    }
}

fn run_details(report: &Report) -> Markup {
    html! {
        section {
            h2 { "Run details" }
            dl {
                @for (name, value) in report.about() {
                    div {
                        dt { (name) }
                        dd { @if name == "Again" { code { (value) } } @else { (value) } }
                    }
                }
            }
        }
    }
}

/// Each figure with its target, and until what it counts; from what, the heading says.
fn figures(report: &Report) -> Markup {
    let of = |phase| {
        report
            .measures
            .iter()
            .filter(move |measure| measure.phase == phase && !measure.is_of_application())
    };
    html! {
        @for phase in [Phase::Fault, Phase::Return, Phase::Throughout] {
            @if of(phase).next().is_some() {
                h2 { (report.heading(phase)) }
                section.cards { @for measure in of(phase) { (card(measure, report.verdict)) } }
            }
        }
    }
}

fn card(measure: &Measure, status: RunStatus) -> Markup {
    let target = measure.target_in_words();
    let (class, target) = match measure.reached {
        None if measure.is_unjudged() => ("open", format!("at most {target}: not judged")),
        None => ("none", "no target".to_owned()),
        Some(true) => ("ok", format!("at most {target}: reached")),
        Some(false) => ("bad", format!("at most {target}: MISSED")),
    };
    let from = measure.from.as_ref().zip(measure.from_ms);
    let from = from.map_or_else(String::new, |(from, at_ms)| {
        format!("from t+{at_ms} ms ({from}) ")
    });
    html! {
        div.card title={ (from) (measure.counted()) } {
            b { (measure.value_in_words(status)) }
            strong { (measure.name) }
            span { (measure.counted()) }
            em.(class) { (target) }
        }
    }
}

/// How the figures changed from run to run, the newest first.
fn trend(runs: &[Past]) -> Markup {
    let newest = runs
        .get(runs.len().saturating_sub(MOST_RUNS)..)
        .unwrap_or(runs);
    if newest.len() < 2 {
        return Markup::default();
    }
    let heads = ["Started", "Verdict"].into_iter().chain(history::heads());
    let heads: Vec<&str> = heads.chain(["Conditions"]).collect();
    let rows = html! {
        @for (run, row) in newest.iter().zip(history::shares(newest)).rev() {
            tr {
                td { (run.started) }
                td { (run.verdict.word()) }
                @for (cell, placeholder) in row.into_iter().zip(run.placeholders()) {
                    @if let Some((value, share)) = cell {
                        td { (value) i style=(format!("width:{:.0}%", share * 100.0)) {} }
                    } @else {
                        td { (placeholder) }
                    }
                }
                td { (history::conditions(run)) }
            }
        }
    };
    html! {
        section {
            h2 { "Run history" }
            (table(Some("trend"), &heads, rows))
            p.legend { "times in milliseconds; compare runs under the same conditions only" }
        }
    }
}

fn glossary() -> Markup {
    html! {
        section {
            h2 { "Glossary" }
            dl.glossary {
                @for (word, meaning) in GLOSSARY { div { dt { (word) } dd { (meaning) } } }
            }
        }
    }
}

fn checks(report: &Report) -> Markup {
    let (targets, promises): (Vec<&Check>, Vec<&Check>) = report
        .checks
        .iter()
        // The prefix is from `targets.rs`. On the page a heading says the same.
        .partition(|check| check.name.starts_with("target: "));
    let rows = |checks: &[&Check]| {
        html! {
            @for check in checks {
                tr {
                    @if check.held { td.mark.ok { "ok" } } @else {
                        td.mark.(class_of(check.outcome)) { (check.outcome.word()) }
                    }
                    td.name { (check.name.strip_prefix("target: ").unwrap_or(&check.name)) }
                    td.detail { (check.detail) }
                }
            }
        }
    };
    html! {
        @for (title, checks) in [("Targets", targets), ("Checks", promises)] {
            @if !checks.is_empty() {
                section { h2 { (title) } (table(None, &[], rows(&checks))) }
            }
        }
    }
}

fn counts(report: &Report) -> Markup {
    let counts = &report.counts;
    let totals = [
        ("ciphertexts returned", counts.encrypts),
        (
            "immediate cross-Region decrypts",
            counts.cross_region_decrypts,
        ),
        (
            "operations that failed over to another Region",
            counts.failovers,
        ),
        (
            "operations under multi-Region keys that no Region served",
            counts.failed_operations,
        ),
        (
            "operations under single-Region keys that their Region did not serve",
            counts.unavailable_single_region,
        ),
        (
            "operations skipped because too many were in flight",
            counts.skipped_operations,
        ),
        ("retries", counts.retries),
        ("changes acknowledged", report.rpo.acknowledged as u64),
        ("changes without a response", report.rpo.unknown as u64),
        ("changes refused", report.rpo.refused),
    ];
    let totals = html! {
        @for (name, value) in totals { tr { td.number { (value) } td { (name) } } }
        @for (error, count) in &counts.errors { tr { td.number { (count) } td { "× " (error) } } }
    };
    let heads = [
        "When",
        "Ciphertexts",
        "Decrypts",
        "Failed",
        "Changes missing",
    ];
    let checkpoints = html! {
        @for checkpoint in &report.checkpoints {
            tr {
                td { (checkpoint.name) " (" (time(checkpoint.at_ms)) ")" }
                td { (checkpoint.sweep.ciphertexts) }
                td { (checkpoint.sweep.decrypts) }
                td { (checkpoint.sweep.failed) }
                td { (checkpoint.missing) }
            }
        }
    };
    html! {
        section {
            h2 { "Counts" }
            (table(None, &[], totals))
            h3 { "Verification of all ciphertexts and changes" }
            (table(None, &heads, checkpoints))
        }
    }
}

fn steps(report: &Report) -> Markup {
    let rows = html! {
        @for step in &report.steps {
            tr class=[(step.outcome != StepOutcome::Done).then_some("bad")] {
                td { (step.number) }
                td { (time(step.from_ms)) }
                td { (time(step.to_ms.saturating_sub(step.from_ms))) }
                td {
                    code { (step.step) }
                    @if let Some(output) = &step.output { pre.wide { (output) } }
                }
            }
        }
    };
    html! { section { h2 { "Steps" } (table(None, &["#", "Begin", "Took", "Step"], rows)) } }
}

fn events(report: &Report) -> Markup {
    let rows = html! {
        @for event in &report.timeline {
            tr { td.number { (event.at_ms) " ms" } td { (event.event) } }
        }
    };
    html! {
        section {
            h2 { "Log" }
            details {
                summary { "Full timeline, " (report.timeline.len()) " lines" }
                (table(Some("events"), &[], rows))
            }
        }
    }
}
