//! The permissions of making a key, which no key policy can give: CreateKey here, and ReplicateKey
//! in another Region.

use kms_policy::Context;
use kms_types::{MultiRegionKeyType, Region};
use std::cell::LazyCell;

use crate::{
    Error, Tag,
    authorization::{
        authorize::authorize_plain,
        conditions::{self, KeyFacts},
    },
    decision::DecisionContext,
};

/// What a new key will be.
pub(crate) struct Creation<'a> {
    pub(crate) facts: &'a KeyFacts,
    /// Where; the caller's policies are the same in every Region.
    pub(crate) region: &'a Region,
    pub(crate) tags: &'a [Tag],
    pub(crate) bypass_lockout_check: Option<bool>,
}

/// Who makes multi-Region primaries must be able to make the role that keeps them in step (section
/// 6.1).
const LINKED_ROLE: &str = "role/aws-service-role/mrk.kms.amazonaws.com/AWSServiceRoleForKeyManagementServiceMultiRegionKeys";

/// kms:CreateKey, with tags kms:TagResource, and for a multi-Region primary
/// iam:CreateServiceLinkedRole (section 6.6).
pub(crate) fn authorize(
    context: &DecisionContext<'_>,
    creation: &Creation<'_>,
) -> Result<(), Error> {
    let conditions = LazyCell::new(|| conditions_of(context, creation));
    authorize_plain(context, "kms:CreateKey", "*", &conditions)?;
    if !creation.tags.is_empty() {
        authorize_plain(context, "kms:TagResource", "*", &conditions)?;
    }
    if creation.facts.multi_region == Some(MultiRegionKeyType::Primary) {
        let role = format!("arn:aws:iam::{}:{LINKED_ROLE}", creation.facts.account);
        // This permission is about a role: what conditions see of the key does not belong to it.
        let mut conditions = conditions::of_caller(context);
        conditions.add("iam:AWSServiceName", "mrk.kms.amazonaws.com");
        authorize_plain(context, "iam:CreateServiceLinkedRole", &role, &conditions)?;
    }
    Ok(())
}

fn conditions_of(context: &DecisionContext<'_>, creation: &Creation<'_>) -> Context {
    let mut conditions = conditions::of_key(context, creation.facts);
    // A replica is made in another Region than the one that was called (section 6.6).
    conditions.set("aws:RequestedRegion", [creation.region.as_str().into()]);
    conditions::add_tags(&mut conditions, creation.tags);
    for tag in creation.tags {
        conditions.add(
            &format!("aws:ResourceTag/{}", tag.tag_key),
            tag.tag_value.as_str(),
        );
    }
    conditions::add_bypass(&mut conditions, creation.bypass_lockout_check);
    conditions
}
