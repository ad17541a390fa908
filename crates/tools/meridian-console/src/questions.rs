//! From "Decrypt was denied" in a log to the statement that did it; and what a policy would change
//! before it is put.

use kms_types::Region;

use crate::{
    caller::Caller,
    deployment::{Deployment, Explanation, Question, Refused},
    details,
    policy_text::statement,
};

/// Callers that a policy is tried on.
const MOST_CALLERS: usize = 16;

/// What a refusal says of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Denial {
    pub(crate) who: String,
    pub(crate) action: String,
    /// Refusals that would tell strangers which keys there are name none.
    pub(crate) key: Option<String>,
}

impl Denial {
    /// Finds the sentence of AWS in whatever a log has around it.
    pub(crate) fn read(text: &str) -> Option<Self> {
        let word = |after: &str| {
            let rest = text.split_once(after)?.1;
            let word = rest
                .split(|c: char| c.is_whitespace() || "\"',;".contains(c))
                .next()?;
            let word = word.trim_end_matches('.');
            (!word.is_empty()).then(|| word.to_owned())
        };
        Some(Self {
            who: word("User: ")?,
            action: word("is not authorized to perform: ")?,
            key: word("on resource: ").filter(|arn| arn.starts_with("arn:")),
        })
    }
}

/// The Region of an ARN.
pub(crate) fn region_of(arn: &str) -> Option<Region> {
    arn.split(':').nth(3)?.parse().ok()
}

/// Whether each caller may do each thing: now, and under a policy that is proposed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Effects {
    pub(crate) actions: Vec<&'static str>,
    pub(crate) rows: Vec<(String, Vec<Effect>)>,
    /// Why some of the account's users and roles have no row.
    pub(crate) omitted: Option<String>,
}

/// One caller and one action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Effect {
    pub(crate) before: bool,
    pub(crate) after: bool,
}

impl Effects {
    /// What changes, a sentence each.
    pub(crate) fn changes(&self) -> Vec<String> {
        let rows = self.rows.iter();
        rows.flat_map(|(who, effects)| {
            let with = |wanted: Effect| -> Vec<&str> {
                let cells = effects.iter().zip(&self.actions);
                let cells = cells.filter(|(effect, _)| **effect == wanted);
                cells.map(|(_, action)| *action).collect()
            };
            let gains = with(Effect {
                before: false,
                after: true,
            });
            let loses = with(Effect {
                before: true,
                after: false,
            });
            let name = crate::pages::layout::short_name(who).to_owned();
            let gains = (!gains.is_empty()).then(|| format!("{name} gains {}", gains.join(", ")));
            let loses = (!loses.is_empty()).then(|| format!("{name} loses {}", loses.join(", ")));
            gains.into_iter().chain(loses)
        })
        .collect()
    }
}

/// What callers would do with a key of this usage.
fn actions(usage: &str) -> Vec<&'static str> {
    let use_it: &[&str] = match usage {
        "SIGN_VERIFY" => &["Sign", "Verify"],
        "GENERATE_VERIFY_MAC" => &["GenerateMac", "VerifyMac"],
        "KEY_AGREEMENT" => &["DeriveSharedSecret", "GetPublicKey"],
        _ => &["Encrypt", "Decrypt", "GenerateDataKey"],
    };
    let manage = ["DescribeKey", "PutKeyPolicy", "ScheduleKeyDeletion"];
    use_it.iter().copied().chain(manage).collect()
}

/// The account's root, users and roles, and whoever is asked about; and why some are missing.
async fn callers(
    caller: &Caller,
    region: &Region,
    account: &str,
    also: Option<&str>,
) -> (Vec<String>, Option<String>) {
    let (users, roles) = futures::join!(
        caller.identities(region, "ListUsers"),
        caller.identities(region, "ListRoles"),
    );
    let mut all: Vec<String> = also.into_iter().map(str::to_owned).collect();
    all.push(format!("arn:aws:iam::{account}:root"));
    let failure = users.as_ref().err().or(roles.as_ref().err());
    let failure = failure.map(|refusal| format!("they could not be listed ({refusal})"));
    all.extend([users, roles].into_iter().flatten().flatten());
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|who| seen.insert(who.clone()));
    let excess = (all.len() > MOST_CALLERS).then(|| format!("only {MOST_CALLERS} are tried"));
    all.truncate(MOST_CALLERS);
    (all, failure.or(excess))
}

