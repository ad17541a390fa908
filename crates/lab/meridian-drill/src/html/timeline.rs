//! The timeline, drawn: steps, faults, the clients' outages, and the moments when everything was
//! looked at.

use maud::{Markup, html};

use crate::{
    html::{
        px,
        scale::{LEFT, Scale, WIDTH},
        swatch,
    },
    recovery::{Disturbance, NOTABLE_MS, Standstill},
    report::{Report, StepOutcome},
    wording::time,
};

const ROW: f64 = 24.0;
const BAR: f64 = 16.0;
const TOP: f64 = 8.0;
const MOST_LANES: usize = 6;
/// The width of a character, roughly.
const CHARACTER: f64 = 6.6;
/// The beginning of words that still says something.
const FEWEST_CHARACTERS: usize = 6;

/// A bar of a row.
struct Bar {
    from_ms: u64,
    to_ms: u64,
    class: &'static str,
    /// Drawn on the bar: the first that fits.
    label: Vec<String>,
    /// Shown when pointed at.
    title: String,
}

pub(super) fn section(report: &Report) -> Markup {
    let rows = rows(report);
    let bottom = TOP + ROW * rows.len() as f64;
    let scale = Scale::of(report);
    let marker = |class: &str, at_ms: u64, what: String| {
        let x = px(scale.x(at_ms));
        html! {
            line.(class) x1=(x) y1=(TOP) x2=(x) y2=(bottom) {
                title { (what) ", at " (time(at_ms)) }
            }
        }
    };
    let gap = "outage of client requests or shared changes, after the event at the dashed line";
    html! {
        section {
            h2 { "Timeline" }
            div.wide {
                svg viewBox={ "0 0 " (WIDTH) " " (bottom + 18.0) } role="img"
                    aria-label="Timeline of the drill" {
                    (scale.grid(TOP, bottom))
                    @for (number, (name, bars)) in rows.iter().enumerate() {
                        (row(scale, name, bars, TOP + ROW * number as f64))
                    }
                    @for Disturbance { moment, .. } in &report.disturbances {
                        @let what = format!("{:?}: {}", moment.kind, moment.what);
                        (marker("event", moment.at_ms, what))
                    }
                    @for checkpoint in &report.checkpoints {
                        @let what = format!("everything checked {}", checkpoint.name);
                        (marker("mark", checkpoint.at_ms, what))
                    }
                }
            }
            p.legend {
                (swatch("background:var(--step)", "steps, by number"))
                (swatch("background:var(--fault)", "faults"))
                (swatch("background:var(--gap)", gap))
                (swatch("background:var(--mark)", "every ciphertext and every change is checked"))
            }
        }
    }
}

fn row(scale: Scale, name: &str, bars: &[Bar], y: f64) -> Markup {
    let room = |number: usize, bar: &Bar| {
        let before = number.checked_sub(1).and_then(|number| bars.get(number));
        let after = bars.get(number + 1);
        Room {
            left: scale.x(bar.from_ms) - before.map_or(LEFT, |before| scale.x(before.to_ms)),
            right: after.map_or(WIDTH, |after| scale.x(after.from_ms)) - scale.x(bar.to_ms),
        }
    };
    html! {
        text x=(LEFT - 8.0) y=(y + 14.0) text-anchor="end" { (name) }
        @for (number, bar) in bars.iter().enumerate() {
            (draw(scale, bar, room(number, bar), y + (ROW - BAR) / 2.0))
        }
    }
}

fn rows(report: &Report) -> Vec<(String, Vec<Bar>)> {
    let steps = report.steps.iter().map(|step| Bar {
        from_ms: step.from_ms,
        to_ms: step.to_ms,
        class: match (step.outcome, step.number % 2) {
            (StepOutcome::Failed | StepOutcome::Stopped | StepOutcome::Interrupted, _) => {
                "step bad"
            }
            (StepOutcome::Done, 0) => "step",
            (StepOutcome::Done, _) => "step odd",
        },
        label: vec![
            format!("{} {}", step.number, verb(&step.step)),
            step.number.to_string(),
        ],
        title: format!(
            "{}. {} ({})",
            step.number,
            step.step,
            time(step.to_ms.saturating_sub(step.from_ms))
        ),
    });
    let mut rows: Vec<(String, Vec<Bar>)> = vec![(
        "steps".to_owned(),
        steps.chain(final_checks(report)).collect(),
    )];
    for (row, faults) in lanes(report).into_iter().enumerate() {
        let bars = faults.into_iter().map(|(from_ms, to_ms, what)| Bar {
            from_ms,
            to_ms,
            class: "fault",
            label: vec![what.to_owned()],
            title: format!("{what} ({})", time(to_ms.saturating_sub(from_ms))),
        });
        rows.push((
            if row == 0 {
                "faults".to_owned()
            } else {
                String::new()
            },
            bars.collect(),
        ));
    }
    for region in report.outages.keys() {
        let felt = |disturbance: &Disturbance| {
            let mut calls = disturbance.calls.iter();
            let found = calls.find(|(name, _)| name.as_str() == region);
            found.map(|(_, standstill)| *standstill)
        };
        let about = format!("no Region served the clients of {region}");
        rows.push((region.clone(), standstills(report, felt, &about)));
    }
    let about = "no shared change was acknowledged";
    let changes = standstills(report, |disturbance| Some(disturbance.changes), about);
    if !changes.is_empty() {
        rows.push(("shared changes".to_owned(), changes));
    }
    if let Some(application) = &report.application {
        let bars = application.log.outages.iter().map(|outage| {
            let length = time(outage.to_ms.saturating_sub(outage.from_ms));
            Bar {
                from_ms: outage.from_ms,
                to_ms: outage.to_ms,
                class: "gap",
                title: format!("{} probes failed in {length}", outage.errors),
                label: vec![length],
            }
        });
        rows.insert(0, ("application".to_owned(), bars.collect()));
    }
    rows
}

