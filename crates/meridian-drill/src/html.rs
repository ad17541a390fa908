//! The report as one HTML file: everything in it, nothing fetched, no scripts. Pure: a report in, a
//! text out.

mod chart;
mod scale;
mod timeline;

#[cfg(test)]
pub(crate) mod tests;

use std::fmt::Write;

use crate::{
    checks::Check,
    figures::{Measure, Phase},
    glossary::GLOSSARY,
    history::{self, Past},
    report::{Report, StepOutcome},
    verdict::Verdict,
};

const STYLE: &str = include_str!("html/style.css");

/// More than these are in the table of `meridian drill trend`.
const MOST_RUNS: usize = 12;

/// The page, with the `runs` of the same drill until now, this one included.
pub fn page(report: &Report, runs: &[Past]) -> String {
    let mut body = String::new();
    header(&mut body, report);
    figures(&mut body, report);
    timeline::section(&mut body, report);
    chart::section(&mut body, report);
    checks(&mut body, report);
    counts(&mut body, report);
    steps(&mut body, report);
    trend(&mut body, runs);
    glossary(&mut body);
    events(&mut body, report);
    let title = format!("Drill {}: {}", report.drill, report.verdict.word());
    format!(
        "<!DOCTYPE html>\n\
         <html lang=\"en\">\n\
         <head>\n\
         <meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <meta name=\"color-scheme\" content=\"light dark\">\n\
         <title>{}</title>\n\
         <style>\n\
         {STYLE}</style>\n\
         </head>\n\
         <body>\n\
         <main>\n\
         {body}</main>\n\
         </body>\n\
         </html>\n",
        escaped(&title)
    )
}

/// Text as HTML and SVG may contain it.
pub(super) fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            // Not allowed in HTML at all.
            other if other.is_control() && !other.is_ascii_whitespace() => out.push('\u{fffd}'),
            other => out.push(other),
        }
    }
    out
}

/// Milliseconds as a person reads them.
pub(super) fn time(ms: u64) -> String {
    if ms < 1_000 {
        format!("{ms} ms")
    } else {
        format!("{:.1} s", ms as f64 / 1_000.0)
    }
}

fn header(out: &mut String, report: &Report) {
    let class = match report.verdict {
        Verdict::Passed => "ok",
        Verdict::Failed => "bad",
        Verdict::Interrupted => "open",
    };
    let _ = writeln!(
        out,
        "<header>\n<h1>{} <span class=\"badge {class}\">{}</span></h1>",
        escaped(&report.drill),
        report.verdict.word()
    );
    let _ = writeln!(out, "<p>{}</p>", escaped(&report.description));
    verdict_box(out, report, class);
    let _ = writeln!(out, "<dl>");
    for (name, value) in report.about() {
        let value = match name {
            "Again" => format!("<code>{}</code>", escaped(&value)),
            _ => escaped(&value),
        };
        let _ = writeln!(out, "<div><dt>{name}</dt><dd>{value}</dd></div>");
    }
    let _ = writeln!(out, "</dl>\n</header>");
}

/// In a few sentences, what whoever opens the page wants to know; of a failure, what failed.
fn verdict_box(out: &mut String, report: &Report, class: &str) {
    let counts = &report.counts;
    let _ = writeln!(
        out,
        "<div class=\"verdict {class}\">{} {} ciphertexts, {} undecryptable; {} changes \
         acknowledged, {} missing.",
        escaped(&report.headline()),
        counts.encrypts,
        report
            .checkpoints
            .iter()
            .map(|checkpoint| checkpoint.sweep.failed)
            .sum::<usize>(),
        report.rpo.acknowledged,
        report.rpo.missing()
    );
    if let Some(reason) = &report.stopped {
        let _ = writeln!(out, "<p>Stopped early: {}</p>", escaped(reason));
    }
    if !report.passed {
        let _ = writeln!(out, "<ul>");
        for check in report.failed() {
            let _ = writeln!(
                out,
                "<li><b>{}</b>: {}</li>",
                escaped(&check.name),
                escaped(&check.detail)
            );
        }
        let _ = writeln!(out, "</ul>");
    }
    let _ = writeln!(out, "</div>");
}

