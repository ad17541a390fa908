//! Drills: what can be rehearsed, the one that runs, and what earlier ones found.

use maud::{Markup, html};

use crate::{
    deployment::Refused,
    drills::{Check, Drill, End, Report, Run},
    pages::{
        layout::{Life, Page, Tab},
        map,
    },
    watch::Now,
};

/// The figures that people compare, by their names in a report.
const FIGURES: [(&str, &str); 6] = [
    ("detection_ms", "detection"),
    ("crypto_rto_ms", "crypto RTO"),
    ("promotion_ms", "promotion"),
    ("control_rto_ms", "control RTO"),
    ("catch_up_ms", "catch-up"),
    ("p99_ms", "p99"),
];

/// All drills, and the one that runs.
pub(crate) fn page(
    now: &Now,
    known: Result<&[Drill], Refused>,
    run: Option<&Run>,
    last: &[(String, String, Report)],
) -> Page {
    let main = html! {
        @match run.filter(|run| run.end.is_none()) {
            Some(run) => (running(now, run)),
            None => header.story {
                div {
                    h1 { "Disaster recovery drills" }
                    p {
                        "A drill injects faults under load, heals them, and verifies that no data was lost."
                    }
                }
            },
        }
        @if let Some(run) = run.filter(|run| run.end.is_some()) { (ended(run)) }
        // What runs has the page for itself.
        @match known {
            Ok(_) if run.is_some_and(|run| run.end.is_none()) => {}
            Ok(known) => section #known {
                div.card {
                    table.list {
                        tbody {
                            @for drill in known { (offer(drill, last)) }
                        }
                    }
                }
            },
            Err(refused) => p.trouble { (refused.0) },
        }
    };
    Page {
        title: "Drills".into(),
        tab: Tab::Drills,
        main,
        life: Life::Lives,
    }
}

fn running(now: &Now, run: &Run) -> Markup {
    let fault = run.lines.iter().rev().find(|line| line.contains("step "));
    html! {
        header #running.story {
            div {
                h1 {
                    (run.name)
                    " is running: "
                    span.clock { (run.begin.elapsed().as_secs()) " s" }
                }
                p { (fault.map_or("Starting.", |line| after_time(line))) }
            }
            form method="post" action="/drills" {
                button name="drill" value="stop" { "Stop and heal" }
            }
        }
        (map::regions(now))
        (map::heart(now))
        (lines(run))
    }
}

/// A line without the time before it.
fn after_time(line: &str) -> &str {
    line.split_once(" s  ")
        .map_or(line, |(_, text)| text.trim())
}

fn lines(run: &Run) -> Markup {
    html! {
        section #lines {
            h2 { "Log" }
            pre.log.card {
                @for line in run.lines.iter().rev().take(40) {
                    span.step[line.contains("  step ")].bad[line.contains("VIOLATION")] {
                        (line)
                        "\n"
                    }
                }
            }
        }
    }
}

fn ended(run: &Run) -> Markup {
    let Some((took, end)) = run.end else {
        return html! {};
    };
    html! {
        section #ended {
            div.card.outcome.held[end == End::Held] {
                h2 {
                    (run.name)
                    ": "
                    @if end == End::Held { "all checks passed" } @else { "did not pass" }
                    ", after "
                    (took.as_secs())
                    " s"
                }
                p {
                    a href={ "/drills/" (run.name) } { "Report and run history" }
                }
                details open[end == End::Failed] {
                    summary { "Log" }
                    pre.log {
                        @for line in &run.lines { (line) "\n" }
                    }
                }
            }
        }
    }
}

fn offer(drill: &Drill, last: &[(String, String, Report)]) -> Markup {
    let last = last.iter().find(|(name, ..)| *name == drill.name);
    html! {
        tr {
            td {
                b { (drill.name) }
                br;
                small { (drill.description) }
            }
            td {
                @if let Some((name, _, report)) = last {
                    a href={ "/drills/" (name) } {
                        (outcome(report))
                    }
                    br;
                    small { (minute(&report.started)) }
                }
            }
            td.do {
                form method="post" action="/drills" {
                    input type="hidden" name="drill" value=(drill.name);
                    button name="pace" value="quick" { "Run" }
                    button
                        name="pace"
                        value="full"
                        title="Holds each failure for as long as the definition says"
                    { "Run full length" }
                }
            }
        }
    }
}

