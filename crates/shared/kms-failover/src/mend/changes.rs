//! Mends around a key: its state, aliases, tags and grants, and the Region's own settings.

use kms_types::KeyId;
use serde_json::{Value, json};

use super::{
    Change, Plan, Step, Withholding,
    guard::{query_literal, unless},
    keys::state_of,
    syntax::{Cli, Resource, comment, literal},
};
use crate::{
    account::{IamName, Key, grantee},
    json::Lenient,
    traffic::Pool,
};

pub(super) const IMPORT: &str = "Import the same material there, from a copy outside the lost Region: `aws kms \
                      get-parameters-for-import`, then `import-key-material`.";

impl Plan<'_> {
    pub(super) fn change(&self, change: &Change) -> Option<Step> {
        Some(match change {
            Change::EnableRegion => self.enable_region(),
            Change::NewKey { key } => self.new_key(*key)?,
            Change::KeyForCopies { key } => self.key_for_copies(*key)?,
            Change::Replica { key } => self.replica(*key)?,
            Change::Enable { key, state } => self.enable(*key, state),
            Change::Alias { name, key } => self.alias(name, *key),
            Change::Tag { key, name, value } => self.tag(*key, name, value),
            Change::Grant { key, terms } => self.grant(*key, terms),
            Change::Quota { pool, needed } => self.quota(*pool, *needed),
            Change::Unpin { principal } => by_hand(
                format!("Change {principal} to refer to keys by id or alias."),
                format!(
                    "Change its configuration, or use a keyring that supports multi-Region keys. \
                     If it already selects the ARN for the Region it runs in, pass --region-aware \
                     {}.",
                    IamName::of(principal).name
                ),
            ),
            Change::ByHand { fact } => Step {
                only_before: Some("the required change is unknown"),
                ..by_hand(
                    format!("Decide whether this is intended: {fact}."),
                    format!(
                        "No fix is proposed. The policy may deny the caller or {} on purpose, or \
                         require a missing VPC endpoint.",
                        self.loss.to
                    ),
                )
            },
            Change::Withheld { fact, reason } => Step {
                only_before: match reason {
                    // Its other obstacles say whether they can wait.
                    Withholding::StillFails => None,
                    Withholding::TagValue | Withholding::AliasTaken(_) => None,
                    _ => Some("the required change is unknown"),
                },
                ..by_hand(
                    format!("Decide what to do: {fact}."),
                    format!("No command is proposed, because {reason}."),
                )
            },
        })
    }

    pub(super) fn on_key(&self, command: &str, key: KeyId) -> Cli {
        Cli::new(command)
            .flag("region", &self.loss.to)
            .flag("key-id", key)
    }

    fn enable_region(&self) -> Step {
        let to = &self.loss.to;
        Step {
            summary: format!("Enable {to} and read the account again, or choose another Region."),
            commands: vec![unless(
                Cli::new("account get-region-opt-status")
                    .flag("region-name", to)
                    .flag("query", "starts_with(RegionOptStatus, `\"ENABL\"`)"),
                Cli::new("account enable-region").flag("region-name", to),
            )],
            terraform: Resource::new("aws_account_region", to)
                .text("region_name", to)
                .line("enabled = true")
                .to_string(),
            only_before: Some("keys and data must be replicated first"),
            ..Step::default()
        }
    }

    fn enable(&self, key: KeyId, state: &str) -> Step {
        let summary = format!("Make {key} usable in {}.", self.loss.to);
        let enable = self.on_key("kms enable-key", key).to_string();
        let is_kept = self
            .on_key("kms describe-key", key)
            .flag("query", "!ends_with(KeyMetadata.KeyState, `\"Deletion\"`)");
        let cancel = unless(is_kept, self.on_key("kms cancel-key-deletion", key));
        let is_imported = self.lost_key(key).is_some_and(Key::is_imported);
        let (commands, then) = match state {
            "Disabled" => (vec![enable], None),
            // Its state does not show whether it still has its material.
            "PendingDeletion" | "PendingReplicaDeletion" if is_imported => {
                let state = state_of(&self.loss.to, &key.to_string());
                let enable = format!("if {state} | grep -q Disabled; then {enable}; fi");
                let then = format!("It may then be PendingImport. {IMPORT}");
                (vec![cancel, enable], Some(then))
            }
            // A key whose deletion is cancelled is disabled [KMS:CancelKeyDeletion].
            "PendingDeletion" | "PendingReplicaDeletion" => (vec![cancel, enable], None),
            "PendingImport" => return by_hand(summary, IMPORT.into()),
            other => return by_hand(summary, format!("Find out why it is {other}.")),
        };
        Step {
            summary,
            commands,
            by_hand: then,
            terraform: comment(
                "Terraform has no separate resource for this. Run the command in mends.sh, and \
                 enable the key in its existing resource.",
            ),
            ..Step::default()
        }
    }

    fn alias(&self, name: &str, key: KeyId) -> Step {
        let to = &self.loss.to;
        let mut step = Step {
            summary: format!("Point {name} at {key} in {to}."),
            ..Step::default()
        };
        step.add_alias(to, name, &key.to_string(), &self.reference(key));
        step
    }

    fn tag(&self, key: KeyId, name: &str, value: &str) -> Step {
        let tags = json!([{ "TagKey": name, "TagValue": value }]);
        Step {
            summary: format!("Tag {key} with {name}={value} in {}.", self.loss.to),
            commands: vec![unless(
                self.on_key("kms list-resource-tags", key).flag(
                    "query",
                    format!("contains(Tags[].TagKey || `[]`, {})", query_literal(name)),
                ),
                self.on_key("kms tag-resource", key).flag("tags", tags),
            )],
            terraform: comment(
                "Terraform has no separate resource for this. Add the tag to the key's `tags`.",
            ),
            ..Step::default()
        }
    }

    fn grant(&self, key: KeyId, terms: &Value) -> Step {
        // Only with a name does a repetition create no second grant [KMS:CreateGrant].
        let terms = &mut terms.clone();
        if terms.text("Name").is_empty() {
            terms.set("Name", "failover");
        }
        let mut resource = Resource::new("aws_kms_grant", format!("{key} {terms}"))
            .text("region", &self.loss.to)
            .line(format!("key_id = {}", self.reference(key)));
        for (member, argument) in [
            ("Name", "name"),
            ("GranteePrincipal", "grantee_principal"),
            ("RetiringPrincipal", "retiring_principal"),
            ("Operations", "operations"),
        ] {
            if let Some(value) = terms.get(member) {
                resource = resource.value(argument, value);
            }
        }
        for kind in ["Equals", "Subset"] {
            let pairs = terms
                .at("Constraints")
                .at(&format!("EncryptionContext{kind}"));
            if pairs.members().next().is_some() {
                let pairs = literal(pairs).replace('\n', "\n  ");
                resource = resource.line(format!(
                    "constraints {{\n  encryption_context_{} = {pairs}\n}}",
                    kind.to_lowercase()
                ));
            }
        }
        Step {
            summary: format!(
                "Create the grant for {} on {key} in {}.",
                grantee(terms),
                self.loss.to
            ),
            commands: vec![
                self.on_key("kms create-grant", key)
                    .flag("cli-input-json", &*terms)
                    .to_string(),
            ],
            terraform: resource.to_string(),
            ..Step::default()
        }
    }

    fn quota(&self, pool: Pool, needed: u32) -> Step {
        let to = &self.loss.to;
        let code = pool.quota_code();
        // Programs that start anew have empty caches.
        let wanted = needed.saturating_mul(2);
        let command = Cli::new("service-quotas request-service-quota-increase --service-code kms")
            .flag("region", to)
            .flag("quota-code", code)
            .flag("desired-value", wanted);
        let is_requested = Cli::new("service-quotas list-requested-service-quota-change-history-by-quota --service-code kms")
            .flag("region", to)
            .flag("quota-code", code)
            .flag("query", format!("contains(RequestedQuotas[].DesiredValue || `[]`, `{wanted}`)"));
        let resource = Resource::new("aws_servicequotas_service_quota", code)
            .text("region", to)
            .text("service_code", "kms")
            .text("quota_code", code)
            .value("value", &wanted.into());
        Step {
            summary: format!(
                "Raise the quota in {to} to {wanted} requests per second, twice the recorded \
                 peak."
            ),
            commands: vec![unless(is_requested, command)],
            terraform: resource.to_string(),
            only_before: Some("AWS may take days to approve the increase"),
            ..Step::default()
        }
    }
}

fn by_hand(summary: String, how: String) -> Step {
    Step {
        summary,
        by_hand: Some(how),
        ..Step::default()
    }
}
