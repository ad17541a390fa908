//! `meridian key list`. It uses the KMS API, so policies apply and the requests are audited.

use clap::Args;
use futures::{StreamExt, future::join_all};
use kms_audit::{Filter, Term, TermKind};
use kms_client::{
    AwsEnvironment, CallError, Client, Credentials, KeyDescription, Pager, read_endpoint,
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
    error::Error as LocalError,
    layout::{Cluster, DataDir},
};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

use crate::{
    failure::Failure,
    operate::{
        audit::{Asked, Place},
        forecast::api_urls,
        key_target::local_root,
        patience::patiently,
        query_error::ListError,
        target::{Target, api_bundle},
    },
};

const SEARCHED_RECORDS: usize = 500;

pub(super) const EXAMPLES: &str = "Examples:
  meridian key list                              every Region of the local cluster
  meridian key list --region eu-west-1 --json
  meridian key list --region eu-west-1 --endpoint https://kms.eu.internal
A local cluster is read as its first account's root. Otherwise credentials, Region and endpoint
come from your AWS configuration, and that endpoint must belong to the deployment.";

/// Flags of `key list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// The Regions to list [default: all of a local cluster, those that --endpoint names, or else
    /// your default AWS Region].
    #[arg(long = "in", value_name = "REGION,...", value_delimiter = ',')]
    regions: Vec<Region>,
    /// List only the keys that are stopped, and those that could not be read.
    #[arg(long)]
    stopped: bool,
    /// The KMS endpoint of one Region, or of all; may be repeated. Overrides --data-dir, --operator
    /// and --admin.
    #[arg(long, value_name = "[REGION=]URL")]
    endpoint: Vec<String>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// The endpoint and credentials to list with.
struct KeySource {
    endpoints: BTreeMap<Option<String>, String>,
    environment: AwsEnvironment,
    credentials: Credentials,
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
    let mut source = match (args.endpoint.as_slice(), &args.access) {
        ([], Target::Local(dir)) => KeySource::local(&dir.data_dir()?)?,
        (named, _) => KeySource::configured(named)?,
    };
    let clients = source.clients(&args.regions)?;
    // The port of a stopped cluster may belong to another, with the same credentials.
    if let ([], Target::Local(dir)) = (args.endpoint.as_slice(), &args.access)
        && let Err(error) = meridian_local::control::report(&dir.data_dir()?).await
    {
        let errors = clients
            .iter()
            .map(|it| format!("{}: {}", it.region(), explain(&error)));
        return report(args, &clients, Vec::new(), &Vec::from_iter(errors));
    }
    let progress = "Waiting for the Regions; each key takes one DescribeKey request.";
    let list = async |client: &Client| list_region(client).await.map_err(|error| explain(&error));
    let mut results = patiently(join_all(clients.iter().map(&list)), progress).await;
    // An operator directory has no KMS endpoint, so the AWS configuration has supplied one.
    let is_configured = args.endpoint.is_empty() && !matches!(args.access, Target::Local(_));
    if is_configured
        && let Some((client, _)) = clients.iter().zip(&results).find(|(_, keys)| keys.is_ok())
        && let Err(why) = check_endpoint(client, &args.access).await
    {
        return Err(ListError::UnconfirmedEndpoint {
            endpoint: source.endpoint(client.region())?.clone(),
            target: args.access.to_string(),
            why,
        }
        .into());
    }
    // That endpoint usually serves one Region only. Without the others, the first errors stand.
    if is_configured
        && results.iter().any(Result::is_err)
        && let Ok(access) = args.access.open()
        && let Ok(urls) = api_urls(&access).await
    {
        let bundle = access
            .folder()
            .and_then(|it| api_bundle(it, &source.environment));
        source.environment = source
            .environment
            .with(bundle.map(|it| ("AWS_CA_BUNDLE", it)));
        for (client, result) in clients.iter().zip(&mut results) {
            if let (Err(first), Some(url)) = (&result, urls.get(client.region())) {
                let second = match url {
                    Ok(url) => list(&source.client(client.region(), url)?).await,
                    Err(why) => Err(why.clone()),
                };
                *result = second.map_err(|why| match why == *first {
                    true => why,
                    false => format!("{why}. The configured endpoint also failed: {first}"),
                });
            }
        }
    }
    if is_configured && args.regions.is_empty() && !args.json {
        kms_os::say_err!("Only your default Region is listed; --in names others.");
    }
    let mut keys = Vec::new();
    let mut errors = Vec::new();
    for (client, result) in clients.iter().zip(results) {
        match result {
            Ok(listed) => keys.extend(listed),
            Err(error) => errors.push(format!("{}: {error}", client.region())),
        }
    }
    report(args, &clients, keys, &errors)
}

