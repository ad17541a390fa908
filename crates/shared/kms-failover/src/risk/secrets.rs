//! The inventory of secrets: which file exposes which, and what replaces it.

use kms_state::StolenItem;

use StolenFile::{Kit, Node, OperatorDirectory};

/// Something that can be stolen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StolenFile {
    /// The recovery kit, together with a backup or a reachable node.
    Kit,
    /// All files of a node.
    Node,
    /// The operator directory from `meridian init`.
    OperatorDirectory,
}

/// The kinds of secret, in the order in which they should be replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SecretKind {
    Authority,
    Operator,
    NodeKey,
    SigningKey,
    RootKey,
    DomainKey,
    Credential,
    AccessKey,
    KeyMaterial,
    Issuer,
    ApiCertificate,
    ThiefChanges,
    Sessions,
    External,
    OldData,
}

/// One entry of the inventory.
#[derive(Debug)]
pub struct SecretEntry {
    /// Its kind.
    pub kind: SecretKind,
    /// Its name on the command line. Regions store it.
    pub name: &'static str,
    exposed_by: &'static [StolenFile],
    /// What a thief can do with it.
    pub allows: &'static str,
    /// How to replace it.
    pub replacement: &'static str,
}

/// All secrets.
pub const INVENTORY: [SecretEntry; 15] = [
    SecretEntry {
        kind: SecretKind::Authority,
        name: "authority",
        exposed_by: &[Kit],
        allows: "Act as an operator, and open backups",
        replacement: "Finish `meridian kit replace`.",
    },
    SecretEntry {
        kind: SecretKind::Operator,
        name: "operator",
        exposed_by: &[OperatorDirectory],
        allows: "Run operator commands",
        replacement: "Run `meridian cert revoke`.",
    },
    SecretEntry {
        kind: SecretKind::NodeKey,
        name: "node-key",
        exposed_by: &[Node],
        allows: "Take part in Raft, and so read and change the Region",
        replacement: "Run `meridian node remove`, even if you still have the machine. Add a \
            node first if it is the only one.",
    },
    SecretEntry {
        kind: SecretKind::SigningKey,
        name: "signing-key",
        exposed_by: &[Node],
        allows: "Sign as the Region, and issue sessions",
        replacement: "Run `meridian region rekey REGION` with `--kit` or `--files`.",
    },
    SecretEntry {
        kind: SecretKind::RootKey,
        name: "root-key",
        exposed_by: &[Node],
        allows: "Open the Region's disks",
        replacement: "Run `meridian region rekey REGION` with `--kit` or `--files`.",
    },
    SecretEntry {
        kind: SecretKind::DomainKey,
        name: "domain-key",
        exposed_by: &[Kit, Node],
        allows: "Unwrap the Region's key material",
        replacement: "Run `meridian region rekey REGION` with `--kit` or `--files`.",
    },
    SecretEntry {
        kind: SecretKind::Credential,
        name: "credential",
        exposed_by: &[Kit, Node, OperatorDirectory],
        allows: "Call the API as a root or a service",
        replacement: "Run `meridian secrets --replace ID --kit KIT`, and update your clients. \
            Without the kit, set a new `secret_access_key` on one node of the identity home, and \
            restart that node.",
    },
    SecretEntry {
        kind: SecretKind::AccessKey,
        name: "access-key",
        exposed_by: &[Kit, Node],
        allows: "Call the API as the access key's owner",
        replacement: "Run `aws iam create-access-key`, switch the application over, and run `aws \
            iam delete-access-key`.",
    },
    SecretEntry {
        kind: SecretKind::KeyMaterial,
        name: "key-material",
        exposed_by: &[Kit, Node],
        allows: "Decrypt new ciphertexts, and sign",
        replacement: "After the rekey, rotate or replace each key that `meridian region rekey \
            REGION --list` shows, and each key that is listed by its id.",
    },
    SecretEntry {
        kind: SecretKind::Issuer,
        name: "issuer",
        exposed_by: &[Node],
        allows: "Certify nodes of the Region, and so sign backups",
        replacement: "Run `meridian kit replace`.",
    },
    SecretEntry {
        kind: SecretKind::ApiCertificate,
        name: "api-certificate",
        exposed_by: &[Kit, Node],
        allows: "Impersonate the API to clients",
        replacement: "Run `meridian cert api-authority`, give clients both authorities, install \
            certificates from `meridian cert api`, and withdraw the old authority. Put \
            the new one into a kit with `meridian kit unpack`, `kit create --config` and `kit \
            register`. Destroy the earlier kits once this list is empty.",
    },
    SecretEntry {
        kind: SecretKind::ThiefChanges,
        name: "thief-changes",
        exposed_by: &[Kit, Node, OperatorDirectory],
        allows: "Keep the access keys, users, grants and policies that it has made",
        replacement: "Once the credentials are replaced, review the audit log since the theft, \
            above all for CreateAccessKey, and undo what you did not do.",
    },
    SecretEntry {
        kind: SecretKind::Sessions,
        name: "sessions",
        exposed_by: &[Kit, Node, OperatorDirectory],
        allows: "Use sessions from stolen credentials",
        replacement: "Once the credentials and access keys are replaced, repeat `meridian theft`, \
            or rekey every Region again. An earlier rekey does not count.",
    },
    SecretEntry {
        kind: SecretKind::External,
        name: "external-credentials",
        exposed_by: &[Kit, Node],
        allows: "Use buckets, HSMs and key stores, call the XKS proxy as a tenant, and open later \
            disks with a stolen passphrase",
        replacement: "Change them in those systems, and in the tenants' credential files. Give a \
            sealed Region a new seal with `meridian root-key seal --kit`.",
    },
    SecretEntry {
        kind: SecretKind::OldData,
        name: "old-data",
        exposed_by: &[Kit, Node],
        allows: "Decrypt earlier ciphertexts, and with the kit, earlier backups",
        replacement: "Nothing takes old key material back. Re-encrypt your data, and delete \
            earlier backups.",
    },
];