/// A key whose policy is looked at.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub(crate) region: &'a Region,
    pub(crate) arn: &'a str,
    pub(crate) account: &'a str,
    pub(crate) usage: &'a str,
}

/// Asks for every caller and action twice: as it is, and as it would be.
pub(crate) async fn effects(
    deployment: &dyn Deployment,
    caller: &Caller,
    subject: Subject<'_>,
    proposed: &str,
    also: Option<&str>,
) -> Result<Effects, Refused> {
    let actions = actions(subject.usage);
    let (callers, omitted) = callers(caller, subject.region, subject.account, also).await;
    let policies = [None, Some(proposed.to_owned())];
    let mut questions = Vec::new();
    for who in &callers {
        for action in &actions {
            questions.extend(policies.iter().map(|policy| Question {
                principal: who.clone(),
                action: format!("kms:{action}"),
                key: Some(subject.arn.to_owned()),
                key_policy: policy.clone(),
                ..Question::default()
            }));
        }
    }
    let answers = deployment.explain(subject.region, questions).await?;
    let allowed: Result<Vec<bool>, Refused> = answers
        .into_iter()
        .map(|answer| answer.map(|explanation: Explanation| explanation.is_allowed))
        .collect();
    let allowed = allowed?;
    let effect = |pair: &[bool]| match pair {
        [before, after] => Some(Effect {
            before: *before,
            after: *after,
        }),
        _ => None,
    };
    let rows = allowed.chunks(actions.len() * policies.len());
    let rows = rows.map(|row| row.chunks(policies.len()).filter_map(effect).collect());
    Ok(Effects {
        rows: callers.into_iter().zip(rows).collect(),
        actions,
        omitted,
    })
}

/// The statements of an explanation as they are written: source, policy, index, text. Only policies
/// that this caller may read.
pub(crate) async fn texts(
    caller: &Caller,
    region: &Region,
    explanation: &Explanation,
) -> Vec<(String, String, usize, String)> {
    let mut texts = Vec::new();
    for policy in &explanation.policies {
        let document = match policy.source.as_str() {
            "resource" => details::policy(caller, region, &explanation.resource).await,
            "identity" => caller.identity_policy(region, &policy.name).await,
            _ => continue,
        };
        let Ok(document) = document else { continue };
        let statements = (0..policy.statements.len()).filter_map(|index| {
            let text = statement(&document, index)?;
            Some((policy.source.clone(), policy.name.clone(), index, text))
        });
        texts.extend(statements);
    }
    texts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentence_is_found_in_a_log() {
        let log = "2026-02-03 ERROR app: An error occurred (AccessDeniedException) when calling \
                   the Decrypt operation: User: arn:aws:iam::000000000000:user/ann is not \
                   authorized to perform: kms:Decrypt on resource: \
                   arn:aws:kms:eu-west-1:000000000000:key/mrk-1 because no identity-based policy \
                   allows the kms:Decrypt action";
        let denial = Denial::read(log).unwrap();
        assert_eq!(denial.who, "arn:aws:iam::000000000000:user/ann");
        assert_eq!(denial.action, "kms:Decrypt");
        let key = denial.key.unwrap();
        assert_eq!(region_of(&key).unwrap().as_str(), "eu-west-1");
        assert!(Denial::read("connection refused").is_none());
    }

    #[test]
    fn changes_are_told_by_caller() {
        let effect = |before, after| Effect { before, after };
        let effects = Effects {
            omitted: None,
            actions: vec!["Encrypt", "Decrypt"],
            rows: vec![
                (
                    "arn:aws:iam::1:user/ann".into(),
                    vec![effect(true, true), effect(false, true)],
                ),
                (
                    "arn:aws:iam::1:user/bob".into(),
                    vec![effect(true, false), effect(true, false)],
                ),
            ],
        };
        assert_eq!(
            effects.changes(),
            ["user/ann gains Decrypt", "user/bob loses Encrypt, Decrypt"]
        );
    }
}
