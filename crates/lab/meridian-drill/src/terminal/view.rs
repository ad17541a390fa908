//! How a drill goes, as lines of a terminal of 80 columns and 24 rows: one per Region, what is down
//! first. Pure.

use kms_types::Region;
use std::cmp::Reverse;

use super::{Colour, Line, stamp};
use crate::wording::counted;

/// Of the narrowest terminal that anybody uses.
pub(super) const COLUMNS: usize = 79;
/// Clients call many times in it: whoever was not served for so long is not served.
const SILENCE_MS: u64 = 1_000;

/// How it goes at one moment.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// Milliseconds since the drill's begin.
    pub at_ms: u64,
    /// The drill, and its step.
    pub title: String,
    /// The Regions.
    pub regions: Vec<RegionView>,
    /// For how long no shared change was acknowledged; nothing before the first.
    pub changes_silent_ms: Option<u64>,
    /// Calls so far, in words.
    pub calls: String,
}

/// One Region at one moment.
#[derive(Debug, Clone)]
pub struct RegionView {
    /// Its name.
    pub name: Region,
    /// Nodes that say that they serve.
    pub ready: usize,
    /// All of its nodes.
    pub nodes: usize,
    /// Calls of the clients at home there that some Region served, per second.
    pub served: usize,
    /// For how long none was; nothing before the first.
    pub silent_ms: Option<u64>,
}

impl RegionView {
    fn is_unserved(&self) -> bool {
        self.silent_ms.is_some_and(|ms| ms >= SILENCE_MS)
    }

    fn line(&self) -> Line {
        let (state, colour) = match (self.ready, self.nodes) {
            (0, _) => ("DOWN", Colour::Bad),
            (ready, nodes) if ready < nodes => ("PARTLY", Colour::Doubtful),
            _ => ("serves", Colour::Good),
        };
        let clients = match self.silent_ms {
            None => String::new(),
            Some(ms) if self.is_unserved() => {
                format!("its clients: NOT SERVED for {}", seconds(ms))
            }
            Some(_) => format!("its clients: {} calls served per second", self.served),
        };
        let text = format!(
            "{state:<7} {:<15} {} of {}  {clients}",
            self.name.as_str(),
            self.ready,
            counted(self.nodes, "node")
        );
        let colour = if self.is_unserved() {
            Colour::Bad
        } else {
            colour
        };
        Line { text, colour }
    }
}

/// The Regions in the worst state are shown, and the others counted.
const MAX_REGIONS: usize = 17;

impl View {
    /// At most 21 lines, because only lines on the screen can be redrawn.
    pub fn lines(&self) -> Vec<Line> {
        let mut regions: Vec<&RegionView> = self.regions.iter().collect();
        regions.sort_by_key(|region| {
            let missing = region.nodes.saturating_sub(region.ready);
            let is_down = region.ready == 0;
            (
                Reverse((is_down, region.is_unserved(), missing)),
                region.name.clone(),
            )
        });
        let title = Line {
            text: format!("{}{}", stamp(self.at_ms), self.title),
            colour: Colour::Strong,
        };
        let changes = self.changes_silent_ms.map(|ms| match ms >= SILENCE_MS {
            true => Line {
                text: format!("shared changes: NONE ACKNOWLEDGED for {}", seconds(ms)),
                colour: Colour::Doubtful,
            },
            false => Line {
                text: "shared changes: acknowledged".to_owned(),
                colour: Colour::Good,
            },
        });
        let calls = Line {
            text: self.calls.clone(),
            colour: Colour::Dim,
        };
        let hidden = regions.len().saturating_sub(MAX_REGIONS);
        let more = (hidden > 0).then(|| Line {
            text: format!("and {hidden} more"),
            colour: Colour::Dim,
        });
        let regions = regions
            .into_iter()
            .take(MAX_REGIONS)
            .map(RegionView::line)
            .chain(more);
        let lines = std::iter::once(title).chain(regions).chain(changes);
        lines.chain([calls]).map(Line::cut).collect()
    }
}

fn seconds(ms: u64) -> String {
    format!("{:.1} s", ms as f64 / 1_000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region(name: &str, ready: usize, silent_ms: u64) -> RegionView {
        RegionView {
            name: name.parse().unwrap(),
            ready,
            nodes: 3,
            served: 20,
            silent_ms: Some(silent_ms),
        }
    }

    #[test]
    fn what_is_down_comes_first_and_every_region_has_one_line() {
        let view = View {
            at_ms: 13_234,
            title: "region-loss, step 5 of 14: promote".into(),
            regions: vec![
                region("ap-southeast-2", 3, 10),
                region("eu-west-1", 2, 10),
                region("us-east-1", 0, 1_500),
            ],
            changes_silent_ms: Some(1_200),
            calls: "1574 ciphertexts".into(),
        };
        let lines = view.lines();
        let text: Vec<&str> = lines.iter().map(|line| line.text.as_str()).collect();
        let expected = [
            "   13.2 s  region-loss, step 5 of 14: promote",
            "DOWN    us-east-1       0 of 3 nodes  its clients: NOT SERVED for 1.5 s",
            "PARTLY  eu-west-1       2 of 3 nodes  its clients: 20 calls served per second",
            "serves  ap-southeast-2  3 of 3 nodes  its clients: 20 calls served per second",
            "shared changes: NONE ACKNOWLEDGED for 1.2 s",
            "1574 ciphertexts",
        ];
        assert_eq!(text, expected);
        assert_eq!(
            (lines[1].colour, lines[3].colour),
            (Colour::Bad, Colour::Good)
        );
    }

    #[test]
    fn the_largest_cluster_fits_on_the_smallest_terminal() {
        let names = (1..=36).map(|number| format!("ap-southeast-{number}"));
        let view = View {
            title: "x".repeat(300),
            regions: names.map(|name| region(&name, 0, 123_456_789)).collect(),
            changes_silent_ms: Some(0),
            calls: "y".repeat(300),
            ..View::default()
        };
        let lines = view.lines();
        assert!(lines.len() < 24, "{}", lines.len());
        assert!(lines.iter().all(|line| line.text.chars().count() < 80));
    }
}
