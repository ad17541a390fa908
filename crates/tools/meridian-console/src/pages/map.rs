//! The map: what is true now, Regions with their nodes, links, the heartbeat between Regions, what
//! is broken, and the keys that need a look.

use kms_types::Availability;
use kms_types::Region;
use maud::{Markup, html};
use std::fmt::Write;

use crate::{
    deployment::{Node, Peer, Process, RegionView, View},
    drills::Run,
    form::address,
    heart::{Cell, Heart, MAX_MATRIX_REGIONS, Outcome, SHOWN, decryptors},
    keys::Key,
    pages::{
        keys::{dots, loading_notice, name_of, what},
        layout::{Life, Page, Tab, order},
    },
    story::{self, Condition, is_between, since, skew},
    watch::{Heartbeat, Now},
};

/// Keys on the map; the others are a click away.
const MOST_KEYS: usize = 6;
/// Links that are fine are shown while there are so few Regions.
const FEW_REGIONS: usize = 4;

/// The page.
pub(crate) fn page(now: &Now, run: Option<&Run>) -> Page {
    let story = story::tell(now);
    let title = story.say.trim_end_matches('.').to_owned();
    let main = html! {
        header.story {
            div {
                h1 { (story.say) }
                @for cost in &story.cost {
                    p { (cost) }
                }
            }
            @if let Some(step) = &story.next { (order(&step.label, &step.order, "go")) }
        }
        @if let Some(run) = run.filter(|run| run.end.is_none()) {
            p.hint { "The drill " a href="/drills" { (run.name) } " is running." }
        }
        (loading_notice(now))
        (regions(now))
        (links(&now.view))
        @if now.view.can_be_broken() { (breaking(&now.view)) }
        @if now.heartbeat == Heartbeat::Beats { (heart(now)) }
        (keys(now))
    };
    Page {
        title,
        tab: Tab::Map,
        main,
        life: Life::Lives,
    }
}

/// The page of what can be done to a Region, a node or a link, where anything can.
fn sheet(view: &View, a: &str, b: Option<&str>) -> Option<String> {
    if !view.can_be_broken() {
        return None;
    }
    let b = b.map(|b| ("b", b));
    let pairs: Vec<(&str, &str)> = [("a", a)].into_iter().chain(b).collect();
    Some(address("/break", &pairs))
}

/// The Regions with their nodes.
pub(crate) fn regions(now: &Now) -> Markup {
    html! {
        div #regions.regions.many[now.view.regions.len() > MAX_MATRIX_REGIONS] {
            @for region in &now.view.regions { (card(now, region)) }
        }
    }
}

fn card(now: &Now, region: &RegionView) -> Markup {
    let condition = Condition::of(region);
    let name = region.name.as_str();
    let mood = match region.availability {
        Availability::Healthy => "ok",
        Availability::Degraded | Availability::Unknown => "warn",
        Availability::Down => "bad",
    };
    let since = now.lost.get(&region.name).copied().flatten().map(since);
    let led = now.keys.led_by(&region.name);
    let held = now
        .keys
        .all
        .values()
        .filter(|key| key.members.contains(&region.name) && !key.is_ours())
        .count();
    html! {
        article.region.lost[condition.is_lost()] id={ "region-" (name) } {
            header {
                h2 {
                    a href=[sheet(&now.view, name, None)] data-sheet { (name) }
                }
                span.tag.(mood) {
                    (condition.tag(region.nodes.len()))
                    @if let Some(since) = since { " " (since) }
                }
            }
            div.nodes {
                @for node in &region.nodes { (circle(&now.view, region, node)) }
            }
            p.facts {
                span.availability title=(region.alarms.join("\n")) {
                    (region.availability.as_str())
                }
                @if region.is_witness {
                    span { "witness: votes, but holds no keys" }
                } @else if !now.keys.all.is_empty() {
                    span {
                        b { (held) }
                        @if held == 1 { " key" } @else { " keys" }
                    }
                    span {
                        "primary of "
                        b { (led) }
                    }
                }
            }
        }
    }
}