/// Each figure with its target, and until what it counts; from what, the heading says.
fn figures(out: &mut String, report: &Report) {
    for phase in [Phase::Fault, Phase::Return, Phase::Throughout] {
        let measures: Vec<&Measure> = report
            .measures
            .iter()
            .filter(|measure| measure.phase == phase)
            .collect();
        if measures.is_empty() {
            continue;
        }
        let heading = report.heading(phase);
        let _ = writeln!(
            out,
            "<h2>{}</h2>\n<section class=\"cards\">",
            escaped(&heading)
        );
        measures.iter().for_each(|measure| card(out, measure));
        let _ = writeln!(out, "</section>");
    }
}

fn card(out: &mut String, measure: &Measure) {
    let target = measure.target_in_words();
    let (class, target) = match measure.reached {
        None => ("none", "no target".to_owned()),
        Some(true) => ("ok", format!("at most {target}: reached")),
        Some(false) => ("bad", format!("at most {target}: MISSED")),
    };
    let from = measure.from.as_ref().zip(measure.from_ms);
    let from = from.map_or_else(String::new, |(from, at_ms)| {
        format!("from t+{at_ms} ms ({from}) ")
    });
    let _ = writeln!(
        out,
        "<div class=\"card\" title=\"{}\"><b>{}</b><strong>{}</strong><span>{}</span><em \
         class=\"{class}\">{}</em></div>",
        escaped(&format!("{from}{}", measure.counted())),
        escaped(&measure.in_words(measure.value)),
        escaped(measure.name),
        escaped(&measure.counted()),
        escaped(&target)
    );
}

/// How the figures changed from run to run, the newest first.
fn trend(out: &mut String, runs: &[Past]) {
    let newest = runs
        .get(runs.len().saturating_sub(MOST_RUNS)..)
        .unwrap_or(runs);
    if newest.len() < 2 {
        return;
    }
    let _ = writeln!(
        out,
        "<section>\n<h2>Runs until now</h2>\n<div class=\"wide\"><table class=\"trend\">\n\
         <thead><tr><th>Started</th><th>Verdict</th>"
    );
    for head in history::heads() {
        let _ = write!(out, "<th>{}</th>", escaped(head));
    }
    let _ = writeln!(out, "<th>Conditions</th></tr></thead>\n<tbody>");
    for (run, row) in newest.iter().zip(history::shares(newest)).rev() {
        let _ = write!(
            out,
            "<tr><td>{}</td><td>{}</td>",
            escaped(&run.started),
            run.verdict.word()
        );
        for cell in row {
            let _ = match cell {
                Some((value, share)) => write!(
                    out,
                    "<td>{value}<i style=\"width:{:.0}%\"></i></td>",
                    share * 100.0
                ),
                None => write!(out, "<td>-</td>"),
            };
        }
        let _ = writeln!(out, "<td>{}</td></tr>", escaped(&history::conditions(run)));
    }
    let _ = writeln!(
        out,
        "</tbody>\n</table></div>\n<p class=\"legend\">times in milliseconds; compare runs under \
         the same conditions only</p>\n</section>"
    );
}

fn glossary(out: &mut String) {
    let _ = writeln!(
        out,
        "<section>\n<h2>What the words mean</h2>\n<dl class=\"glossary\">"
    );
    for (word, meaning) in GLOSSARY {
        let _ = writeln!(
            out,
            "<div><dt>{}</dt><dd>{}</dd></div>",
            escaped(word),
            escaped(meaning)
        );
    }
    let _ = writeln!(out, "</dl>\n</section>");
}

