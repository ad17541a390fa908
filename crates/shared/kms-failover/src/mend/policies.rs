//! Mends that put a policy: the document as it was read, with all its edits.

use serde_json::Value;

use super::{
    Plan, Step,
    syntax::{Cli, Resource},
};
use crate::{account::IamName, document, judge::policies::Place};

/// These were not read, and another description would have Terraform replace a policy of IAM.
const LEAVE_THE_REST: &str =
    "lifecycle {\n  ignore_changes = [description, tags]\n  prevent_destroy = true\n}";

impl Plan<'_> {
    pub(super) fn policy(&self, place: &Place, edited: &Value, adds_deny: bool) -> Step {
        let more = if adds_deny {
            ", and to deny what the lost Region denies"
        } else {
            ""
        };
        let summary = format!("Update {place} to allow these calls{more}.");
        if let Place::Key(arn) = place
            && self.new_replica(arn.key).is_some()
        {
            return Step {
                summary: format!("{summary} The step that creates the replica does this."),
                ..Step::default()
            };
        }
        let statements = document::statements(edited)
            .iter()
            .filter_map(document::without_deleted);
        let policy = &document::with_statements(edited, statements.collect());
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
        let (command, resource) = match place {
            Place::Key(arn) => (
                self.on_key("kms put-key-policy --policy-name default", arn.key)
                    .flag("policy", policy),
                Resource::new("aws_kms_key_policy", arn.key)
                    .text("region", &arn.region)
                    .text("key_id", arn.key)
                    .document("policy", policy),
            ),
            Place::Endpoint { region, id } => (
                Cli::new("ec2 modify-vpc-endpoint")
                    .flag("region", region)
                    .flag("vpc-endpoint-id", id)
                    .flag("policy-document", policy),
                Resource::new("aws_vpc_endpoint_policy", id)
                    .text("region", region)
                    .text("vpc_endpoint_id", id)
                    .document("policy", policy),
            ),
            Place::Inline { owner, name } => inline(&IamName::of(owner), name, policy),
            Place::Managed { arn } => managed(arn, policy),
            Place::Control { id, name, kind } => control(id, name, kind, policy),
        };
        let is_regional = matches!(place, Place::Key(_) | Place::Endpoint { .. });
        Step {
            summary,
            commands: vec![command.to_string()],
            terraform: resource.to_string(),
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
        Place::Control { .. } => Some(
            "Do this in the management account. The change affects every account and service that \
             the statement covers.",
        ),
        Place::Managed { .. } => {
            Some("Check who else uses this policy. If it has five versions, delete one first.")
        }
        Place::Key(_) | Place::Inline { .. } | Place::Endpoint { .. } => None,
    }
}

fn inline(owner: &IamName<'_>, name: &str, policy: &Value) -> (Cli, Resource) {
    // It becomes a part of the command, and so is not taken from the file as it is.
    let kind = ["user", "group"]
        .into_iter()
        .find(|kind| *kind == owner.kind)
        .unwrap_or("role");
    (
        Cli::new(&format!("iam put-{kind}-policy"))
            .flag(&format!("{kind}-name"), owner.name)
            .flag("policy-name", name)
            .flag("policy-document", version_first(policy)),
        Resource::new(
            &format!("aws_iam_{kind}_policy"),
            format!("{} {name}", owner.name),
        )
        .text(kind, owner.name)
        .text("name", name)
        .document("policy", policy),
    )
}

fn managed(arn: &str, policy: &Value) -> (Cli, Resource) {
    let IamName { path, name, .. } = IamName::of(arn);
    (
        Cli::new("iam create-policy-version --set-as-default")
            .flag("policy-arn", arn)
            .flag("policy-document", version_first(policy)),
        Resource::new("aws_iam_policy", name)
            .imported(arn)
            .text("name", name)
            .text("path", path)
            .document("policy", policy)
            .line(LEAVE_THE_REST),
    )
}

fn control(id: &str, name: &str, kind: &str, policy: &Value) -> (Cli, Resource) {
    (
        Cli::new("organizations update-policy")
            .flag("policy-id", id)
            .flag("content", policy),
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
