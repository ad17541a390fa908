//! Mends that put a policy: the document as it was read, with all its edits.

use serde_json::Value;
use std::collections::BTreeSet;

use super::{
    EditedPolicy, Plan, Step, StepStage,
    guard::{query_literal, replace_policy, require_policy, set_policy},
    keys::policy_of,
    syntax::{Cli, Resource, depending_on},
};
use crate::{
    account::IamName,
    document,
    judge::policies::Place,
    replicas::{access::AccessEffect, settings::ReplicaName},
};

/// These were not read, and another description would have Terraform replace a policy of IAM.
const LEAVE_THE_REST: &str =
    "lifecycle {\n  ignore_changes = [description, tags]\n  prevent_destroy = true\n}";

const KEY_POLICY: &str = "aws_kms_key_policy";

impl Plan<'_> {
    /// Makes a step that gives access fail until its keys have their new Denies.
    pub(super) fn after_denies(&self, mut step: Step) -> Step {
        // Another account cannot read a key's policy.
        if step.stage <= StepStage::KeyPolicy
            || step.commands.is_empty()
            || step.other_account.is_some()
        {
            return step;
        }
        let mut checks = Vec::new();
        let mut resources = Vec::new();
        let keys = step.obstacles.iter().filter_map(|it| self.key_of.get(it));
        for key in BTreeSet::from_iter(keys) {
            let arn = self.account.key_arn(&self.loss.to, *key);
            let edited = self.policies.get(&Place::Key(arn.clone()));
            let needed = match self.exists(&arn) {
                true => edited
                    .filter(|it| it.reasons.adds_deny)
                    .map(|it| (acceptable(&it.intended), Resource::new(KEY_POLICY, key))),
                // Somebody may have made the replica in another way.
                false => self
                    .drafts
                    .policy(&arn)
                    .cloned()
                    .zip(self.new_replica(*key)),
            };
            if let Some((policy, resource)) = needed {
                checks.push(set_policy(&policy));
                checks.push(require_policy(policy_of(&arn.region, &key.to_string())));
                resources.push(resource);
            }
        }
        step.commands.splice(..0, checks);
        step.terraform = depending_on(&step.terraform, &resources);
        step
    }

    pub(super) fn policy(&self, edited: &EditedPolicy) -> Step {
        let EditedPolicy {
            read,
            intended: edited,
            reasons,
        } = edited;
        let place = &read.place;
        let more = if reasons.adds_deny {
            ", and nothing that the lost Region refuses"
        } else {
            ""
        };
        let summary = format!("Update {place} to allow these calls{more}.");
        let policy = &acceptable(edited);
        if let Place::Inline { owner, .. } = place
            && let Some(name) = IamName::of(owner).permission_set()
        {
            return permission_set(name, policy);
        }
        if let Place::Inline { owner, name } = place
            && self.exceeds_inline_limit(owner, name, policy)
        {
            return Step {
                summary,
                by_hand: Some(format!(
                    "Its inline policies have no room for this, so attach it as a managed policy: {}",
                    version_first(policy)
                )),
                only_before: self.needs_global_control_plane(),
                ..Step::default()
            };
        }
        let (get, put, resource) = match place {
            Place::Key(arn) => (
                policy_of(&arn.region, &arn.key.to_string()),
                format!(
                    "{} --policy",
                    self.on_key("kms put-key-policy --policy-name default", arn.key)
                ),
                Resource::new(KEY_POLICY, arn.key)
                    .text("region", &arn.region)
                    .text("key_id", arn.key)
                    .document("policy", policy),
            ),
            Place::Endpoint { region, id } => (
                Cli::new("ec2 describe-vpc-endpoints --output text")
                    .flag("query", "VpcEndpoints[0].PolicyDocument")
                    .flag("region", region)
                    .flag("vpc-endpoint-ids", id)
                    .to_string(),
                format!(
                    "{} --policy-document",
                    Cli::new("ec2 modify-vpc-endpoint")
                        .flag("region", region)
                        .flag("vpc-endpoint-id", id)
                ),
                Resource::new("aws_vpc_endpoint_policy", id)
                    .text("region", region)
                    .text("vpc_endpoint_id", id)
                    .document("policy", policy),
            ),
            Place::Inline { owner, name } => inline(&IamName::of(owner), name, policy),
            Place::Managed { arn } => managed(arn, policy),
            Place::Control { id, name, kind } => control(id, name, kind, policy),
        };
        let command = replace_policy(get, &read.document, &version_first(policy), put);
        let is_regional = matches!(place, Place::Key(_) | Place::Endpoint { .. });
        Step {
            summary,
            commands: vec![command],
            terraform: resource.to_string(),
            access: match place {
                Place::Key(arn) => {
                    let key = ReplicaName {
                        arn: arn.to_string(),
                        region: arn.region.to_string(),
                    };
                    Some(AccessEffect::of_policy(&key, policy, &read.document))
                }
                _ => None,
            },
            by_hand: caution(place).map(str::to_owned),
            only_before: self.needs_global_control_plane().filter(|_| !is_regional),
            ..Step::default()
        }
    }

    /// IAM limits the size of an identity's inline policies together, without white space.
    fn exceeds_inline_limit(&self, owner: &str, name: &str, policy: &Value) -> bool {
        let limit = match IamName::of(owner).kind {
            "user" => 2_048,
            "group" => 5_120,
            _ => 10_240,
        };
        let present = self
            .account
            .identities
            .get(owner)
            .into_iter()
            .flat_map(|it| &it.inline_policies);
        let others = present
            .filter(|(other, _)| *other != name)
            .map(|(_, policy)| policy);
        others
            .chain([policy])
            .map(|it| it.to_string().len())
            .sum::<usize>()
            > limit
    }
}