fn checks(out: &mut String, report: &Report) {
    let (targets, promises): (Vec<&Check>, Vec<&Check>) = report
        .checks
        .iter()
        // The prefix is from `targets.rs`. On the page a heading says the same.
        .partition(|check| check.name.starts_with("target: "));
    for (title, checks) in [("Targets", targets), ("Checks", promises)] {
        if checks.is_empty() {
            continue;
        }
        let _ = writeln!(
            out,
            "<section>\n<h2>{title}</h2>\n<div class=\"wide\"><table>\n<tbody>"
        );
        for check in checks {
            let (class, word) = if check.held {
                ("ok", "ok")
            } else {
                ("bad", "FAILED")
            };
            let name = check.name.strip_prefix("target: ").unwrap_or(&check.name);
            let _ = writeln!(
                out,
                "<tr><td class=\"mark {class}\">{word}</td><td class=\"name\">{}</td><td \
                 class=\"detail\">{}</td></tr>",
                escaped(name),
                escaped(&check.detail)
            );
        }
        let _ = writeln!(out, "</tbody>\n</table></div>\n</section>");
    }
}

fn counts(out: &mut String, report: &Report) {
    let _ = writeln!(
        out,
        "<section>\n<h2>Counts</h2>\n<div class=\"wide\"><table>\n<tbody>"
    );
    let row = |out: &mut String, name: &str, value: String| {
        let _ = writeln!(
            out,
            "<tr><td class=\"number\">{}</td><td>{}</td></tr>",
            escaped(&value),
            escaped(name)
        );
    };
    let counts = &report.counts;
    for (name, value) in [
        ("ciphertexts returned", counts.encrypts),
        (
            "decrypts right after, in another Region",
            counts.cross_region_decrypts,
        ),
        (
            "operations that another Region served than the client's",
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
            "operations not begun, too many were under way",
            counts.skipped_operations,
        ),
        ("calls repeated", counts.retries),
        ("changes acknowledged", report.rpo.acknowledged as u64),
        ("changes without an answer", report.rpo.unknown as u64),
        ("changes refused", report.rpo.refused),
    ] {
        row(out, name, value.to_string());
    }
    for (error, count) in &counts.errors {
        row(out, &format!("× {error}"), count.to_string());
    }
    let _ = writeln!(
        out,
        "</tbody>\n</table></div>\n<h3>Every ciphertext, every change</h3>"
    );
    let _ = writeln!(
        out,
        "<div class=\"wide\"><table>\n<thead><tr><th>When</th><th>Ciphertexts</th><th>Decrypts</th><th>Failed</th>\
         <th>Changes missing</th></tr></thead>\n<tbody>"
    );
    for checkpoint in &report.checkpoints {
        let sweep = &checkpoint.sweep;
        let _ = writeln!(
            out,
            "<tr><td>{} ({})</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td></tr>",
            escaped(&checkpoint.name),
            time(checkpoint.at_ms),
            sweep.ciphertexts,
            sweep.decrypts,
            sweep.failed,
            checkpoint.missing
        );
    }
    let _ = writeln!(out, "</tbody>\n</table></div>\n</section>");
}

fn steps(out: &mut String, report: &Report) {
    let _ = writeln!(
        out,
        "<section>\n<h2>Steps</h2>\n<div class=\"wide\"><table>\n<thead><tr><th>#</th><th>Begin</th><th>Took</th>\
         <th>Step</th></tr></thead>\n<tbody>"
    );
    for step in &report.steps {
        let class = if step.outcome == StepOutcome::Done {
            ""
        } else {
            " class=\"bad\""
        };
        let _ = writeln!(
            out,
            "<tr{class}><td>{}</td><td>{}</td><td>{}</td><td><code>{}</code></td></tr>",
            step.number,
            time(step.from_ms),
            time(step.to_ms.saturating_sub(step.from_ms)),
            escaped(&step.step)
        );
    }
    let _ = writeln!(out, "</tbody>\n</table></div>\n</section>");
}

fn events(out: &mut String, report: &Report) {
    let _ = writeln!(
        out,
        "<section>\n<h2>Log</h2>\n<details>\n<summary>Everything that happened, {} lines</summary>",
        report.timeline.len()
    );
    let _ = writeln!(out, "<div class=\"wide\"><table class=\"events\">\n<tbody>");
    for event in &report.timeline {
        let _ = writeln!(
            out,
            "<tr><td class=\"number\">{} ms</td><td>{}</td></tr>",
            event.at_ms,
            escaped(&event.event)
        );
    }
    let _ = writeln!(out, "</tbody>\n</table></div>\n</details>\n</section>");
}