/// The runs of one drill, side by side, and what the newest found.
pub(crate) fn runs(drill: &str, reports: &[(String, Report)]) -> Page {
    let newest = reports.first();
    let main = html! {
        header.story {
            div {
                h1 {
                    (drill)
                    @if let Some((_, report)) = newest { ": " (verdict(report)) }
                }
                @match newest {
                    Some((_, report)) => {
                        p { (report.description) }
                        p {
                            code { (report.command) }
                        }
                    }
                    None => p { "It has not been run from this directory." },
                }
            }
        }
        @if let Some((run, report)) = newest {
            section #checks {
                h2 { "Checks" }
                div.card {
                    ul.checks {
                        @for check in &report.checks { (one_check(check)) }
                    }
                    p.line {
                        a.button href={ "/drills/" (drill) "/" (run) } target="_blank" {
                            "Full report"
                        }
                    }
                }
            }
            section #compare {
                h2 { "Run history" }
                div.card.wide {
                    table.list.figures {
                        thead {
                            tr {
                                th { "Run" }
                                th {}
                                @for (_, name) in FIGURES {
                                    th { (name) }
                                }
                            }
                        }
                        tbody {
                            @for (run, report) in reports { (one_run(drill, run, report, reports)) }
                        }
                    }
                }
            }
        }
    };
    Page {
        title: drill.to_owned(),
        tab: Tab::Drills,
        main,
        life: Life::Still,
    }
}

fn outcome(report: &Report) -> &str {
    match report.outcome.as_str() {
        "" if report.passed => "passed",
        "" if matches!(report.verdict.as_str(), "inconclusive" | "interrupted") => "inconclusive",
        "" => "failed",
        outcome => outcome,
    }
}

fn verdict(report: &Report) -> String {
    match report.checks.iter().filter(|check| !check.held).count() {
        0 => "all checks passed".into(),
        _ if outcome(report) == "inconclusive" => "inconclusive".into(),
        1 => "1 check failed".into(),
        failed => format!("{failed} checks failed"),
    }
}

fn one_check(check: &Check) -> Markup {
    html! {
        li.bad[!check.held] {
            b {
                @if check.held { "✓ " } @else { "✗ " }
                (check.name)
            }
            " "
            small { (check.detail) }
        }
    }
}

fn one_run(drill: &str, run: &str, report: &Report, all: &[(String, Report)]) -> Markup {
    let figure =
        |report: &Report, name: &str| report.figures.get(name).and_then(serde_json::Value::as_u64);
    html! {
        tr {
            td {
                a href={ "/drills/" (drill) "/" (run) } target="_blank" { (minute(&report.started)) }
            }
            td.(if report.passed { "ok" } else { "bad" }) {
                (outcome(report))
            }
            @for (name, _) in FIGURES {
                @let most = all
                    .iter()
                    .filter_map(|(_, report)| figure(report, name))
                    .max()
                    .unwrap_or(1)
                    .max(1);
                td {
                    @if let Some(ms) = figure(report, name) {
                        (time(ms))
                        svg viewBox="0 0 100 4" preserveAspectRatio="none" aria-hidden="true" {
                            rect width=(ms * 100 / most) height="4" {}
                        }
                    }
                }
            }
        }
    }
}

/// `2026-01-31T12:00:00Z` to the minute.
fn minute(time: &str) -> String {
    time.get(..16).unwrap_or(time).replace('T', " ")
}

fn time(ms: u64) -> String {
    match ms {
        0..10_000 => format!("{ms} ms"),
        _ => format!("{:.1} s", ms as f64 / 1_000.0),
    }
}
