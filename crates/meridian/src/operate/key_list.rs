//! `meridian key list`. It uses the KMS API, so policies apply and the requests are audited.

use clap::Args;
use futures::{StreamExt, future::join_all};
use kms_audit::{Filter, Term, TermKind};
use kms_client::{
    AwsEnvironment, CallError, Client, Credentials, KeyRestriction,
    service::KMS,
    sweep::{ThrottleQueue, visit},
};
use kms_os::{
    error::explain,
    say,
    system::OsEntropy,
    table::{Align, Table, escape_text},
};
use kms_types::{Entropy, Region};
use meridian_local::{
    credentials::root_credential,
    layout::{Cluster, DataDir},
};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

use crate::{
    failure::Failure,
    operate::{
        audit::{Asked, Place},
        patience::patiently,
        query_error::ListError,
        target::Target,
    },
};

const SEARCHED_RECORDS: usize = 500;

pub(super) const EXAMPLES: &str = "Examples:
  meridian key list                              every Region of the local cluster
  meridian key list --region eu-west-1 --json
  meridian key list --region eu-west-1 --endpoint-url https://kms.eu.internal
A local cluster is read as its first account's root. Otherwise credentials, Region and endpoint
come from your AWS configuration, and that endpoint must belong to the deployment.
Exits with 1 if a Region or a key could not be read.";

/// Flags of `key list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// The Regions to list [default: all of a local cluster, or else your default AWS Region].
    #[arg(long = "in", value_name = "REGION,...", value_delimiter = ',')]
    regions: Vec<Region>,
    /// List only the keys that are stopped, and those that could not be read.
    #[arg(long)]
    stopped: bool,
    /// The KMS endpoint. Overrides --data-dir, --operator and --admin.
    #[arg(long, value_name = "URL")]
    endpoint_url: Option<String>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// The endpoint and credentials to list with.
struct KeySource {
    endpoint: String,
    environment: AwsEnvironment,
    default_regions: Vec<String>,
}

#[derive(Serialize)]
struct ListedKey {
    region: String,
    key_id: String,
    aliases: Vec<String>,
    /// `KeyMetadata` of DescribeKey, or null if that failed.
    metadata: Value,
    effective_state: Option<String>,
    stopped: Option<bool>,
    error: Option<String>,
}

pub(super) async fn run(args: &ListArgs) -> Result<(), Failure> {
    let source = match (&args.endpoint_url, &args.access) {
        (None, Target::Local(dir)) => KeySource::local(&dir.data_dir()?)?,
        (url, _) => KeySource::configured(url.clone())?,
    };
    let clients = source.clients(&args.regions)?;
    let progress = "Reading keys, which takes one DescribeKey request for each.";
    let results = patiently(join_all(clients.iter().map(list_region)), progress).await;
    // An operator directory has no KMS endpoint, so the AWS configuration has supplied one.
    if args.endpoint_url.is_none()
        && !matches!(args.access, Target::Local(_))
        && let Some((client, _)) = clients.iter().zip(&results).find(|(_, keys)| keys.is_ok())
        && let Err(why) = check_endpoint(client, &args.access).await
    {
        return Err(ListError::UnconfirmedEndpoint {
            endpoint: source.endpoint,
            target: args.access.to_string(),
            why,
        }
        .into());
    }
    let mut keys = Vec::new();
    let mut errors = Vec::new();
    for (client, result) in clients.iter().zip(results) {
        match result {
            Ok(listed) => keys.extend(listed),
            Err(error) => errors.push(format!("{}: {}", client.region(), explain(&error))),
        }
    }
    keys.retain(|key| !args.stopped || key.stopped != Some(false));
    let is_complete = errors.is_empty() && keys.iter().all(|key| key.error.is_none());
    let answer = json!({ "keys": keys, "errors": errors, "complete": is_complete });
    say::answer(args.json, &answer, || print(&keys, &errors));
    match is_complete {
        true => Ok(()),
        false => Err(ListError::Incomplete.into()),
    }
}

/// Sends a marked request, and looks for it in the target's audit log. Unlike a comparison of
/// addresses or keys, this works behind a load balancer and for an empty account.
async fn check_endpoint(client: &Client, target: &Target) -> Result<(), String> {
    let nodes = Asked::of(&Place::everywhere(target.clone(), false)).await;
    let nodes = nodes.map_err(|failure| failure.explain())?;
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    let mark = &*format!("meridian-key/{}", hex::encode(entropy.array::<16>())).leak();
    let client = client.clone().with_user_agent(mark);
    let sent = client
        .call::<Value>("ListKeys", &json!({ "Limit": 1 }))
        .await;
    sent.map_err(|error| explain(&error))?;
    let filter = Filter {
        terms: vec![Term::new(TermKind::EventName, "ListKeys")],
        ..Filter::default()
    };
    let found = nodes.newest(&filter, SEARCHED_RECORDS).await;
    let events = found.map_err(|failure| failure.explain())?.events.events;
    match events.iter().any(|event| event.record.contains(mark)) {
        true => Ok(()),
        false => Err("no responding node has recorded a request that was sent there".into()),
    }
}

