//! Drills: what can be rehearsed, the one that runs, and what earlier ones found.

use maud::{Markup, html};

use crate::{
    deployment::Refused,
    drills::{Drill, Report, Run},
    pages::{
        layout::{Life, Page, Tab, button, verdict},
        map,
    },
    watch::Now,
};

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
                        "A drill starts a cluster of its own, injects faults under load, and verifies that \
                         no data was lost. Your cluster stays as it is."
                    }
                }
            },
        }
        @if let Some(run) = run.filter(|run| run.end.is_some()) { (ended(run, last)) }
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
    let view = if run.has_own_cluster {
        run.view.clone()
    } else {
        Some(now.view.clone())
    };
    let cluster = view.map(|view| Now {
        view,
        ..Now::default()
    });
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
                @if run.has_own_cluster { p { "This is the drill's own cluster. " a href="/?own=1" { "Show yours" } } }
            }
            form method="post" action="/drills" {
                button name="drill" value="stop" { "Stop" }
            }
        }
        @if let Some(now) = &cluster { (map::regions(now)) (map::links(&now.view)) }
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

fn ended(run: &Run, last: &[(String, String, Report)]) -> Markup {
    let Some((took, end)) = run.end else {
        return html! {};
    };
    html! {
        section #ended {
            div.card.outcome {
                h2 { (run.name) " " (verdict(end, end)) " after " (took.as_secs()) " s" }
                p { (last_run(&run.name, last)) }
                details open[end != "passed"] {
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
    html! {
        tr {
            td { b { (drill.name) } br; small { (drill.description) } }
            td { (last_run(&drill.name, last)) }
            td.do {
                form method="post" action="/drills" {
                    input type="hidden" name="drill" value=(drill.name);
                    (button("Run", "", drill.needs_application.then_some("It needs your application: run it in a terminal.")))
                    @if !drill.needs_application {
                        button name="pace" value="full" title="Holds each failure for as long as the definition says" {
                            "Run full length"
                        }
                        " "
                        a.button href={ "/drills/" (drill.name) } data-sheet { "On your cluster…" }
                    }
                }
            }
        }
    }
}

/// Links to the newest report, which also compares the earlier runs.
fn last_run(drill: &str, last: &[(String, String, Report)]) -> Markup {
    html! {
        @for (_, run, report) in last.iter().filter(|(name, ..)| name == drill) {
            @let word = if report.outcome.is_empty() { &report.verdict } else { &report.outcome };
            a href={ "/drills/" (drill) "/" (run) } target="_blank" { (verdict(word, word)) br; small { "Report of " (report.started) } }
        }
    }
}

/// Says what a drill would change on the user's cluster, and offers to run it there.
pub(crate) fn confirmation(drill: &str, changes: &Result<Vec<String>, Refused>) -> Page {
    let title = format!("Run {drill} on your cluster?");
    let main = html! {
        h1 { (title) }
        ul { @for change in changes.iter().flatten() { li { (change) } } }
        form method="post" action="/drills" {
            input type="hidden" name="drill" value=(drill);
            input type="hidden" name="cluster" value="running";
            (button("Run it here", "danger", changes.as_ref().err().map(|why| why.0.as_str())))
        }
    };
    Page {
        title,
        tab: Tab::Drills,
        main,
        life: Life::Still,
    }
}