fn report(
    args: &ListArgs,
    clients: &[Client],
    mut keys: Vec<ListedKey>,
    errors: &[String],
) -> Result<(), Failure> {
    keys.retain(|key| !args.stopped || key.stopped != Some(false));
    let is_complete = errors.is_empty() && keys.iter().all(|key| key.error.is_none());
    let regions = Vec::from_iter(clients.iter().map(Client::region));
    let answer =
        json!({ "keys": keys, "regions": regions, "errors": errors, "complete": is_complete });
    say::answer(args.json, &answer, || print(&keys, errors));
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
        let cluster = Cluster::open(dir).map_err(|error| match error {
            LocalError::Cluster(error) => {
                Failure::Description(format!("{error}; for any other KMS, pass --endpoint"))
            }
            error => error.into(),
        })?;
        let environment = local_root(dir, &cluster)?;
        let regions = cluster.data_regions().map(|plan| plan.name.to_string());
        Ok(Self {
            endpoints: [(None, cluster.endpoint())].into(),
            credentials: Credentials::new(environment.clone()),
            environment,
            default_regions: regions.collect(),
        })
    }

    fn configured(named: &[String]) -> Result<Self, ListError> {
        let environment = AwsEnvironment::of_process();
        // The client refuses an invalid URL.
        let named = named
            .iter()
            .map(|text| read_endpoint(text).unwrap_or((None, text.clone())));
        let named = named.map(|(region, url)| (region.map(|it| it.to_lowercase()), url));
        let mut endpoints = BTreeMap::from_iter(named);
        if endpoints.is_empty() {
            let configured = environment.configured_endpoints(&KMS)?.into_iter().next();
            endpoints.insert(None, configured.ok_or(ListError::NoEndpoint)?);
        }
        let mut default_regions = Vec::from_iter(endpoints.keys().flatten().cloned());
        if endpoints.contains_key(&None) {
            let region = environment.region()?;
            let region = region.filter(|it| !default_regions.contains(it));
            default_regions.extend(region);
        }
        Ok(Self {
            endpoints,
            credentials: Credentials::new(environment.clone()),
            environment,
            default_regions,
        })
    }

    fn endpoint(&self, region: &str) -> Result<&String, ListError> {
        let own = self.endpoints.get(&Some(region.to_owned()));
        own.or(self.endpoints.get(&None))
            .ok_or_else(|| ListError::NoEndpointFor(region.to_owned()))
    }

    fn clients(&self, named: &[Region]) -> Result<Vec<Client>, ListError> {
        let regions = match named {
            [] if self.default_regions.is_empty() => return Err(ListError::NoRegion),
            [] => self.default_regions.clone(),
            named => named.iter().map(Region::to_string).collect(),
        };
        let open = |region: &String| self.client(region, self.endpoint(region)?);
        regions.iter().map(open).collect()
    }

    fn client(&self, region: &str, url: &str) -> Result<Client, ListError> {
        let credentials = self.credentials.clone();
        let client = Client::open(&KMS, region, Some(url), &self.environment, credentials);
        Ok(client?)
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
        let key = match &response {
            Ok(response) => KeyDescription::parse(response).map_err(|error| error.to_string()),
            Err(error) => Err(explain(error)),
        };
        let metadata = response.as_ref().ok().and_then(|it| it.get("KeyMetadata"));
        ListedKey {
            effective_state: key.as_ref().ok().map(|it| it.effective_state().to_owned()),
            stopped: key.as_ref().ok().map(|it| it.restriction.is_stopped()),
            region: client.region().to_owned(),
            key_id: id.to_owned(),
            aliases: aliases.get(id).cloned().unwrap_or_default(),
            metadata: metadata.cloned().unwrap_or_default(),
            error: key.err(),
        }
    });
    Ok(described.collect().await)
}

/// Returns the entries of every page of `List{member}`.
async fn list_all(client: &Client, member: &str, limit: u32) -> Result<Vec<Value>, CallError> {
    let mut pager = Pager::new(member, json!({ "Limit": limit }));
    while let Some(input) = pager.next_input() {
        pager.add(client.call(&format!("List{member}"), &input).await?);
    }
    Ok(pager.entries)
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