impl KeySource {
    fn local(dir: &DataDir) -> Result<Self, Failure> {
        let cluster = Cluster::open(dir)?;
        let root = root_credential(dir, &cluster)?;
        let regions = cluster.data_regions().map(|plan| plan.name.to_string());
        Ok(Self {
            endpoint: cluster.endpoint(),
            environment: AwsEnvironment::of([
                ("AWS_ACCESS_KEY_ID", root.access_key_id),
                ("AWS_SECRET_ACCESS_KEY", root.secret_access_key),
            ]),
            default_regions: regions.collect(),
        })
    }

    fn configured(endpoint: Option<String>) -> Result<Self, ListError> {
        let environment = AwsEnvironment::of_process();
        let configured = environment.configured_endpoints(&KMS)?.into_iter().next();
        Ok(Self {
            endpoint: endpoint.or(configured).ok_or(ListError::NoEndpoint)?,
            default_regions: environment.region()?.into_iter().collect(),
            environment,
        })
    }

    fn clients(&self, named: &[Region]) -> Result<Vec<Client>, ListError> {
        let regions = match named {
            [] if self.default_regions.is_empty() => return Err(ListError::NoRegion),
            [] => self.default_regions.clone(),
            named => named.iter().map(Region::to_string).collect(),
        };
        let credentials = Credentials::new(self.environment.clone());
        let endpoint = Some(self.endpoint.as_str());
        let open = |region: &String| {
            Client::open(
                &KMS,
                region,
                endpoint,
                &self.environment,
                credentials.clone(),
            )
        };
        Ok(regions.iter().map(open).collect::<Result<_, _>>()?)
    }
}

async fn list_region(client: &Client) -> Result<Vec<ListedKey>, CallError> {
    let (keys, alias_entries) = futures::try_join!(
        list_all(client, "Keys", 1_000),
        list_all(client, "Aliases", 100)
    )?;
    let mut aliases: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for entry in &alias_entries {
        let names = aliases.entry(text(entry, "/TargetKeyId")).or_default();
        names.push(text(entry, "/AliasName").to_owned());
    }
    let queue = ThrottleQueue::default();
    let what = format!("Keys read in {}", client.region());
    let described = visit(what, &keys, async |entry| {
        let id = text(entry, "/KeyId");
        let input = json!({ "KeyId": id });
        let response = queue
            .retry(|| client.attempt::<Value>("DescribeKey", &input))
            .await;
        let metadata = response.as_ref().ok().and_then(|it| it.get("KeyMetadata"));
        let restriction = response.as_ref().ok().map(KeyRestriction::of);
        let state = restriction
            .as_ref()
            .zip(metadata.map(|it| text(it, "/KeyState")));
        ListedKey {
            effective_state: state.map(|(it, state)| it.effective_state(state).to_owned()),
            stopped: restriction.map(|it| it.is_stopped()),
            region: client.region().to_owned(),
            key_id: id.to_owned(),
            aliases: aliases.get(id).cloned().unwrap_or_default(),
            metadata: metadata.cloned().unwrap_or_default(),
            error: response.err().map(|error| explain(&error)),
        }
    });
    Ok(described.collect().await)
}

/// Returns the entries of every page of `List{member}`.
async fn list_all(client: &Client, member: &str, limit: u32) -> Result<Vec<Value>, CallError> {
    let mut entries = Vec::new();
    let mut input = json!({ "Limit": limit });
    loop {
        let page: Value = client.call(&format!("List{member}"), &input).await?;
        let listed = page.get(member).and_then(Value::as_array);
        entries.extend(listed.into_iter().flatten().cloned());
        match page.get("NextMarker").and_then(Value::as_str) {
            Some(marker) => input = json!({ "Limit": limit, "Marker": marker }),
            None => return Ok(entries),
        }
    }
}

fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or("-")
}

fn print(keys: &[ListedKey], errors: &[String]) {
    let mut table = Table::new("", &[Align::Left]);
    table.row([
        "REGION",
        "KEY ID",
        "STATE",
        "SPEC",
        "MULTI-REGION",
        "ALIASES",
    ]);
    for key in keys {
        table.row([
            key.region.as_str(),
            &key.key_id,
            key.effective_state.as_deref().unwrap_or("-"),
            text(&key.metadata, "/KeySpec"),
            text(
                &key.metadata,
                "/MultiRegionConfiguration/MultiRegionKeyType",
            ),
            &key.aliases.join(", "),
        ]);
        if let Some(error) = &key.error {
            table.note(error);
        }
    }
    say!("{}", table.to_string().trim_end());
    for error in errors {
        kms_os::say_err!("cannot list {}", escape_text(error));
    }
}