/// How a node looks, and the word below it.
fn state_of(region: &RegionView, node: &Node) -> (&'static str, String) {
    match &node.process {
        Process::Killed => ("dead", "killed".into()),
        Process::Died(_) => ("dead", "died".into()),
        Process::Unheard => ("dead", "no response".into()),
        Process::Frozen => ("frozen", "frozen".into()),
        Process::Running if node.disk_full => ("late", "disk full".into()),
        Process::Running if !node.serves => ("late", "not ready".into()),
        Process::Running if node.skew_ms != 0 => ("alive", skew(node.skew_ms)),
        Process::Running if region.leader == Some(node.number) => ("alive", "leader".into()),
        Process::Running => ("alive", String::new()),
    }
}

fn circle(view: &View, region: &RegionView, node: &Node) -> Markup {
    let (look, word) = state_of(region, node);
    let leads = region.leader == Some(node.number) && look == "alive";
    let target = format!("{}/{}", region.name, node.number);
    html! {
        a.node.(look).leads[leads] href=[sheet(view, &target, None)] data-sheet {
            i {}
            span { "node " (node.number) }
            small { (word) }
        }
    }
}

/// Every two Regions, and how far apart they are.
pub(crate) fn links(view: &View) -> Markup {
    let all = &view.regions;
    let pairs = all
        .iter()
        .enumerate()
        .flat_map(|(index, a)| all.iter().skip(index + 1).map(move |b| (a, b)));
    let links: Vec<(Link, &RegionView, &RegionView)> =
        pairs.map(|(a, b)| (Link::of(view, a, b), a, b)).collect();
    let is_shown = |(link, a, b): &&(Link, &RegionView, &RegionView)| {
        // The card of a lost Region says all that its links would.
        let follows_from_loss = link.look == "gone" && !(a.serves() && b.serves());
        all.len() <= FEW_REGIONS || link.look != "whole" && !follows_from_loss
    };
    let column = |region: &RegionView| all.iter().take_while(|it| it.name != region.name).count();
    html! {
        @if !links.is_empty() {
            section #links.links.placed[all.len() <= FEW_REGIONS].{ "of-" (all.len()) }
                aria-label="Links between Regions"
            {
                @for (link, a, b) in links.iter().filter(is_shown) {
                    a   .link
                        .(link.look)
                        .{ "from-" (column(a)) }
                        .{ "to-" (column(b)) }
                        href=[sheet(view, a.name.as_str(), Some(b.name.as_str()))]
                        data-sheet
                    {
                        span { (a.name) }
                        i {}
                        span { (b.name) }
                        small { (link.says) }
                    }
                }
            }
        }
    }
}

struct Link {
    look: &'static str,
    says: String,
}

impl Link {
    fn of(view: &View, a: &RegionView, b: &RegionView) -> Self {
        let between = view
            .links
            .iter()
            .filter(|link| is_between(link, &a.name, &b.name));
        let faults: Vec<&str> = between.clone().map(|link| link.what.as_str()).collect();
        let hears = |from: &RegionView, of: &Region| -> Option<Peer> {
            from.peers.iter().find(|peer| peer.region == *of).cloned()
        };
        let ends = [hears(a, &b.name), hears(b, &a.name)];
        let ends: Vec<Peer> = ends.into_iter().flatten().collect();
        let lag = ends.iter().filter_map(|peer| peer.lag).max().unwrap_or(0);
        let silent = ends
            .iter()
            .filter_map(|peer| peer.silent_s)
            .max()
            .unwrap_or(0);
        let lost = [a, b].into_iter().find(|region| !region.serves());
        let distance = match lag {
            _ if lost.is_some() => "unreachable".to_owned(),
            0 if ends.iter().all(|peer| peer.silent_s.is_none()) => "no contact".to_owned(),
            0 if ends.iter().any(|peer| peer.lag.is_none()) && silent > 0 => {
                format!("silent for {silent} s")
            }
            0 => "in sync".to_owned(),
            1 => "1 change behind".to_owned(),
            lag => format!("{lag} changes behind"),
        };
        let look = match faults.as_slice() {
            _ if between.clone().any(|link| link.is_cut) => "cut",
            _ if lost.is_some() || silent > 5 => "gone",
            [] => "whole",
            _ => "slow",
        };
        // What was done says enough while nothing has come of it.
        let is_quiet = !faults.is_empty() && distance == "in sync";
        let distance = (!is_quiet).then_some(distance.as_str());
        let says = faults.into_iter().chain(distance);
        Self {
            look,
            says: says.collect::<Vec<_>>().join(", "),
        }
    }
}