/// One bar for each disturbance that kept somebody waiting.
fn standstills(
    report: &Report,
    felt: impl Fn(&Disturbance) -> Option<Standstill>,
    about: &str,
) -> Vec<Bar> {
    let felt = report.disturbances.iter().filter_map(felt);
    let notable = felt.filter(|standstill| standstill.ms() >= NOTABLE_MS);
    let mut bars: Vec<Bar> = notable
        .map(|standstill| Bar {
            from_ms: standstill.from_ms,
            to_ms: standstill.to_ms,
            class: "gap",
            label: vec![time(standstill.ms())],
            title: format!("{about} for {}", time(standstill.ms())),
        })
        .collect();
    // One that outlasts the next disturbance belongs to both.
    bars.dedup_by(|next, kept| next.to_ms == kept.to_ms);
    bars
}

/// What comes after the last step: mending, and the checks that no definition can leave out.
fn final_checks(report: &Report) -> Option<Bar> {
    let from_ms = report.steps.last()?.to_ms;
    let title = format!(
        "recovery and final checks ({})",
        time(report.end_ms.saturating_sub(from_ms))
    );
    let label = vec!["the end".to_owned(), String::new()];
    Some(Bar {
        from_ms,
        to_ms: report.end_ms,
        class: "final",
        label,
        title,
    })
}

/// Faults that overlap go below each other.
fn lanes(report: &Report) -> Vec<Vec<(u64, u64, &str)>> {
    let mut lanes: Vec<Vec<(u64, u64, &str)>> = Vec::new();
    for fault in &report.faults {
        let bar = (
            fault.from_ms,
            fault.to_ms.unwrap_or(report.end_ms),
            fault.what.as_str(),
        );
        let free = lanes
            .iter()
            .position(|lane| lane.last().is_none_or(|(_, end, _)| *end <= fault.from_ms));
        // A storm of faults is drawn over itself rather than down the page.
        let lane = free.or((lanes.len() >= MOST_LANES).then_some(0));
        match lane.and_then(|lane| lanes.get_mut(lane)) {
            Some(lane) => lane.push(bar),
            None => lanes.push(vec![bar]),
        }
    }
    lanes
}

/// What is free beside a bar.
#[derive(Debug, Clone, Copy)]
struct Room {
    left: f64,
    right: f64,
}

fn draw(scale: Scale, bar: &Bar, room: Room, y: f64) -> Markup {
    let x = scale.x(bar.from_ms);
    let width = scale.width(bar.from_ms, bar.to_ms);
    html! {
        rect.(bar.class) x=(px(x)) y=(y) width=(px(width)) height=(BAR) rx="2" {
            title { (bar.title) }
        }
        @if let Some(label) = label(bar, x, width, room) {
            text.(label.class) x=(px(label.at)) y=(y + 12.5) text-anchor=(label.anchor) {
                (label.text)
            }
        }
    }
}

/// The words of a bar, and where they are.
#[derive(Debug, PartialEq)]
struct Label {
    at: f64,
    anchor: &'static str,
    class: &'static str,
    text: String,
}

/// On the bar, if they fit; else beside it, where nothing else is; else as much as fits on it.
/// Steps have their number or nothing: there are many, and a table has them all.
fn label(bar: &Bar, x: f64, width: f64, room: Room) -> Option<Label> {
    let length = |text: &str| CHARACTER * text.chars().count() as f64 + 8.0;
    let on = |text: String| Label {
        at: x + width / 2.0,
        anchor: "middle",
        class: "on",
        text,
    };
    if let Some(text) = bar.label.iter().find(|text| length(text) <= width) {
        return Some(on(text.clone()));
    }
    let text = bar
        .label
        .last()
        .filter(|_| matches!(bar.class, "fault" | "gap"))?;
    let beside = |at, anchor| Label {
        at,
        anchor,
        class: "dim",
        text: text.clone(),
    };
    if length(text) <= room.right {
        return Some(beside(x + width + 5.0, "start"));
    }
    if length(text) <= room.left {
        return Some(beside(x - 5.0, "end"));
    }
    let characters = ((width - 8.0) / CHARACTER) as usize;
    let begin: String = text.chars().take(characters.saturating_sub(1)).collect();
    (characters >= FEWEST_CHARACTERS).then(|| on(format!("{}…", begin.trim_end())))
}

/// What a step does, without with whom.
fn verb(step: &str) -> &str {
    step.split(" =").next().unwrap_or(step)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(words: &str) -> Bar {
        Bar {
            from_ms: 0,
            to_ms: 1,
            class: "fault",
            label: vec![words.into()],
            title: String::new(),
        }
    }

    #[test]
    fn words_are_on_the_bar_beside_it_or_cut() {
        let bar = fault("us-east-1: killed");
        let none = Room {
            left: 0.0,
            right: 0.0,
        };
        let placed =
            |width, room| label(&bar, 300.0, width, room).map(|label| (label.anchor, label.text));
        let whole = |anchor| Some((anchor, "us-east-1: killed".to_owned()));
        assert_eq!(placed(200.0, none), whole("middle"));
        assert_eq!(
            placed(
                20.0,
                Room {
                    left: 150.0,
                    right: 150.0
                }
            ),
            whole("start")
        );
        assert_eq!(
            placed(
                20.0,
                Room {
                    left: 150.0,
                    right: 50.0
                }
            ),
            whole("end")
        );
        assert_eq!(
            placed(80.0, none),
            Some(("middle", "us-east-1…".to_owned()))
        );
        assert_eq!(placed(20.0, none), None);
    }
}
