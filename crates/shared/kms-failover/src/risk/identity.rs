//! Decides whether IAM can still change after a promotion.

use kms_types::Region;

use crate::risk::facts::DeploymentFacts;

/// The state of the identity home after the loss of a Region.
#[derive(Debug, PartialEq, Eq)]
pub enum IdentityOutlook {
    /// The lost Region is not, or no longer, the home.
    Unaffected,
    /// This survivor has reported that it holds the identity key.
    CanMoveTo(Region),
    /// No serving Region holds the identity key.
    Stranded,
    /// The Regions that may hold it could not be checked.
    Unknown,
}

impl IdentityOutlook {
    /// `home` is the one that the promoted Region names. It counts if the `facts` name none.
    pub fn after_loss(
        lost: &Region,
        home: Option<&Region>,
        facts: Option<&DeploymentFacts>,
    ) -> Self {
        let Some(facts) = facts.filter(|it| it.identity_home().is_some()) else {
            return match home {
                Some(home) if home != lost => Self::Unaffected,
                _ => Self::Unknown,
            };
        };
        let is_assumed = |region: &&Region| facts.unchecked.contains_key(region);
        match facts
            .identity_holders()
            .filter(|it| *it != lost)
            .min_by_key(is_assumed)
        {
            _ if facts.identity_home() != Some(lost) => Self::Unaffected,
            Some(holder) if is_assumed(&holder) => Self::Unknown,
            Some(holder) => Self::CanMoveTo(holder.clone()),
            None => Self::Stranded,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{IdentityOutlook::*, *};
    use crate::risk::facts::RecordSummary;
    use kms_types::{Epoch, RecordVersion};

    #[test]
    fn only_a_moved_home_or_a_holder_that_has_reported_is_a_success() {
        let [lost, own, holder] =
            ["us-east-1", "eu-west-1", "ap-south-1"].map(|it| it.parse::<Region>().unwrap());
        let unchecked = [None, Some(&lost), Some(&own)]
            .map(|home| IdentityOutlook::after_loss(&lost, home, None));
        assert_eq!(unchecked, [Unknown, Unknown, Unaffected]);

        let identity = Some(RecordSummary {
            version: RecordVersion {
                epoch: Epoch {
                    counter: 1,
                    region: lost.clone(),
                },
                n: 1,
            },
            primary: lost.clone(),
            active_members: vec![lost.clone(), holder.clone()],
        });
        let mut facts = DeploymentFacts::new([].into());
        let outlook = |lost, facts: &_| IdentityOutlook::after_loss(lost, None, Some(facts));
        facts.regions.entry(own.clone()).or_default();
        assert_eq!(outlook(&lost, &facts), Unknown);
        facts.regions.entry(own).or_default().identity = identity;
        assert_eq!(outlook(&lost, &facts), Stranded);
        assert_eq!(outlook(&holder, &facts), Unaffected);
        facts
            .regions
            .insert(holder.clone(), facts.inferred(&holder));
        assert_eq!(outlook(&lost, &facts), CanMoveTo(holder.clone()));
        facts.unchecked.insert(holder.clone(), "timeout".into());
        assert_eq!(outlook(&lost, &facts), Unknown);
    }
}