/// AWS refuses a policy that names a principal which was deleted.
fn acceptable(policy: &Value) -> Value {
    let statements = document::statements(policy).iter();
    document::with_statements(
        policy,
        statements.filter_map(document::without_deleted).collect(),
    )
}

/// IAM refuses every change to a role that IAM Identity Center manages.
fn permission_set(name: &str, policy: &Value) -> Step {
    Step {
        summary: format!("Update the permission set {name} to allow these calls."),
        by_hand: Some(format!(
            "In IAM Identity Center, merge this into the inline policy of the permission set, and \
             provision it to the account again: {}",
            version_first(policy)
        )),
        only_before: Some("IAM Identity Center needs its own Region and us-east-1"),
        ..Step::default()
    }
}

fn caution(place: &Place) -> Option<&'static str> {
    match place {
        Place::Control { .. } => Some("Do this in the management account."),
        Place::Managed { .. } => Some("If the policy has five versions, delete one first."),
        Place::Key(_) | Place::Inline { .. } | Place::Endpoint { .. } => None,
    }
}

/// The commands that read and write a policy, and its resource. The new text follows the second.
type PolicyCommands = (String, String, Resource);

fn inline(owner: &IamName<'_>, name: &str, policy: &Value) -> PolicyCommands {
    // It becomes a part of the command, and so is not taken from the file as it is.
    let kind = ["user", "group"]
        .into_iter()
        .find(|kind| *kind == owner.kind)
        .unwrap_or("role");
    let command =
        |name: &str| Cli::new(&format!("iam {name}")).flag(&format!("{kind}-name"), owner.name);
    let exists = command(&format!("list-{kind}-policies --output json")).flag(
        "query",
        format!("contains(PolicyNames || `[]`, {})", query_literal(name)),
    );
    let get = command(&format!(
        "get-{kind}-policy --query PolicyDocument --output json"
    ));
    let put = command(&format!("put-{kind}-policy")).flag("policy-name", name);
    (
        format!(
            "{{ has=$({exists}) && if [ \"$has\" = true ]; then {}; else echo null; fi; }}",
            get.flag("policy-name", name)
        ),
        format!("{put} --policy-document"),
        Resource::new(
            &format!("aws_iam_{kind}_policy"),
            format!("{} {name}", owner.name),
        )
        .text(kind, owner.name)
        .text("name", name)
        .document("policy", policy),
    )
}

fn managed(arn: &str, policy: &Value) -> PolicyCommands {
    let IamName { path, name, .. } = IamName::of(arn);
    let command = |name| Cli::new(name).flag("policy-arn", arn);
    (
        format!(
            "{} --version-id \"$({})\"",
            command("iam get-policy-version --query PolicyVersion.Document --output json"),
            command("iam get-policy --query Policy.DefaultVersionId --output text")
        ),
        format!(
            "{} --policy-document",
            command("iam create-policy-version --set-as-default")
        ),
        Resource::new("aws_iam_policy", name)
            .imported(arn)
            .text("name", name)
            .text("path", path)
            .document("policy", policy)
            .line(LEAVE_THE_REST),
    )
}

fn control(id: &str, name: &str, kind: &str, policy: &Value) -> PolicyCommands {
    let command = |name| Cli::new(name).flag("policy-id", id);
    (
        command("organizations describe-policy --query Policy.Content --output text").to_string(),
        format!("{} --content", command("organizations update-policy")),
        Resource::new("aws_organizations_policy", id)
            .imported(id)
            .text("name", name)
            .text("type", kind)
            .document("content", policy)
            .line(LEAVE_THE_REST),
    )
}

/// IAM refuses some documents whose `Version` comes after their statements.
fn version_first(policy: &Value) -> String {
    let member = |name| Some(format!("\"{name}\":{}", policy.get(name)?));
    let members: Vec<String> = ["Version", "Id", "Statement"]
        .into_iter()
        .filter_map(member)
        .collect();
    format!("{{{}}}", members.join(","))
}
