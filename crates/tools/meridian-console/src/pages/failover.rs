//! What would fail if each Region were lost, worst first.

use kms_failover::mend::REVOCATION_WARNING;
use kms_types::Region;
use maud::{Markup, html};
use std::{cmp::Reverse, sync::Arc};

use crate::{
    forecast::{Finding, ForecastReport, ForecastRun},
    form::address,
    keys::Keys,
    pages::{
        layout::{Life, Page, Tab, short_name, verdict},
        policy::access_effect,
    },
};

const MAX_ROWS: usize = 100;
/// Of the keys or callers of one finding.
const MAX_NAMED: usize = 5;

/// `only` limits the table to the loss of one Region.
pub(crate) fn page(
    last: Option<(Arc<ForecastRun>, bool)>,
    keys: &Keys,
    only: Option<&str>,
    command: &str,
) -> Page {
    let main = html! {
        header.story { div {
            h1 { "What fails if a Region is lost?" }
            p #checked {
                @match &last {
                    None => "Checking…",
                    Some((run, is_outdated)) => {
                        "Checked at " (run.started_at.format("%H:%M:%S")) " UTC. "
                        @if *is_outdated { b.warn { "The deployment has changed since; checking again…" } }
                    }
                }
            }
        } }
        @match last.as_ref().map(|(run, _)| &run.report) {
            None => {}
            Some(Err(why)) => p.trouble { "Could not check: " (why) },
            Some(Ok(report)) => (findings(report, keys, only)),
        }
        p.hint { "The whole report: " code.command { (command) } }
    };
    Page {
        title: "Failover".into(),
        tab: Tab::Failover,
        main,
        life: Life::Lives,
    }
}

fn findings(report: &ForecastReport, keys: &Keys, only: Option<&str>) -> Markup {
    let losses = report
        .if_lost
        .iter()
        .filter(|(lost, _)| only.is_none_or(|it| it == lost.as_str()));
    let mut rows = Vec::from_iter(
        losses.flat_map(|(lost, loss)| loss.findings.iter().map(move |it| (lost, it))),
    );
    rows.sort_by_cached_key(|(_, finding)| {
        let requests: u64 = finding.callers.iter().map(|caller| caller.requests).sum();
        Reverse((finding.fails, requests, finding.keys.len()))
    });
    html! {
        nav #losses.tabs aria-label="Lost Region" {
            a href="/failover" aria-current=[only.is_none().then_some("true")] { "Any Region" }
            @for (lost, loss) in &report.if_lost {
                @let is_checked = report.unchecked.is_empty() && loss.callers.iter().all(|it| it.checked);
                a href=(address("/failover", &[("lost", lost.as_str())]))
                    aria-current=[(only == Some(lost.as_str())).then_some("true")] {
                    (lost) " "
                    @if loss.findings.iter().any(|finding| finding.fails) { (verdict("failed", "fails")) }
                    @else if is_checked { (verdict("passed", "survives")) }
                    @else { (verdict("inconclusive", "not fully checked")) }
                }
            }
        }
        @for what in &report.unchecked { p.trouble { "Could not check " (what) "." } }
        div #findings.card {
            table.list {
                thead { tr { @for name in ["If lost", "Keys and callers", "Problem", "Fix"] { th scope="col" { (name) } } } }
                tbody { @for (lost, finding) in rows.iter().take(MAX_ROWS) { (row(lost, finding, keys)) } }
            }
            @if rows.is_empty() { p.hint { "No findings." } }
            (more(rows.len(), MAX_ROWS))
        }
    }
}

fn row(lost: &Region, finding: &Finding, keys: &Keys) -> Markup {
    let named = finding.keys.iter().take(MAX_NAMED);
    let fixes = match finding.fix.contains("KEY") && !finding.keys.is_empty() {
        true => Vec::from_iter(named.clone().map(|id| finding.fix.replace("KEY", id))),
        false => vec![finding.fix.clone()],
    };
    html! {
        tr {
            td {
                b { (lost) } br;
                @if finding.fails { (verdict("failed", "fails")) } @else { span.tag.warn { "! warning" } }
            }
            td {
                @for id in named {
                    // The console lists only the keys of its own account.
                    div { @match keys.all.get(id) {
                        Some(key) => a href={ "/keys/" (id) } { (key.name()) },
                        None => code { (id) },
                    } }
                }
                (more(finding.keys.len(), MAX_NAMED))
                @for caller in finding.callers.iter().take(MAX_NAMED) {
                    div { code title=(caller.caller) { (short_name(&caller.caller)) } " "
                        small { (caller.requests) " × " (caller.operation) } }
                }
                (more(finding.callers.len(), MAX_NAMED))
            }
            td { (finding.problem) }
            td {
                @for fix in fixes {
                    div { @if finding.fix_account.is_some() { code.command { (fix) } } @else { (fix) } }
                }
                @if finding.may_undo_revocation { div.warn { (REVOCATION_WARNING) } }
                @if let Some(effect) = &finding.access { (access_effect(effect)) }
            }
        }
    }
}

fn more(count: usize, shown: usize) -> Markup {
    html! { @if count > shown { div { small { "and " (count - shown) " more" } } } }
}
