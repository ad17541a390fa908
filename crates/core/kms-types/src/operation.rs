//! The operations of the KMS API, version 2014-11-01, in one table.

use std::{fmt, str::FromStr};

use crate::ParseError;

/// One row per operation. Hands all rows to the macro `$callback`, so that each crate derives its
/// part of an operation from here: the name in `X-Amz-Target`, the types of request and answer, who
/// decides it, its JSON.
///
/// A new operation is a row here, and a file of the row's name, with its `mod` line, in
/// `kms-ops/src/operations` and in `kms-http/src/shapes`; docs/spec/operations.md lists it. The
/// columns:
///
/// 1. the operation as AWS names it; its permission is `kms:` and that name
/// 2. its files
/// 3. whose keys it works on: [`Accounts`]
/// 4. the key states that let it through: [`KeyStates`]
/// 5. how audit records class it: [`AuditClass`]
/// 6. AWS's quota of calls per second, or what it shares a quota with: [`RateClass`]
#[macro_export]
#[rustfmt::skip]
macro_rules! for_each_operation { ($callback:ident) => { $callback! {
    // Keys
    CreateKey create_key                                  (Own, NoKey,            Write, 5.0);
    DescribeKey describe_key                              (All, Always,           Read,  2_000.0);
    ListKeys list_keys                                    (Own, NoKey,            Read,  500.0);
    EnableKey enable_key                                  (Own, Enablement,       Write, 5.0);
    DisableKey disable_key                                (Own, Enablement,       Write, 5.0);
    UpdateKeyDescription update_key_description           (Own, Change,           Write, 5.0);
    ScheduleKeyDeletion schedule_key_deletion             (Own, ScheduleDeletion, Write, 15.0);
    CancelKeyDeletion cancel_key_deletion                 (Own, CancelDeletion,   Write, 5.0);
    // Cryptography
    Encrypt encrypt                                       (All, Cryptography,     Read,  ByKeySpec);
    Decrypt decrypt                                       (All, Cryptography,     Read,  ByKeySpec);
    ReEncrypt re_encrypt                                  (All, Cryptography,     Read,  Symmetric);
    GenerateDataKey generate_data_key                     (All, Cryptography,     Read,  Symmetric);
    GenerateDataKeyWithoutPlaintext generate_data_key_without_plaintext
                                                          (All, Cryptography,     Read,  Symmetric);
    GenerateDataKeyPair generate_data_key_pair            (All, Cryptography,     Read,  ByPairSpec);
    GenerateDataKeyPairWithoutPlaintext generate_data_key_pair_without_plaintext
                                                          (All, Cryptography,     Read,  ByPairSpec);
    GenerateRandom generate_random                        (Own, NoKey,            Read,  Symmetric);
    Sign sign                                             (All, Cryptography,     Read,  ByKeySpec);
    Verify verify                                         (All, Cryptography,     Read,  ByKeySpec);
    GenerateMac generate_mac                              (All, Cryptography,     Read,  Symmetric);
    VerifyMac verify_mac                                  (All, Cryptography,     Read,  Symmetric);
    DeriveSharedSecret derive_shared_secret               (All, Cryptography,     Read,  Ecc);
    Encapsulate encapsulate                               (All, Cryptography,     Read,  MlKem);
    Decapsulate decapsulate                               (All, Cryptography,     Read,  MlKem);
    GetPublicKey get_public_key                           (All, Cryptography,     Read,  2_000.0);
    // Aliases and tags
    CreateAlias create_alias                              (Own, Change,           Write, 5.0);
    UpdateAlias update_alias                              (Own, Change,           Write, 5.0);
    DeleteAlias delete_alias                              (Own, Always,           Write, 15.0);
    ListAliases list_aliases                              (Own, Always,           Read,  500.0);
    TagResource tag_resource                              (Own, Change,           Write, 10.0);
    UntagResource untag_resource                          (Own, Change,           Write, 5.0);
    ListResourceTags list_resource_tags                   (Own, Always,           Read,  2_000.0);
    // Key policies
    GetKeyPolicy get_key_policy                           (Own, Always,           Read,  1_000.0);
    PutKeyPolicy put_key_policy                           (Own, Always,           Write, 15.0);
    ListKeyPolicies list_key_policies                     (Own, Always,           Read,  100.0);
    // Rotation
    EnableKeyRotation enable_key_rotation                 (Own, RotationSchedule, Write, 15.0);
    DisableKeyRotation disable_key_rotation               (Own, RotationSchedule, Write, 5.0);
    GetKeyRotationStatus get_key_rotation_status          (All, Always,           Read,  1_000.0);
    RotateKeyOnDemand rotate_key_on_demand                (Own, RotateOnDemand,   Write, 5.0);
    ListKeyRotations list_key_rotations                   (Own, ListRotations,    Read,  5.0);
    // Multi-Region keys
    ReplicateKey replicate_key                            (Own, Replicate,        Write, 5.0);
    UpdatePrimaryRegion update_primary_region             (Own, UpdatePrimary,    Write, 5.0);
    // Usage
    GetKeyLastUsage get_key_last_usage                    (Own, Always,           Read,  5.0);
    // Custom key stores
    ConnectCustomKeyStore connect_custom_key_store        (Own, NoKey,            Write, 5.0);
    CreateCustomKeyStore create_custom_key_store          (Own, NoKey,            Write, 5.0);
    DeleteCustomKeyStore delete_custom_key_store          (Own, NoKey,            Write, 5.0);
    DescribeCustomKeyStores describe_custom_key_stores    (Own, NoKey,            Read,  5.0);
    DisconnectCustomKeyStore disconnect_custom_key_store  (Own, NoKey,            Write, 5.0);
    UpdateCustomKeyStore update_custom_key_store          (Own, NoKey,            Write, 5.0);
    // Grants
    CreateGrant create_grant                              (All, CreateGrant,      Write, 50.0);
    ListGrants list_grants                                (All, Always,           Read,  100.0);
    ListRetirableGrants list_retirable_grants             (Own, NoKey,            Read,  100.0);
    RetireGrant retire_grant                              (All, Always,           Write, 30.0);
    RevokeGrant revoke_grant                              (All, Always,           Write, 30.0);
    // Imported key material
    GetParametersForImport get_parameters_for_import      (Own, ImportParameters, Read,  0.25);
    ImportKeyMaterial import_key_material                 (Own, Import,           Write, 5.0);
    DeleteImportedKeyMaterial delete_imported_key_material
                                                          (Own, DeleteImported,   Write, 5.0);
} } }

