//! The application's requests by Region and result, over the faults.

use maud::{Markup, html};
use std::collections::BTreeSet;

use crate::{
    application::RequestBucket,
    html::{
        px,
        scale::{LEFT, Scale},
        swatch,
    },
    report::Report,
};

const ROW: f64 = 64.0;
const GAP: f64 = 12.0;
/// From the bottom of a bar to its top, each with its colour.
const RESULTS: [(&str, &str); 4] = [
    ("succeeded", "var(--ok)"),
    ("refused", "var(--mark)"),
    ("failed", "var(--bad)"),
    ("no-response", "var(--gap)"),
];

pub(super) fn chart(report: &Report, buckets: &[RequestBucket]) -> Markup {
    let scale = Scale::of(report);
    let buckets = Vec::from_iter(
        buckets
            .iter()
            .filter(|it| scale.shows(it.from_ms, it.to_ms)),
    );
    let regions = BTreeSet::from_iter(buckets.iter().map(|it| &it.region));
    let total = |it: &RequestBucket| it.results.values().sum::<u64>();
    let Some(highest) = buckets.iter().max_by_key(|it| total(it)) else {
        return Markup::default();
    };
    let unit = (ROW - GAP) / total(highest) as f64;
    let bottom = ROW * regions.len() as f64;
    html! {
        h3 { "Its requests" }
        p.legend {
            @for (result, colour) in RESULTS { (swatch(&format!("background:{colour}"), &result.replace('-', " "))) }
            (swatch("background:var(--fault);opacity:.2", "fault active"))
            span { "the highest bar is " (total(highest)) " in " (crate::wording::time(highest.to_ms - highest.from_ms)) }
        }
        div.wide {
            svg.requests viewBox={ "0 0 " (super::scale::WIDTH) " " (bottom + 18.0) } role="img"
                aria-label="The application's requests by Region and result" {
                (scale.shade_faults(report, 0.0, bottom))
                (scale.grid(0.0, bottom))
                @for (row, region) in regions.iter().enumerate() {
                    @let base = ROW * (row + 1) as f64;
                    text x=(LEFT - 8.0) y=(px(base - 6.0)) text-anchor="end" { (region) }
                    line.grid x1=(LEFT) y1=(px(base)) x2=(px(scale.x(report.end_ms))) y2=(px(base)) {}
                    @for bucket in buckets.iter().filter(|it| it.region == **region) {
                        (bar(bucket, scale, base, unit))
                    }
                }
            }
        }
    }
}

fn bar(bucket: &RequestBucket, scale: Scale, base: f64, unit: f64) -> Markup {
    let mut top = base;
    let parts = RESULTS.into_iter().filter_map(|(result, colour)| {
        let count = *bucket.results.get(result)?;
        // A single failure must be visible beside thousands of successes.
        let height = (count as f64 * unit).max(2.0);
        top -= height;
        Some((result, colour, count, top, height))
    });
    html! {
        @for (result, colour, count, top, height) in parts {
            rect.(result) x=(px(scale.x(bucket.from_ms))) y=(px(top)) style={ "fill:" (colour) }
                width=(px(scale.width(bucket.from_ms, bucket.to_ms) * 0.85)) height=(px(height)) {
                title { (count) " " (result) }
            }
        }
    }
}
