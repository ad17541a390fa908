//! What the clients of each Region waited, over time, below the timeline and on the same axis.

use maud::{Markup, html};

use crate::{
    html::{
        px,
        scale::{LEFT, Scale, WIDTH},
        swatch,
    },
    latency::{Bucket, Series},
    report::Report,
};

const HEIGHT: f64 = 110.0;
const TOP: f64 = 8.0;
const BOTTOM: f64 = TOP + HEIGHT;

/// The vertical axis: logarithmic, whole decades of microseconds.
#[derive(Debug, Clone, Copy)]
struct Decades {
    low: i32,
    high: i32,
}

impl Decades {
    fn of(series: &[Series]) -> Self {
        let values = || {
            series
                .iter()
                .flat_map(|s| &s.buckets)
                .flat_map(|b| [b.p50_us, b.max_us])
                .flatten()
        };
        // Zero has no logarithm.
        let low = values().min().unwrap_or(1_000).max(1) as f64;
        let high = values().max().unwrap_or(10_000).max(2) as f64;
        let low = low.log10().floor() as i32;
        let high = high.log10().ceil() as i32;
        Self {
            low,
            // At least one decade: heights are divided by their number.
            high: high.max(low + 1),
        }
    }

    fn y(self, us: u64) -> f64 {
        let share =
            ((us.max(1) as f64).log10() - f64::from(self.low)) / f64::from(self.high - self.low);
        BOTTOM - share.clamp(0.0, 1.0) * HEIGHT
    }
}

pub(super) fn section(report: &Report) -> Markup {
    let scale = Scale::of(report);
    let decades = Decades::of(&report.latency);
    html! {
        section {
            h2 { "Client latency" }
            p.legend {
                (swatch("background:var(--p50)", "median"))
                (swatch("background:var(--max)", "longest"))
                (swatch("background:var(--bad)", "served by no Region"))
                (swatch("background:var(--fault);opacity:.2", "fault active"))
                span { "logarithmic scale; includes failover to another Region" }
            }
            @for series in &report.latency {
                h3 { "Clients of " (series.region) }
                div.wide { (draw(report, series, scale, decades)) }
            }
        }
    }
}

fn draw(report: &Report, series: &Series, scale: Scale, decades: Decades) -> Markup {
    let polylines = |class: &str, value: fn(&Bucket) -> Option<u64>| {
        let point = |&(at, us): &(u64, u64)| format!("{:.1},{:.1}", scale.x(at), decades.y(us));
        html! {
            @for line in lines(series, value) {
                polyline.(class) points=(line.iter().map(point).collect::<Vec<_>>().join(" ")) {}
            }
        }
    };
    let label = format!("Latency of the clients of {}", series.region);
    html! {
        svg viewBox={ "0 0 " (WIDTH) " " (BOTTOM + 18.0) } role="img" aria-label=(label) {
            (scale.shade_faults(report, TOP, HEIGHT))
            (scale.grid(TOP, BOTTOM))
            @for decade in decades.low..=decades.high {
                @let us = 10_f64.powi(decade) as u64;
                @let y = decades.y(us);
                line.grid x1=(LEFT) y1=(px(y)) x2=(WIDTH) y2=(px(y)) {}
                text.dim x=(LEFT - 8.0) y=(px(y + 4.0)) text-anchor="end" { (microseconds(us)) }
            }
            (polylines("max", |bucket| bucket.max_us))
            (polylines("p50", |bucket| bucket.p50_us))
            @for bucket in series.buckets.iter().filter(|bucket| bucket.failed > 0) {
                @let x = scale.x(bucket.from_ms + series.bucket_ms / 2);
                circle.failed cx=(px(x)) cy=(TOP + 4.0) r="3" {
                    title { (bucket.failed) " served by no Region" }
                }
            }
        }
    }
}

/// The series as unbroken lines: where nothing was served there is no line. A lone point is a short
/// line, or nobody saw it.
fn lines(series: &Series, value: fn(&Bucket) -> Option<u64>) -> Vec<Vec<(u64, u64)>> {
    let mut lines: Vec<Vec<(u64, u64)>> = vec![Vec::new()];
    for bucket in &series.buckets {
        let at = bucket.from_ms + series.bucket_ms / 2;
        match (value(bucket), lines.last_mut()) {
            (Some(us), Some(line)) => line.push((at, us)),
            (None, Some(line)) if !line.is_empty() => lines.push(Vec::new()),
            _ => {}
        }
    }
    lines.retain(|line| !line.is_empty());
    for line in &mut lines {
        if let [(at, us)] = line.as_slice() {
            let at = *at;
            let us = *us;
            *line = vec![
                (at.saturating_sub(series.bucket_ms / 4), us),
                (at + series.bucket_ms / 4, us),
            ];
        }
    }
    lines
}

fn microseconds(us: u64) -> String {
    match us {
        us if us < 1_000 => format!("{us} µs"),
        us if us < 1_000_000 => format!("{} ms", us / 1_000),
        us => format!("{} s", us / 1_000_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_where_nothing_was_served() {
        let bucket = |from_ms, p50_us: Option<u64>| Bucket {
            from_ms,
            served: usize::from(p50_us.is_some()),
            failed: 0,
            p50_us,
            max_us: p50_us,
        };
        let buckets = [Some(1), Some(2), None, None, Some(3)];
        let series = Series {
            region: "us-east-1".parse().unwrap(),
            bucket_ms: 100,
            buckets: buckets
                .into_iter()
                .zip(0..)
                .map(|(p50, n)| bucket(n * 100, p50))
                .collect(),
        };
        assert_eq!(
            lines(&series, |b| b.p50_us),
            [vec![(50, 1), (150, 2)], vec![(425, 3), (475, 3)]]
        );
    }

    #[test]
    fn axis_has_whole_decades_even_without_values() {
        let Decades { low, high } = Decades::of(&[]);
        assert!(low < high);
        assert_eq!(Decades { low: 3, high: 5 }.y(1_000), BOTTOM);
        assert_eq!(Decades { low: 3, high: 5 }.y(100_000), TOP);
    }
}
