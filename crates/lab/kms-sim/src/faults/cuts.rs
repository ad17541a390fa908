//! Partitions: nodes and Regions that do not reach each other, in one direction or in both.

use super::promotion::maybe_take_over;
use super::{Context, Kind, Needs, Target, other_region};
use crate::address::Address;
use crate::deployment::region_name;
use crate::invariants::Violation;
use std::collections::BTreeSet;

/// How much longer than another partition a Region may be alone, in milliseconds, so that some are
/// alone for longer than their proposals wait.
const MOST_LONGER_MS: u64 = 6_000;

pub(super) const ISOLATE: Kind = Kind {
    weight: 10,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let victim = target.victim;
        context.log(format_args!("{victim} is cut off"));
        cut(context, target.until_ms, |a, b| {
            (a == victim) != (b == victim)
        });
        Ok(())
    },
};

pub(super) const SPLIT: Kind = Kind {
    weight: 7,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let victim = target.victim;
        let region = victim.region;
        let name = region_name(region);
        context.log(format_args!("{name} is cut in two at {victim}"));
        // Other Regions reach both sides, and may ask the smaller one.
        cut(context, target.until_ms, |a, b| {
            a.region == region && b.region == region && (a == victim) != (b == victim)
        });
        Ok(())
    },
};

pub(super) const ONE_WAY: Kind = Kind {
    weight: 7,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let victim = target.victim;
        let all = context.everybody();
        let Some(to) = context.ongoing.draw.pick(&all).copied() else {
            return Ok(());
        };
        context.log(format_args!("nothing gets from {victim} to {to}"));
        cut(context, target.until_ms, |a, b| a == victim && b == to);
        Ok(())
    },
};

pub(super) const PARTIAL: Kind = Kind {
    weight: 7,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let victim = target.victim;
        let mut near = context.everybody();
        near.retain(|address| address.region == victim.region && *address != victim);
        let Some(to) = context.ongoing.draw.pick(&near).copied() else {
            return Ok(());
        };
        context.log(format_args!("{victim} and {to} do not reach each other"));
        cut(context, target.until_ms, |a, b| {
            (a, b) == (victim, to) || (b, a) == (victim, to)
        });
        Ok(())
    },
};

pub(super) const REGION_ISOLATION: Kind = Kind {
    weight: 6,
    needs: Needs::SeveralRegions,
    begin: isolate_region,
};

pub(super) const REGION_CUT: Kind = Kind {
    weight: 6,
    needs: Needs::SeveralRegions,
    begin: cut_between_regions,
};

fn isolate_region(context: &mut Context<'_>, target: Target) -> Result<(), Violation> {
    let region = target.victim.region;
    let name = region_name(region);
    context.log(format_args!("{name} is cut off from the other Regions"));
    let until_ms = target.until_ms + context.ongoing.draw.below(MOST_LONGER_MS);
    cut(context, until_ms, |a, b| {
        (a.region == region) != (b.region == region)
    });
    maybe_take_over(context, region, until_ms);
    Ok(())
}

fn cut_between_regions(context: &mut Context<'_>, target: Target) -> Result<(), Violation> {
    let one = target.victim.region;
    let regions = context.deployment.regions();
    let other = other_region(&mut context.ongoing.draw, one, regions);
    let both_ways = context.ongoing.draw.chance(500);
    context.log(format_args!(
        "{} does not reach {}{}",
        region_name(one),
        region_name(other),
        if both_ways { ", and back" } else { "" }
    ));
    cut(context, target.until_ms, |a, b| {
        (a.region, b.region) == (one, other) || (both_ways && (b.region, a.region) == (one, other))
    });
    Ok(())
}

/// Cuts every link, named by its two ends, for which `is_cut` is true.
fn cut(context: &mut Context<'_>, until_ms: u64, is_cut: impl Fn(Address, Address) -> bool) {
    let links = links(&context.everybody(), is_cut);
    context
        .deployment
        .net
        .change_rules(|rules| rules.cut.extend(links.iter().copied()));
    context.end_at(until_ms, move |context| {
        // Another partition with the same link ends with this one.
        context
            .deployment
            .net
            .change_rules(|rules| rules.cut.retain(|link| !links.contains(link)));
        context.log(format_args!("{} links are whole again", links.len()));
        Ok(())
    });
}

/// The links between different nodes, from and to, for which `chosen` is true.
pub(crate) fn links(
    nodes: &[Address],
    chosen: impl Fn(Address, Address) -> bool,
) -> BTreeSet<(Address, Address)> {
    let every = nodes.iter().flat_map(|a| nodes.iter().map(|b| (*a, *b)));
    every.filter(|(a, b)| a != b && chosen(*a, *b)).collect()
}
