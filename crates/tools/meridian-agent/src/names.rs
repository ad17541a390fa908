//! The names of keys in requests: ids, aliases, and the ARNs of both.

use kms_types::Region;

pub(crate) fn is_alias(name: &str) -> bool {
    resource(name).starts_with("alias/")
}

pub(crate) fn is_multi_region(key: &str) -> bool {
    key_id(key).starts_with("mrk-")
}

pub(crate) fn key_id(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or(key)
}

pub(crate) fn region_of(arn: &str) -> Option<&str> {
    field(arn, 3)
}

pub(crate) fn account_of(arn: &str) -> Option<&str> {
    field(arn, 4)
}

/// Returns the last field of an ARN, and any other name unchanged.
pub(crate) fn resource(name: &str) -> &str {
    field(name, 5).unwrap_or(name)
}

/// Replaces the Region in an ARN. Other names are the same in every Region.
pub(crate) fn in_region(name: &str, region: &Region) -> String {
    match region_of(name) {
        Some(own) => name.replacen(&format!(":{own}:"), &format!(":{region}:"), 1),
        None => name.to_owned(),
    }
}

fn field(arn: &str, index: usize) -> Option<&str> {
    arn.splitn(6, ':')
        .nth(index)
        .filter(|_| arn.starts_with("arn:"))
}
