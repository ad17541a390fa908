//! Principals that policies and grants name and the account does not have. A node refuses such
//! names as AWS does, so they are made: a role of another account there, a provider here, and who
//! was deleted is made under the old id and deleted again.

use kms_failover::{
    account::{Account, IamName, Identity},
    document::{self, is_unique_id},
    json::Lenient,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

use super::{Builder, identities::kind};
use crate::Error;

pub(super) const GRANT_PARTIES: [&str; 2] = ["GranteePrincipal", "RetiringPrincipal"];

impl Builder<'_> {
    pub(super) async fn stand_ins(&self) -> Result<(), Error> {
        let is_absent = |name: &&str| {
            let is_identity = matches!(IamName::of(name).kind, "role" | "user");
            is_unique_id(name) || is_identity && !self.account.identities.contains_key(*name)
        };
        let absent = self.named("AWS").into_iter().filter(is_absent);
        self.each("stand-ins", absent.collect(), async |name| {
            self.identity(&arn(self.account, name), &stand_in(name))
                .await
        })
        .await?;
        let providers = self
            .named("Federated")
            .into_iter()
            .filter_map(|name| name.split_once(":oidc-provider/"));
        let urls = providers.map(|(_, host)| format!("https://{host}"));
        self.each("identity providers", urls.collect(), async |url| {
            let input = json!({ "Url": url, "ClientIDList.member.1": "sts.amazonaws.com" });
            self.iam(
                &self.account.id.to_string(),
                "CreateOpenIDConnectProvider",
                input,
            )
            .await
            .map(drop)
        })
        .await
    }

    /// From then on policies and grants show their unique ids, as they do at AWS (section 9.4).
    pub(super) async fn delete_the_deleted(&self) -> Result<(), Error> {
        let ids = self
            .named("AWS")
            .into_iter()
            .filter(|name| is_unique_id(name));
        self.each("deleted roles and users", ids.collect(), async |id| {
            let arn = arn(self.account, id);
            self.built.borrow_mut().access_key_ids.remove(&arn);
            let input = json!({ format!("{}Name", kind(&arn)): id });
            self.iam(
                IamName::of(&arn).account,
                &format!("Delete{}", kind(&arn)),
                input,
            )
            .await
            .map(drop)
        })
        .await
    }

    /// The principals of one type in key policies and trust policies, and all of grants.
    fn named(&self, kind: &'static str) -> BTreeSet<&str> {
        let trust = self
            .account
            .identities
            .values()
            .map(|identity| &identity.trust_policy);
        let statements = self
            .account
            .keys()
            .map(|key| &key.policy)
            .chain(trust)
            .flat_map(document::statements);
        let grants = self.account.keys().flat_map(|key| &key.grants);
        let parties = grants.flat_map(|grant| GRANT_PARTIES.map(|party| grant.text(party)));
        statements
            .flat_map(|statement| document::principals(statement, kind))
            .chain(parties)
            .collect()
    }
}

fn stand_in(name: &str) -> Identity {
    if is_unique_id(name) {
        return Identity {
            unique_id: name.to_owned(),
            ..Identity::default()
        };
    }
    // What its own account allows it is not known, and taken to be enough.
    let statement = json!({ "Effect": "Allow", "Action": ["kms:*", "sts:*"], "Resource": "*" });
    let policy = document::with_statements(&Value::Null, vec![statement]);
    Identity {
        inline_policies: [("stand-in".to_owned(), policy)].into(),
        ..Identity::default()
    }
}

/// The name under which a principal exists while the twin is built.
pub(super) fn arn(account: &Account, principal: &str) -> String {
    match (is_unique_id(principal), principal.starts_with("AIDA")) {
        (true, true) => format!("arn:aws:iam::{}:user/{principal}", account.id),
        (true, false) => format!("arn:aws:iam::{}:role/{principal}", account.id),
        (false, _) => principal.to_owned(),
    }
}

/// The text of a policy with those names.
pub(super) fn named_in(account: &Account, policy: &Value) -> String {
    let statements = document::statements(policy).iter();
    let statements = statements.filter_map(|statement| {
        document::map_principals(statement, |name| Some(arn(account, name)))
    });
    document::with_statements(policy, statements.collect()).to_string()
}
