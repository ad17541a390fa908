//! The permissions of the service, as types: a proof for one cannot serve for another.

use kms_types::{Operation, for_each_operation};

/// A permission, and the operation that asks for it.
pub(crate) trait Permission {
    /// The name in policies.
    const NAME: &'static str;
    /// Says whose keys it can be about, and which key states let it through.
    const OPERATION: Operation;
}

macro_rules! permissions {
    ($($operation:ident $file:ident $row:tt;)+) => {
        $(
            #[doc = concat!("The permission of [KMS:", stringify!($operation), "].")]
            #[allow(dead_code, reason = "not every operation is about a key")]
            pub(crate) struct $operation;
            impl Permission for $operation {
                const NAME: &'static str = Operation::$operation.permission();
                const OPERATION: Operation = Operation::$operation;
            }
        )+
    };
}

for_each_operation!(permissions);

/// ReEncrypt opens with one key and seals with another, and has a permission for each (section
/// 10.4).
pub(crate) struct ReEncryptFrom;

impl Permission for ReEncryptFrom {
    const NAME: &'static str = "kms:ReEncryptFrom";
    const OPERATION: Operation = Operation::ReEncrypt;
}

/// The permission on the key that seals.
pub(crate) struct ReEncryptTo;

impl Permission for ReEncryptTo {
    const NAME: &'static str = "kms:ReEncryptTo";
    const OPERATION: Operation = Operation::ReEncrypt;
}