macro_rules! operations {
    ($($operation:ident $file:ident ($accounts:ident, $states:ident, $audit:ident, $rate:tt);)+) => {
        /// An operation of the KMS API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Operation { $($operation),+ }

        impl Operation {
            /// Every operation, in the order of the table.
            pub const ALL: &'static [Operation] = &[$(Operation::$operation),+];

            /// The name as in `X-Amz-Target: TrentService.<name>`.
            pub const fn name(self) -> &'static str {
                match self { $(Operation::$operation => stringify!($operation)),+ }
            }

            /// The permission in policies. ReEncrypt has two, one for each of its keys: this is the
            /// source's, which is asked for first.
            pub const fn permission(self) -> &'static str {
                match self {
                    Operation::ReEncrypt => "kms:ReEncryptFrom",
                    $(#[allow(unreachable_patterns, reason = "ReEncrypt is above")]
                    Operation::$operation => concat!("kms:", stringify!($operation))),+
                }
            }

            /// Whose keys it works on.
            pub const fn accounts(self) -> Accounts {
                match self { $(Operation::$operation => Accounts::$accounts),+ }
            }

            /// The key states that let it through.
            pub const fn key_states(self) -> KeyStates {
                match self { $(Operation::$operation => KeyStates::$states),+ }
            }

            /// How audit records class it.
            pub const fn audit_class(self) -> AuditClass {
                match self { $(Operation::$operation => AuditClass::$audit),+ }
            }

            /// With which others its calls are counted.
            pub const fn rate_class(self) -> RateClass {
                match self { $(Operation::$operation => rate_class!($rate)),+ }
            }
        }

        impl FromStr for Operation {
            type Err = ParseError;
            fn from_str(text: &str) -> Result<Self, ParseError> {
                match text {
                    $(stringify!($operation) => Ok(Operation::$operation),)+
                    _ => Err(ParseError::new("operation", "an operation of the KMS API", text)),
                }
            }
        }
    };
}

/// A number in the last column is a quota of the operation's own.
macro_rules! rate_class {
    ($per_second:literal) => {
        RateClass::Alone($per_second)
    };
    ($shared:ident) => {
        RateClass::$shared
    };
}

for_each_operation!(operations);

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Whose keys an operation works on (section 2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accounts {
    /// Keys of the caller's account only, whatever a policy says.
    Own,
    /// Keys of any account, if the key's policy and the caller's own policies allow it, or a grant.
    All,
}

/// The key states that let an operation through (section 3). Operations of one class share every
/// cell of the table, which `kms-ops/src/authorization/key_states.rs` has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyStates {
    /// There is no key, or not one key, whose state could matter.
    NoKey,
    /// Every state.
    Always,
    /// Enabled and Updating: whatever uses the material of a key.
    Cryptography,
    /// All but those of a key that is about to be deleted: what only describes the key.
    Change,
    /// Enabled, Disabled and Unavailable: EnableKey and DisableKey.
    Enablement,
    /// Enabled, Unavailable and Updating: EnableKeyRotation and DisableKeyRotation.
    RotationSchedule,
    /// Enabled: RotateKeyOnDemand, which an Unavailable key does not support.
    RotateOnDemand,
    /// All but Unavailable: ListKeyRotations.
    ListRotations,
    /// All but Updating and those of a key that is about to be deleted: ScheduleKeyDeletion.
    ScheduleDeletion,
    /// PendingDeletion and PendingReplicaDeletion: CancelKeyDeletion.
    CancelDeletion,
    /// Enabled: ReplicateKey.
    Replicate,
    /// Enabled and Updating: UpdatePrimaryRegion. While Updating the control record refuses it.
    UpdatePrimary,
    /// Enabled, Unavailable and Updating: CreateGrant.
    CreateGrant,
    /// Enabled, Disabled and PendingImport: GetParametersForImport.
    ImportParameters,
    /// Enabled, Disabled, PendingImport and Updating: ImportKeyMaterial.
    Import,
    /// All but Unavailable, Creating and Updating: DeleteImportedKeyMaterial.
    DeleteImported,
}

/// How audit records class an operation (section 12.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuditClass {
    /// Reads or uses keys: `readOnly`, and the record shows nothing of the answer.
    Read,
    /// Changes something: the record shows the key, or selected members of the answer.
    Write,
}

/// Which calls are counted together [KMS:requests-per-second].
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum RateClass {
    /// Those of the operation alone; so many a second by AWS's default.
    Alone(f64),
    /// Cryptography with symmetric and HMAC keys.
    Symmetric,
    /// Cryptography with elliptic curve keys.
    Ecc,
    /// Key encapsulation.
    MlKem,
    /// Cryptography with keys of the kind that the request names.
    ByKeySpec,
    /// Data key pairs of the spec that the request asks for.
    ByPairSpec,
}