/// Faults in force, and the shortest ways to new ones.
fn breaking(view: &View) -> Markup {
    let faults = story::faults(view);
    // What is broken already is not offered again.
    let names: Vec<&str> = view
        .data_regions()
        .filter(|region| region.serves())
        .map(|region| region.name.as_str())
        .collect();
    html! {
        section #break {
            h2 {
                "Inject a fault"
                small { "or choose a Region, a node or a link above" }
            }
            div.chips {
                @for fault in &faults {
                    div.fault {
                        span { (fault.what) }
                        (order(&fault.end.label, &fault.end.order, ""))
                    }
                }
                @if faults.len() > 1 { (order("Heal all faults", "local heal --all", "")) }
                @if let Some(first) = names.first() {
                    (order(&format!("Kill {first}"), &format!("local kill {first}"), ""))
                    (order("Freeze its leader", &format!("local pause {first}/leader"), ""))
                }
                @if let [first, second, ..] = names.as_slice() {
                    (order("Partition a link", &format!("local partition {first} {second}"), ""))
                    (order("Add inter-Region latency", "local latency --preset aws", ""))
                }
                a.button href="/break" data-sheet { "More…" }
            }
        }
    }
}

/// Who opens what another encrypted.
fn heart(now: &Now) -> Markup {
    let regions: Vec<Region> = now
        .view
        .data_regions()
        .map(|region| region.name.clone())
        .collect();
    let heart = &now.heart;
    html! {
        section #heart {
            h2 {
                "Cross-Region decryption"
                small { "the console's own key, tested every second for the last minute" }
            }
            @if let Some(trouble) = &heart.trouble {
                p.trouble { "Cannot test: " (trouble.to_string()) }
            }
            @if regions.len() > MAX_MATRIX_REGIONS {
                (ring(heart, &regions))
            } @else {
                (matrix(heart, &regions))
            }
        }
    }
}

fn ring(heart: &Heart, regions: &[Region]) -> Markup {
    html! {
        table.heart.ring {
            tbody {
                // From the last, so that the decrypting Regions are in the order of their cards.
                @for from in regions.last().into_iter().chain(regions).take(regions.len()) {
                    @for to in decryptors(from, regions) {
                        tr {
                            th scope="row" {
                                (to)
                                small {
                                    "decrypts for " (from)
                                    @if heart.is_old(from) { ", from before the outage" }
                                }
                            }
                            (pulse(heart.cells.get(&(from.clone(), to.clone())), heart.beat))
                        }
                    }
                }
            }
        }
    }
}

fn matrix(heart: &Heart, regions: &[Region]) -> Markup {
    html! {
        div.wide {
            table.heart {
                thead {
                    tr {
                        th scope="col" { "encrypted in" }
                        @for region in regions {
                            th scope="col" {
                                span { "decrypted in " }
                                (region)
                            }
                        }
                    }
                }
                tbody {
                    @for from in regions {
                        tr {
                            th scope="row" {
                                (from)
                                @if heart.is_old(from) {
                                    small { "before the outage" }
                                }
                            }
                            @for to in regions {
                                (pulse(heart.cells.get(&(from.clone(), to.clone())), heart.beat))
                            }
                        }
                    }
                }
            }
        }
    }
}

