//! DescribeCustomKeyStores lists the custom key stores of the account, or shows one
//! [KMS:DescribeCustomKeyStores].

use kms_state::KeyStore;
use kms_types::Operation;

use crate::{
    AuditFacts, Decision, Env, Error,
    answers::page::{self, List},
    decision::DecisionContext,
    key_stores,
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Only this store.
    pub custom_key_store_id: Option<String>,
    /// Only this store, by its name.
    pub custom_key_store_name: Option<String>,
    /// Most entries of the answer.
    pub limit: Option<u32>,
    /// Where the answer before this one ended.
    pub marker: Option<String>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The stores, in id order.
    pub custom_key_stores: Vec<KeyStore>,
    /// True when there is more.
    pub truncated: bool,
    /// Where to go on; present exactly when truncated.
    pub next_marker: Option<String>,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    _: &mut AuditFacts,
) -> Result<Decision, Error> {
    key_stores::authorize(context)?;
    let stores = chosen(context, request)?;
    let scope = context.account().to_string();
    let list = List {
        operation: Operation::DescribeCustomKeyStores,
        scope: &scope,
        keyring: env.keyring,
    };
    let after = list.after(request.marker.as_deref())?;
    let rest = stores
        .into_iter()
        .filter(|store| Some(&store.id) > after.as_ref());
    let page = list.page(rest, page::limit(request.limit, 100, 1000), |store| {
        store.id.clone()
    })?;
    Ok(Decision::Answer(
        Response {
            truncated: page.truncated(),
            next_marker: page.next_marker,
            custom_key_stores: page.items,
        }
        .into(),
    ))
}

fn chosen(context: &DecisionContext<'_>, request: &Request) -> Result<Vec<KeyStore>, Error> {
    let stores = context.view.key_stores();
    let mut own = stores.filter(|store| store.account == context.account());
    let (found, name) = match (&request.custom_key_store_id, &request.custom_key_store_name) {
        (None, None) => return Ok(own.cloned().collect()),
        (Some(id), None) => (own.find(|store| store.id == *id), id),
        (None, Some(name)) => (own.find(|store| store.name == *name), name),
        (Some(_), Some(_)) => {
            let text = "CustomKeyStoreId and CustomKeyStoreName cannot both be specified.";
            return Err(Error::Validation(text.into()));
        }
    };
    let found = found.ok_or_else(|| Error::CustomKeyStoreNotFound { name: name.clone() })?;
    Ok(vec![found.clone()])
}
