//! Explains why a survivor refuses a request, for tools that have made the request for real.

use kms_types::{AccountId, KeyArn, KeyId, KeyRef, Region};
use serde_json::{Value, json};

use crate::{
    Cause,
    account::IamName,
    deployment::Deployment,
    json::Lenient,
    judge::{
        Judge,
        loss::Loss,
        verdict::{Obstacle, Outcome},
    },
    record::Record,
    traffic::{Call, Traffic},
};

/// The defaults that a node applies before it evaluates policies.
const DEFAULTS: [(&str, &str); 4] = [
    ("EncryptionAlgorithm", "SYMMETRIC_DEFAULT"),
    ("SourceEncryptionAlgorithm", "SYMMETRIC_DEFAULT"),
    ("DestinationEncryptionAlgorithm", "SYMMETRIC_DEFAULT"),
    ("MessageType", "RAW"),
];

/// A request to a node of a local cluster.
pub struct RefusedRequest<'a> {
    /// The ARN that GetCallerIdentity returns.
    pub caller: &'a str,
    pub operation: &'a str,
    /// The members of the request.
    pub parameters: &'a Value,
    /// The key of the ciphertext that it presents.
    pub ciphertext_key: Option<KeyId>,
}

/// Returns what stops `request` in `survivor`, compared with `lost`. It is empty if the model shows
/// nothing, as for a session policy.
pub fn explain(
    deployment: &Deployment,
    lost: &Region,
    survivor: &Region,
    request: &RefusedRequest<'_>,
) -> Vec<Obstacle> {
    let text = |name| request.parameters.field_text(name);
    let names = match request.operation {
        "ReEncrypt" => vec![text("SourceKeyId"), text("DestinationKeyId")],
        _ => vec![text("KeyId")],
    };
    let Ok(own) = IamName::of(request.caller).account.parse() else {
        return Vec::new();
    };
    let mut keys = Vec::new();
    for (name, known) in names.into_iter().zip([request.ciphertext_key, None]) {
        match find_key(deployment, [lost, survivor], own, name, known) {
            Some((account, key)) => {
                keys.push(json!({ "ARN": KeyArn { region: lost.clone(), account, key } }))
            }
            None => {
                let alias = name.and_then(|name| name.get(name.find("alias/")?..));
                let fact = alias.map(|alias| format!("{alias} does not exist in {survivor}"));
                return Vec::from_iter(fact.map(|fact| Obstacle::unfixed(Cause::Alias, fact)));
            }
        }
    }
    let calls = record(request, keys).calls_at_node().unwrap_or_default();
    let obstacles = calls
        .into_iter()
        .flat_map(|call| explain_call(deployment, lost, survivor, call));
    obstacles.collect()
}

/// Returns the key that the request needs: that of its ciphertext, or what its name means at home.
fn find_key(
    deployment: &Deployment,
    regions: [&Region; 2],
    own: AccountId,
    name: Option<&str>,
    known: Option<KeyId>,
) -> Option<(AccountId, KeyId)> {
    let mut models = regions
        .into_iter()
        .filter_map(|region| deployment.0.get(region));
    let (account, alias) = match (known, name.and_then(|name| name.parse().ok())) {
        (Some(key), _) | (None, Some(KeyRef::Id(key))) => {
            return Some((
                models.find_map(|model| model.owner(key)).unwrap_or(own),
                key,
            ));
        }
        (None, Some(KeyRef::Arn(arn))) => return Some((arn.account, arn.key)),
        (None, Some(KeyRef::Alias(alias))) => (own, alias),
        (None, Some(KeyRef::AliasArn(arn))) => (arn.account, arn.alias),
        (None, None) => return None,
    };
    Some((
        account,
        models.find_map(|model| model.alias_target(account, alias.as_str()))?,
    ))
}

/// Returns the record that a node would write, so that one parser finds the condition keys.
fn record(request: &RefusedRequest<'_>, keys: Vec<Value>) -> Record {
    let mut parameters = request.parameters.clone();
    for (name, value) in DEFAULTS {
        if parameters.at(name).is_null() {
            parameters.set(name, value);
        }
    }
    Record::new(json!({
        "eventName": request.operation,
        "userIdentity": { "arn": request.caller },
        "sourceIPAddress": "127.0.0.1",
        "requestParameters": parameters,
        "resources": keys,
    }))
}

fn explain_call(
    deployment: &Deployment,
    lost: &Region,
    survivor: &Region,
    mut call: Call,
) -> Vec<Obstacle> {
    let account = deployment.account(call.key.account, [lost, survivor], [&call].into_iter());
    call.principal = account.with_path(call.principal);
    let traffic = Traffic {
        calls: vec![(call.clone(), 1)],
        ..Traffic::default()
    };
    let loss = Loss::with_correct_clients(lost, survivor);
    let Ok(judge) = Judge::new(&account, &traffic, &loss) else {
        return Vec::new();
    };
    match judge.verdict(&call, 1).outcome {
        Outcome::Stops { obstacles, .. } => obstacles,
        Outcome::Survives => Vec::new(),
        Outcome::FailedAlready | Outcome::OnlyDescribes | Outcome::NotJudged(_) => {
            judge.obstacles_in_survivor(&call)
        }
    }
}