fn pulse(cell: Option<&Cell>, beat: u64) -> Markup {
    let Some(cell) = cell else {
        return html! {
            td {
                small { "–" }
            }
        };
    };
    let (opened, failed) = strokes(cell, beat);
    let says = match (&cell.trouble, cell.failing_since) {
        (Some(trouble), Some(since))
            if trouble.is_silence() || trouble.code.starts_with("ServiceUnavailable") =>
        {
            format!("no response for {} s", beat.saturating_sub(since) + 1)
        }
        (Some(trouble), _) => trouble.code.clone(),
        (None, _) => median(cell),
    };
    html! {
        td.bad[cell.trouble.is_some()] {
            svg viewBox="0 0 120 24" preserveAspectRatio="none" aria-hidden="true" {
                path.opened d=(opened) {}
                path.failed d=(failed) {}
            }
            small { (says) }
        }
    }
}

/// A stroke for each try: as high as it took long, or the whole height when it failed.
fn strokes(cell: &Cell, beat: u64) -> (String, String) {
    let mut opened = String::new();
    let mut failed = String::new();
    for (number, outcome) in &cell.outcomes {
        let x = 2 * (SHOWN + number).saturating_sub(beat) - 1;
        let _ = match outcome {
            Outcome::Opened { us } => write!(opened, "M{x} 24v-{}", height(*us)),
            Outcome::Failed => write!(failed, "M{x} 24v-24"),
        };
    }
    (opened, failed)
}

/// Twice as long is a step higher: a millisecond and a second are both seen.
fn height(us: u64) -> u32 {
    let steps = (us.max(250) / 250).ilog2();
    (4 + steps * 3 / 2).min(22)
}

/// Of the last ten that came back, so that the number stands still.
fn median(cell: &Cell) -> String {
    let opened = cell
        .outcomes
        .iter()
        .rev()
        .filter_map(|(_, outcome)| match outcome {
            Outcome::Opened { us } => Some(*us),
            Outcome::Failed => None,
        });
    let mut last: Vec<u64> = opened.take(10).collect();
    last.sort_unstable();
    last.get(last.len() / 2)
        .map_or_else(String::new, |us| match *us {
            us if us < 10_000 => format!("{:.1} ms", us as f64 / 1_000.0),
            us => format!("{} ms", us / 1_000),
        })
}

/// Returns the keys that the map shows, those that need a look first, and the number of all.
pub(crate) fn first_keys(now: &Now) -> (Vec<&Key>, usize) {
    let mut keys: Vec<&Key> = now
        .keys
        .search("")
        .into_iter()
        .filter(|key| !key.is_ours())
        .collect();
    let all = keys.len();
    let looks = |key: &&Key| what(key, now).1 != "ok";
    keys.sort_by_cached_key(|key| !looks(key));
    keys.truncate(MOST_KEYS);
    (keys, all)
}

fn keys(now: &Now) -> Markup {
    let (keys, all) = first_keys(now);
    html! {
        section #keys {
            h2 {
                "Keys"
                @if let Some(at) = now.keys.outdated_since(|it| !now.lost.contains_key(it)) {
                    small { "the counts and the choice of keys may be " (since(at)) " old" }
                }
            }
            div.card {
                table.list {
                    tbody {
                        @for key in keys {
                            @let (says, mood) = what(key, now);
                            tr {
                                td { (name_of(key)) }
                                td { (dots(key, now)) }
                                td.(mood) { (says) }
                            }
                        }
                        @if all == 0 {
                            tr {
                                td {
                                    "There is no key yet. "
                                    a href="/keys#create" { "Create one" }
                                }
                            }
                        }
                        @if all > MOST_KEYS {
                            tr {
                                td colspan="3" {
                                    a href="/keys" { "All " (all) " keys" }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longer_is_higher_and_a_failure_is_highest() {
        let heights = [100, 1_000, 10_000, 100_000, 1_000_000].map(height);
        assert!(
            heights.windows(2).all(|pair| pair[0] < pair[1]),
            "{heights:?}"
        );
        let mut cell = Cell::default();
        cell.outcomes.push_back((99, Outcome::Opened { us: 900 }));
        cell.outcomes.push_back((100, Outcome::Failed));
        assert_eq!(
            strokes(&cell, 100),
            ("M117 24v-5".into(), "M119 24v-24".into())
        );
        assert_eq!(median(&cell), "0.9 ms");
    }
}
