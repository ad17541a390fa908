//! Messages that are lost, doubled, reordered or late (invariant C7).

use super::cuts::links;
use super::{Context, Kind, Needs, Target};
use crate::address::Address;
use crate::invariants::Violation;

/// How much later messages come, in milliseconds: least and most. The most is above the timeouts of
/// heartbeats and elections, and below those of calls.
const DELAY_MS: (u64, u64) = (20, 700);

pub(super) const LOSS: Kind = Kind {
    weight: 6,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let permille = context.ongoing.draw.between(10, 250);
        context.log(format_args!("{permille} of 1000 messages are lost"));
        let net = &context.deployment.net;
        net.change_rules(|rules| rules.loss_permille = permille);
        context.end_at(target.until_ms, |context| {
            let net = &context.deployment.net;
            // Another loss that has begun meanwhile ends with this one.
            net.change_rules(|rules| rules.loss_permille = 0);
            Ok(())
        });
        Ok(())
    },
};

pub(super) const DUPLICATION: Kind = Kind {
    weight: 6,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let permille = context.ongoing.draw.between(50, 400);
        context.log(format_args!("{permille} of 1000 requests come twice"));
        let net = &context.deployment.net;
        net.change_rules(|rules| rules.twice_permille = permille);
        context.end_at(target.until_ms, |context| {
            let net = &context.deployment.net;
            net.change_rules(|rules| rules.twice_permille = 0);
            Ok(())
        });
        Ok(())
    },
};

pub(super) const REORDERING: Kind = Kind {
    weight: 6,
    needs: Needs::OneRegion,
    begin: |context, target| {
        let permille = context.ongoing.draw.between(10, 200);
        context.log(format_args!("{permille} of 1000 messages come late"));
        let net = &context.deployment.net;
        net.change_rules(|rules| rules.late_permille = permille);
        context.end_at(target.until_ms, |context| {
            let net = &context.deployment.net;
            net.change_rules(|rules| rules.late_permille = 0);
            Ok(())
        });
        Ok(())
    },
};

pub(super) const DELAY: Kind = Kind {
    weight: 6,
    needs: Needs::OneRegion,
    begin: delay,
};

fn delay(context: &mut Context<'_>, target: Target) -> Result<(), Violation> {
    let victim = target.victim;
    let all = context.everybody();
    let to = context.ongoing.draw.pick(&all).copied();
    let delay_ms = context.ongoing.draw.between(DELAY_MS.0, DELAY_MS.1);
    let Some(to) = to else {
        return Ok(());
    };
    let between_regions = context.ongoing.draw.chance(500);
    context.log(format_args!(
        "{delay_ms} ms more between {victim} and {to}{}",
        if between_regions {
            ", whole Regions"
        } else {
            ""
        }
    ));
    let is_slow = |a: Address, b: Address| match between_regions {
        true => a.region == victim.region && b.region == to.region,
        false => a == victim && b == to,
    };
    let slow = links(&all, |a, b| is_slow(a, b) || is_slow(b, a));
    context.deployment.net.change_rules(|rules| {
        rules
            .slow_ms
            .extend(slow.iter().map(|link| (*link, delay_ms)));
    });
    context.end_at(target.until_ms, move |context| {
        let net = &context.deployment.net;
        net.change_rules(|rules| rules.slow_ms.retain(|link, _| !slow.contains(link)));
        Ok(())
    });
    Ok(())
}