impl From<StolenItem> for StolenFile {
    fn from(item: StolenItem) -> Self {
        match item {
            StolenItem::Kit => Kit,
            StolenItem::Node => Node,
        }
    }
}

impl StolenFile {
    /// Returns the secrets that it exposes.
    pub fn exposes(self) -> impl Iterator<Item = &'static SecretEntry> {
        INVENTORY
            .iter()
            .filter(move |it| it.exposed_by.contains(&self))
    }
}

impl SecretEntry {
    /// Returns `true` if `name` is that of a secret of one of these kinds.
    pub fn is_among(name: &str, kinds: &[SecretKind]) -> bool {
        Self::parse(name).is_some_and(|(entry, _)| kinds.contains(&entry.kind))
    }

    /// Splits `KIND` or `KIND:ID`.
    pub fn parse(name: &str) -> Option<(&'static Self, &str)> {
        let (kind, id) = name.split_once(':').unwrap_or((name, ""));
        Some((
            INVENTORY
                .iter()
                .find(|it| it.name.eq_ignore_ascii_case(kind))?,
            id,
        ))
    }

    /// Returns `true` if a node cannot see its replacement, so that the operator must report it.
    pub fn needs_acknowledgement(&self) -> bool {
        use SecretKind::{ApiCertificate, External, NodeKey, OldData, Operator, ThiefChanges};
        matches!(
            self.kind,
            Operator | NodeKey | ApiCertificate | ThiefChanges | External | OldData
        )
    }
}

/// Returns `true` if `pattern` is the name of an exposed secret, its kind or its id.
pub fn is_named(pattern: &str, name: &str) -> bool {
    name.splitn(2, ':')
        .chain([name])
        .any(|it| it.eq_ignore_ascii_case(pattern))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_security_policy_lists_exactly_this_inventory() {
        let rows = INVENTORY.map(|it| {
            let files = it.exposed_by.iter().map(|file| match file {
                Kit => "kit",
                Node => "node",
                OperatorDirectory => "operator directory",
            });
            format!(
                "| `{}` | {} | {} | {} |\n",
                it.name,
                Vec::from_iter(files).join(", "),
                it.allows,
                it.replacement
            )
        });
        let table = format!("|---|\n{}\n", rows.concat());
        assert!(
            include_str!("../../../../../SECURITY.md").contains(&table),
            "{table}"
        );
    }

    #[test]
    fn an_acknowledgement_covers_a_kind_or_one_secret() {
        let patterns = [
            "Access-Key",
            "AKIA1",
            "access-key:AKIA1",
            "AKIA",
            "access-key:AKIA2",
            "",
        ];
        assert_eq!(
            patterns.map(|it| is_named(it, "access-key:AKIA1")),
            [true, true, true, false, false, false]
        );
    }
}
