//! CreateCustomKeyStore makes a store that is DISCONNECTED [KMS:CreateCustomKeyStore]. Its cluster
//! or proxy is one that the nodes' configuration names: `kms-node/src/keys/key_stores.rs`.

use kms_state::{Backend, KeyStore, KeyStoreChange};
use kms_types::{ConnectionState, CustomKeyStoreType};

use crate::{
    AuditFacts, Decision, Env, Error,
    decision::DecisionContext,
    key_stores::{self, KeyStoreError, StoreMembers},
};

/// The request.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// A name for the store.
    pub custom_key_store_name: String,
    /// AWS CloudHSM when absent.
    pub custom_key_store_type: Option<CustomKeyStoreType>,
    /// The cluster's certificate, in PEM.
    pub trust_anchor_certificate: Option<String>,
    /// How the store is reached.
    pub members: StoreMembers,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The store's id.
    pub custom_key_store_id: String,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    _: &mut AuditFacts,
) -> Result<Decision, Error> {
    key_stores::authorize(context)?;
    let store = new_store(context, request, env)?;
    let response = |store: &KeyStore| Response {
        custom_key_store_id: store.id.clone(),
    };
    if let Some(same) = context
        .view
        .key_stores()
        .find(|known| is_repeated(known, &store, env))
    {
        return Ok(Decision::Answer(response(same).into()));
    }
    // First: whose cluster it is not does not learn that it is in use.
    key_stores::check_backend(env, &store)?;
    if let Some(conflict) = context.view.key_store_conflict(&store) {
        return Err(KeyStoreError::Conflict(conflict).into());
    }
    let response = response(&store);
    Ok(key_stores::propose(
        context,
        env,
        KeyStoreChange::Put(store),
        response,
    ))
}

fn new_store(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
) -> Result<KeyStore, Error> {
    let backend = backend(context, request)?;
    let secret = StoreMembers::required(request.members.secret(), "KeyStorePassword")?;
    let id = format!(
        "cks-{:017x}",
        u128::from_be_bytes(env.entropy.array()) >> 60
    );
    Ok(KeyStore {
        secret: key_stores::seal_secret(env, &id, secret)?,
        secret_id: env.entropy.array(),
        id,
        account: context.account(),
        name: request.custom_key_store_name.clone(),
        created_at: context.now(),
        backend,
        state: ConnectionState::Disconnected,
        error: None,
        connections: 0,
        revision: 0,
    })
}

fn backend(context: &DecisionContext<'_>, request: &Request) -> Result<Backend, Error> {
    let members = &request.members;
    let kind = request
        .custom_key_store_type
        .unwrap_or(CustomKeyStoreType::AwsCloudHsm);
    members.check_fit(kind)?;
    match (kind, request.trust_anchor_certificate.clone()) {
        (CustomKeyStoreType::AwsCloudHsm, anchor) => Ok(Backend::Cluster {
            id: StoreMembers::required(members.cluster_id.clone(), "CloudHsmClusterId")?,
            trust_anchor: StoreMembers::required(anchor, "TrustAnchorCertificate")?,
        }),
        (CustomKeyStoreType::ExternalKeyStore, None) => {
            members.proxy(None, context.account()).map(Backend::Proxy)
        }
        (CustomKeyStoreType::ExternalKeyStore, Some(_)) => Err(Error::Validation(
            "TrustAnchorCertificate is valid only for type AWS_CLOUDHSM.".into(),
        )),
    }
}

/// AWS answers with the store that exists when all values are those of a disconnected one in a
/// cluster.
fn is_repeated(known: &KeyStore, new: &KeyStore, env: &Env<'_>) -> bool {
    let digest = |store| {
        key_stores::open_secret(env.keyring, store).map(|pin| kms_crypto::sha256(&[pin.as_bytes()]))
    };
    known.backend.kind() == CustomKeyStoreType::AwsCloudHsm
        && (known.account, &known.name, &known.backend) == (new.account, &new.name, &new.backend)
        // Only before its first connection: later this would test guesses of a PIN that is known to
        // be right, without the token counting them.
        && known.connections == 0
        && digest(known) == digest(new)
}
