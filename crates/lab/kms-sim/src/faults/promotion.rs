//! Operators who act although nothing is wrong, or two at a time: `promote` and `evict` of
//! docs/operate/regions.md (rules 6 and 7, failure case 9).

use super::{Context, Kind, Needs, other_region};
use crate::address::RegionNumber;
use crate::deployment::region_name;
use kms_engine::simulation::SimulatedNode;
use kms_region::{EvictScope, Force, PromoteScope};
use kms_types::Region;

/// Most time between two candidates: about one round trip between Regions, so that each may ask for
/// promises while the other does.
const MOST_BETWEEN_CANDIDATES_MS: u64 = 120;
/// How long before its end the loss of a Region is answered by a promotion, in milliseconds: least
/// and most. The lost Region comes back while the others are still at it.
const BEFORE_RETURN_MS: (u64, u64) = (500, 4_000);
/// In how many of a thousand cases operators do not wait for a lost Region.
const TAKE_OVER_PERMILLE: u64 = 600;

/// Nothing ends it: the keys have another primary from then on.
pub(super) const PROMOTION: Kind = Kind {
    weight: 4,
    needs: Needs::SeveralRegions,
    begin: |context, _| {
        let lost = some_data_region(context);
        take_over(context, lost);
        Ok(())
    },
};

/// All other data Regions, each when it likes.
pub(super) const CONTEST: Kind = Kind {
    weight: 2,
    needs: Needs::SeveralRegions,
    begin: |context, _| {
        let lost = some_data_region(context);
        let candidates = (0..context.deployment.shape.data_regions).filter(|by| *by != lost);
        for by in candidates {
            let wait_ms = context.ongoing.draw.between(0, MOST_BETWEEN_CANDIDATES_MS);
            context.go_on_at(context.now_ms() + wait_ms, move |context| {
                promote(context, by, lost);
                Ok(())
            });
        }
        Ok(())
    },
};

/// Nothing ends it but a client that replicates the keys again.
pub(super) const EVICTION: Kind = Kind {
    weight: 2,
    needs: Needs::SeveralRegions,
    begin: |context, target| {
        evict(context, target.victim.region);
        Ok(())
    },
};

/// Some operators give the keys of a lost Region another primary, shortly before it comes back.
pub(super) fn maybe_take_over(context: &mut Context<'_>, lost: RegionNumber, until_ms: u64) {
    if !context.ongoing.draw.chance(TAKE_OVER_PERMILLE) {
        return;
    }
    let (least_ms, most_ms) = BEFORE_RETURN_MS;
    let before_ms = context.ongoing.draw.between(least_ms, most_ms);
    context.go_on_at(until_ms.saturating_sub(before_ms), move |context| {
        // A witness has no keys: the keys of any other Region then.
        let lost = match lost < context.deployment.shape.data_regions {
            true => lost,
            false => some_data_region(context),
        };
        take_over(context, lost);
        Ok(())
    });
}

fn some_data_region(context: &mut Context<'_>) -> RegionNumber {
    let data_regions = context.deployment.shape.data_regions as u64;
    context.ongoing.draw.below(data_regions) as usize
}

/// An operator makes some Region the primary of every key of another.
fn take_over(context: &mut Context<'_>, lost: RegionNumber) {
    let data_regions = context.deployment.shape.data_regions;
    let by = other_region(&mut context.ongoing.draw, lost, data_regions);
    promote(context, by, lost);
}

fn promote(context: &mut Context<'_>, by: RegionNumber, lost: RegionNumber) {
    let name = region_name(by);
    let Some((leader, from)) = context.deployment.leader(by).zip(region(lost)) else {
        return;
    };
    (context.log)(format_args!("promote {name} for all keys of {from}"));
    leader.spawn(|node: SimulatedNode| async move {
        let scope = PromoteScope::AllOf(from);
        let promoted = node.promote(scope, Force::Safe).await;
        tracing::info!(?promoted, "promotion");
    });
}

fn evict(context: &mut Context<'_>, evicted: RegionNumber) {
    let data_regions = context.deployment.shape.data_regions;
    // A witness is a member of no key.
    if evicted >= data_regions {
        return;
    }
    let by = other_region(&mut context.ongoing.draw, evicted, data_regions);
    let name = region_name(by);
    let Some((leader, evicted)) = context.deployment.leader(by).zip(region(evicted)) else {
        return;
    };
    (context.log)(format_args!("{name} evicts {evicted} from all its keys"));
    leader.spawn(|node: SimulatedNode| async move {
        let gone = node.evict(evicted, EvictScope::All).await;
        tracing::info!(?gone, "eviction");
    });
}

fn region(number: RegionNumber) -> Option<Region> {
    region_name(number).parse().ok()
}
