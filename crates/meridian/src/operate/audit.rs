//! `meridian audit`: who used which key, what was refused, and the newest records, from the audit
//! logs of all nodes.
//!
//! Each node has the records of the calls that it answered, so that an answer says whose it lacks.

mod clocks;
mod escape;
mod follow;
mod import;
mod logs;
mod lost_log;
mod prove;
mod requests;
mod restores;
mod signers;
mod table;
mod verify;
mod watch;

pub(super) use clocks::seconds;
pub(super) use escape::answer;
pub(crate) use import::print_import;
pub(super) use kms_os::table::escape_text;
pub(super) use requests::{RequestReader, Selection};
pub(super) use table::{ago, describe_gap};

use self::{clocks::RegionClocks, restores::Restores};
use clap::{Args, Subcommand};
use futures::future::join_all;
use kms_admin::{OperatorError, access::Access, admin_messages as messages, node_file::Role};
use kms_audit::{
    Answer, Coverage, Events, Filter, FoundEvent, Page, Question, Requests, Term, TermKind, Uses,
    unanswered_logs,
};
use kms_os::{say, span::Span, verdict::Checks};
use kms_types::{NodeId, Region};
use serde::Serialize;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use super::patience::patiently;
use crate::{failure::Failure, operate::target::Target};

/// Most events that are asked for at a time.
const PAGE: usize = 500;

/// Commands of `meridian audit`.
#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// Show who used a key, or which keys a principal used.
    #[command(after_help = "Examples:
  meridian audit who alias/payments                      all callers, most recent first
  meridian audit who 1234abcd-... --since 30d --region eu-west-1
  meridian audit who arn:aws:iam::111122223333:role/checkout   which keys the role used
  meridian audit who ann --json")]
    Who(WhoArgs),
    /// List the most recent requests that were denied or failed.
    #[command(after_help = "Examples:
  meridian audit denied                                  the last 20, from all Regions
  meridian audit denied --key alias/payments --since 1h
  meridian audit denied --by checkout --error AccessDeniedException")]
    Denied(EventsArgs),
    /// List the most recent audit records.
    #[command(after_help = "Examples:
  meridian audit tail --follow                           print requests as they happen
  meridian audit tail --key alias/payments --event Decrypt --context tenant=blue
  meridian audit tail -n 1000 --since 2h --json > records.json")]
    Tail(TailArgs),
    /// Send an alert for each record that matches an EventBridge event pattern.
    #[command(after_help = meridian_watch::EXAMPLES)]
    Watch(watch::WatchCommand),
    /// Check audit logs for tampering, using the hashes that other Regions store.
    #[command(after_help = "Examples:
  meridian audit verify                                  every node of the local cluster
  meridian audit verify --lost us-east-1-3-9f2c41d07be35a68      after node 3 has lost its disk
  meridian audit verify --log copies/node-1/audit --remembered copies/witness/remembered")]
    Verify(verify::VerifyArgs),
    /// Export one record with a proof that it is in the log.
    #[command(after_help = "Examples:
  meridian audit prove 4c1b9d5e-1f0a-4f0e-9c4e-0b9f3a2d7c11     by the record's eventID")]
    Prove(prove::ProveArgs),
    /// Verify a proof from `audit prove`, offline.
    #[command(after_help = "Examples:
  meridian audit keys > keys                             once, from the deployment
  meridian audit check 4c1b9d5e-....json 4c1b9d5e-....tlog-proof --keys keys")]
    Check(prove::CheckArgs),
    /// Print each Region's public key, for `audit verify` and `audit check`.
    #[command(after_help = "Examples:
  meridian audit keys > keys")]
    Keys(KeysArgs),
    /// Give a restored Region the audit records in its backups.
    #[command(after_help = "Examples:
  meridian audit import /backups --kit recovery.kit      after `meridian restore`")]
    Import(import::ImportArgs),
}

/// Flags of `audit keys`.
#[derive(Debug, Args)]
pub struct KeysArgs {
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Where and when to look.
#[derive(Debug, Clone, Args)]
pub struct Place {
    /// Only records newer than this, such as 30d or 12h [default: all records].
    #[arg(long, value_name = "SPAN")]
    since: Option<Span>,
    /// Only records older than this, such as 1h.
    #[arg(long, value_name = "SPAN")]
    until: Option<Span>,
    /// Query only these Regions [default: all].
    #[arg(
        long = "in",
        visible_alias = "region",
        value_name = "REGION,...",
        value_delimiter = ','
    )]
    regions: Vec<String>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `audit who`.
#[derive(Debug, Args)]
pub struct WhoArgs {
    /// A key id, key ARN or alias; or the ARN or name of a user or role, or a service.
    #[arg(value_name = "KEY|ALIAS|PRINCIPAL")]
    what: String,
    #[command(flatten)]
    place: Place,
}

/// Which records.
#[derive(Debug, Clone, Args)]
pub struct EventsArgs {
    /// Only requests for this key (id, ARN or alias).
    #[arg(long)]
    key: Option<String>,
    /// Only requests by this user, role, session or service (name or ARN).
    #[arg(long, value_name = "PRINCIPAL")]
    by: Option<String>,
    /// Only this operation, such as Decrypt.
    #[arg(long, value_name = "NAME")]
    event: Option<String>,
    /// Only requests whose encryption context has this name or pair; may be repeated.
    #[arg(long, value_name = "NAME[=VALUE]")]
    context: Vec<String>,
    /// Only requests that failed with this error code.
    #[arg(long, value_name = "CODE")]
    error: Option<String>,
    /// Only requests from this IP address.
    #[arg(long, value_name = "ADDRESS")]
    source_ip: Option<String>,
    /// The maximum number of records to show.
    #[arg(short = 'n', long, default_value_t = 20, value_name = "N")]
    limit: usize,
    #[command(flatten)]
    place: Place,
}

/// Flags of `audit tail`.
#[derive(Debug, Args)]
pub struct TailArgs {
    #[command(flatten)]
    events: EventsArgs,
    /// Keep printing new records while any node responds.
    #[arg(short, long)]
    follow: bool,
}

/// Runs the command.
pub async fn run(command: &AuditCommand) -> Result<(), Failure> {
    match command {
        AuditCommand::Who(args) => who(args).await,
        AuditCommand::Denied(args) => {
            let refused = Term::new(TermKind::Refused, "");
            events(args, vec![refused], false).await
        }
        AuditCommand::Verify(args) => verify::run(args),
        AuditCommand::Prove(args) => prove::prove(args),
        AuditCommand::Check(args) => prove::check(args),
        AuditCommand::Keys(args) => keys(args).await,
        AuditCommand::Import(args) => import::run(args).await,
        AuditCommand::Watch(args) => watch::run(args).await,
        AuditCommand::Tail(args) => events(&args.events, Vec::new(), args.follow).await,
    }
}

async fn keys(args: &KeysArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let views = access.views().await?;
    let known = views.iter().filter(|view| !view.signing_key.is_empty());
    let keys = BTreeMap::from_iter(known.map(|view| (&view.region, &view.signing_key)));
    say::answer(args.json, &json!({ "keys": keys }), || {
        for (region, key) in &keys {
            say!("{region} {key}");
        }
    });
    let directories = views.iter().flat_map(|view| &view.directory);
    let newest = directories.max_by_key(|directory| directory.generation);
    let voters = newest.iter().flat_map(|directory| &directory.voters);
    let missing = Vec::from_iter(voters.filter(|it| !keys.contains_key(it)).cloned());
    let checks = Checks::default()
        .skip_if(newest.is_none(), "no Region has been founded")
        .skip_if(
            !missing.is_empty(),
            format!("the keys of {} could not be read", missing.join(", ")),
        );
    Ok(checks.conclude()?)
}

async fn who(args: &WhoArgs) -> Result<(), Failure> {
    let mut asked = Asked::of(&args.place).await?;
    let is_key = names_a_key(&args.what);
    let mut filter = asked.clocks.filter();
    if is_key {
        asked.about(&args.what).await?;
    } else {
        filter.terms.push(Term::new(TermKind::Caller, &args.what));
    }
    let mut found = asked.ask(&Question::Uses(filter.clone()), 0).await?;
    found.keep_gaps_within(&filter);
    let Found { uses, unseen, .. } = found;
    let gaps = table::gaps(&uses.coverage, &unseen);
    let answer = json!({
        "uses": &uses.uses,
        "records": &uses.coverage,
        "unseen": &unseen,
        "complete": gaps.is_empty(),
    });
    escape::answer(args.place.json, &answer, || {
        match uses.uses.is_empty() {
            true => say!(
                "No record of {} among those that could be searched.",
                args.what
            ),
            false => table::uses(&uses.uses, is_key, asked.clocks.fastest_s()),
        }
        if args.what.contains("alias/") && !asked.keys.is_empty() {
            let keys = asked.keys.join(", ");
            say!("Showing all use of the alias's current target, under any name: {keys}.");
        }
        table::coverage(&uses.coverage, &unseen);
    });
    if args.place.json {
        warn(&gaps, &[]);
    }
    conclude(&gaps)
}

fn conclude(gaps: &[String]) -> Result<(), Failure> {
    let checks = Checks::default().skip_if(!gaps.is_empty(), "the result may be incomplete");
    Ok(checks.conclude()?)
}

/// Aliases, ids and ARNs of keys; everything else is somebody.
fn names_a_key(text: &str) -> bool {
    text.starts_with("alias/")
        || text.starts_with("arn:") && text.contains(":kms:")
        || text.parse::<kms_types::KeyId>().is_ok()
}

async fn events(args: &EventsArgs, mut terms: Vec<Term>, follow: bool) -> Result<(), Failure> {
    if follow {
        kms_os::say::exit_when_unread();
    }
    let mut asked = Asked::of(&args.place).await?;
    if let Some(key) = &args.key {
        asked.about(key).await?;
    }
    let named = [
        (TermKind::Caller, &args.by),
        (TermKind::EventName, &args.event),
        (TermKind::Error, &args.error),
        (TermKind::SourceIp, &args.source_ip),
    ];
    let named = named.into_iter().filter_map(|(kind, value)| {
        let value = value.as_ref()?;
        Some(Term::new(kind, value))
    });
    terms.extend(named);
    let contexts = args.context.iter();
    terms.extend(contexts.map(|pair| Term::new(TermKind::Context, pair)));
    let mut filter = asked.clocks.filter();
    filter.terms.extend(terms);
    let mut found = asked.newest(&filter, args.limit).await?;
    found.keep_gaps_within(&filter);
    // Records before a full page would not have been shown.
    if let Some(oldest) = found.events.events.get(args.limit.saturating_sub(1)) {
        let from_s = oldest.position.time_s;
        found.unseen.retain(|log| log.may_lack_records_from(from_s));
    }
    let json = args.place.json;
    let gaps = table::gaps(&found.events.coverage, &found.unseen);
    if json || follow {
        warn(&gaps, &[]);
    }
    if !follow {
        let records: Vec<Value> = found.events.events.iter().map(record).collect();
        let answer = json!({
            "events": records,
            "records": &found.events.coverage,
            "unseen": &found.unseen,
            "complete": gaps.is_empty(),
        });
        escape::answer(json, &answer, || {
            if found.events.events.is_empty() {
                say!("No record matches among those that could be searched.");
            }
            table::events(found.events.events.iter().rev());
            table::coverage(&found.events.coverage, &found.unseen);
        });
        return conclude(&gaps);
    }
    follow::run(asked, filter, &found, json).await
}

/// For who reads no table with the gaps below it: on standard error, those that were not told.
fn warn(gaps: &[String], told: &[String]) {
    for gap in gaps.iter().filter(|gap| !told.contains(gap)) {
        kms_os::say_err!("{}", escape_text(gap));
    }
}

fn record(event: &FoundEvent) -> Value {
    serde_json::from_str(&event.record).unwrap_or_default()
}

/// A node or Region whose records are not in an answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Unseen {
    pub(super) region: String,
    /// None for a whole Region.
    pub(super) node: Option<NodeId>,
    pub(super) why: String,
    /// The log is of a machine that was removed or replaced: nobody will ever answer for it.
    /// Without a node: the Region was searched, but its answer may lack records.
    pub(super) former: bool,
    /// The time of the newest record that a copy of the log has, in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) copied_until_s: Option<u32>,
}

impl Unseen {
    /// A former node can only have lost records from about the time when its copy ends.
    pub(super) fn may_lack_records_from(&self, from_s: u32) -> bool {
        !self.former || self.copied_until_s.is_none_or(|until_s| until_s >= from_s)
    }
}

/// Whom to ask.
pub(super) struct Asked {
    access: Access,
    nodes: Vec<(String, NodeId, String)>,
    unseen: Vec<Unseen>,
    pub(super) clocks: RegionClocks,
    /// With `--follow`, the nodes that have missed a query.
    missed: BTreeMap<(String, NodeId), follow::MissedQueries>,
    /// Only what is about these keys; about all if there are none.
    keys: Vec<String>,
}

/// What they say.
#[derive(Default)]
pub(super) struct Found {
    pub(super) events: Events,
    pub(super) uses: Uses,
    /// One for each log.
    requests: Vec<Requests>,
    pub(super) unseen: Vec<Unseen>,
    /// What the nodes say of the key that was named, each with its Region.
    pub(super) keys: Vec<(String, messages::SearchAuditReply)>,
    /// Of the logs that have one of `events`, when the one with the shortest history begins.
    pub(super) latest_start_s: Option<u32>,
}

impl Place {
    /// Everything of all Regions.
    pub(super) fn everywhere(access: Target, json: bool) -> Self {
        Self {
            since: None,
            until: None,
            regions: Vec::new(),
            access,
            json,
        }
    }

    fn includes(&self, region: &str) -> bool {
        let mut named = self.regions.iter();
        self.regions.is_empty() || named.any(|name| name == "all" || name == region)
    }
}

impl Asked {
    pub(super) async fn of(place: &Place) -> Result<Self, Failure> {
        let period = place.since.zip(place.until);
        if period.is_some_and(|(since, until)| since.as_ms() < until.as_ms()) {
            kms_os::say_err!("warning: the period is empty; --since must be longer than --until");
        }
        let access = place.access.open()?;
        let views = access.views().await?;
        let known = |name: &str| {
            let mut regions = access.regions();
            regions.any(|(region, _)| region.as_str() == name)
                || views.iter().any(|view| view.region == name)
        };
        let named = place.regions.iter().filter(|name| *name != "all");
        for name in named {
            if !known(name) {
                return Err(OperatorError::NoRegion.into());
            }
        }
        let members = views.iter().filter(|view| place.includes(&view.region));
        let members = members.flat_map(|view| {
            let members = view.members.iter();
            members.map(|member| (view.region.clone(), member.node, member.cluster.clone()))
        });
        let nodes: BTreeSet<(String, NodeId, String)> = members.collect();
        // Also those that only the nodes know of: one address may be all that was given.
        let directories = views.iter().filter_map(|view| view.directory.as_ref());
        let voters = directories.flat_map(|directory| directory.voters.iter().cloned());
        let all: BTreeSet<String> = access
            .data_regions()
            .map(Region::to_string)
            .chain(voters)
            .collect();
        let has_no_keys = |name: &str| {
            let mut regions = access.regions();
            regions.any(|(region, role)| region.as_str() == name && role == Role::Witness)
        };
        // Nobody there tells who its nodes are.
        let silent = all.into_iter().filter(|region| {
            place.includes(region)
                && !has_no_keys(region)
                && !views.iter().any(|view| view.region == *region)
        });
        let unseen = silent.map(|region| Unseen {
            region,
            node: None,
            why: "none of its nodes was queried, or none responds".to_owned(),
            former: false,
            copied_until_s: None,
        });
        let searched = views.iter().filter(|view| place.includes(&view.region));
        let clocks = RegionClocks::new(searched, place.since, place.until);
        let mut unseen: Vec<_> = unseen.collect();
        if place.since.or(place.until).is_some() {
            unseen.extend(clocks.gaps().filter(|gap| !has_no_keys(&gap.region)));
        }
        Ok(Self {
            clocks,
            missed: BTreeMap::new(),
            unseen,
            nodes: nodes.into_iter().collect(),
            keys: Vec::new(),
            access,
        })
    }

    /// The newest events, in as many questions as it takes.
    pub(super) async fn newest(&self, filter: &Filter, limit: usize) -> Result<Found, Failure> {
        let mut all = Found::default();
        loop {
            let missing = limit - all.events.events.len();
            let before = all.events.events.last().map(|event| event.position.clone());
            let page = Page {
                limit: missing.min(PAGE),
                before,
            };
            let most = page.limit;
            let question = Question::Events(filter.clone(), page);
            let mut found = self.ask(&question, most).await?;
            let is_done = !found.events.is_cut || found.events.events.len() >= missing;
            all.events.events.append(&mut found.events.events);
            // Each page counts the damage that it has met, and what the indexes know of.
            let earlier = mem::replace(&mut all.events.coverage, found.events.coverage);
            let coverage = &mut all.events.coverage;
            coverage.damaged_lines = coverage.damaged_lines.max(earlier.damaged_lines);
            coverage.missing_records = coverage.missing_records.max(earlier.missing_records);
            coverage.add_gaps_of(&earlier);
            // A node that has missed one page leaves a hole, even if it responds to the next.
            for unseen in found.unseen {
                let log = |of: &Unseen| (of.region.clone(), of.node, of.former);
                let is_known = |known: &Unseen| match unseen.former {
                    true => *known == unseen,
                    false => log(known) == log(&unseen),
                };
                if !all.unseen.iter().any(is_known) {
                    all.unseen.push(unseen);
                }
            }
            if is_done {
                return Ok(all);
            }
        }
    }

    /// Narrows every question to a key. An alias is each Region's own: it may stand for several.
    pub(super) async fn about(&mut self, key: &str) -> Result<(), Failure> {
        let page = Page {
            limit: 0,
            before: None,
        };
        let nothing = Question::Events(Filter::default(), page);
        let answers = self.ask_nodes(&nothing, key).await;
        let mut first_error = None;
        for answer in answers {
            match answer {
                Ok(reply) if !self.keys.contains(&reply.key) => self.keys.push(reply.key),
                Ok(_) => {}
                Err(error) => {
                    first_error.get_or_insert(error);
                }
            }
        }
        let Some(error) = first_error.filter(|_| self.keys.is_empty()) else {
            return Ok(());
        };
        let silent = self.unseen.iter().filter(|unseen| !unseen.former);
        let silent: Vec<&str> = silent.map(|unseen| &*unseen.region).collect();
        Err(match silent.is_empty() {
            true => error,
            false => Failure::KeyUnseen {
                regions: silent.join(", "),
                source: error.into(),
            },
        })
    }

    /// Asks all nodes. An error only if nobody answers.
    pub(super) async fn ask(&self, question: &Question, limit: usize) -> Result<Found, Failure> {
        let everything = [String::new()];
        let keys = match self.keys.as_slice() {
            [] => everything.as_slice(),
            keys => keys,
        };
        let mut found = Found {
            unseen: self.unseen.clone(),
            ..Found::default()
        };
        let mut answers = Vec::new();
        let mut first_error = None;
        let mut restores = Restores::default();
        for key in keys {
            let mut own: BTreeMap<&str, BTreeMap<NodeId, Answer>> = BTreeMap::new();
            let replies = self.ask_nodes(question, key).await;
            for ((region, node, _), reply) in self.nodes.iter().zip(replies) {
                match reply.and_then(|reply| Ok((read(&reply)?, reply))) {
                    Ok((answer, reply)) => {
                        restores.note(region, &reply);
                        own.entry(region).or_default().insert(*node, answer);
                        found.keys.push((region.clone(), reply));
                    }
                    Err(error) => {
                        found.miss(region, *node, error.explain());
                        first_error.get_or_insert(error);
                    }
                }
            }
            for (region, own) in own {
                answers.extend(
                    self.ask_copies(question, key, region, &own, &mut found)
                        .await,
                );
                answers.extend(own.into_values());
            }
        }
        if let Some(error) = first_error.filter(|_| answers.is_empty()) {
            return Err(error);
        }
        found.unseen.extend(restores.gaps(&self.clocks));
        let mut events = Vec::new();
        let mut uses = Vec::new();
        for answer in answers {
            match answer {
                Answer::Events(part) => events.push(part),
                Answer::Uses(part) => uses.push(part),
                Answer::Requests(part) => found.requests.push(part),
            }
        }
        let with_events = events.iter().filter(|log| !log.events.is_empty());
        found.latest_start_s = with_events.filter_map(|log| log.coverage.since_s).max();
        found.events = Events::joined(events, limit);
        found.uses = Uses::joined(uses);
        // Each node was asked once for each key, and has its records once.
        for coverage in [&mut found.events.coverage, &mut found.uses.coverage] {
            coverage.records /= keys.len() as u64;
            coverage.damaged_lines = coverage.damaged_lines.div_ceil(keys.len() as u64);
            coverage.missing_records = coverage.missing_records.div_ceil(keys.len() as u64);
        }
        Ok(found)
    }

    async fn ask_nodes(
        &self,
        question: &Question,
        key: &str,
    ) -> Vec<Result<messages::SearchAuditReply, Failure>> {
        let asked = self.nodes.iter().map(|(region, node, address)| {
            let mut question = self.clocks.question_for(region, question);
            if let Some(missed) = self.missed.get(&(region.clone(), *node)) {
                let filter = question.filter_mut();
                filter.from_s = filter.from_s.min(Some(missed.from_s));
            }
            self.ask_node(address, request(&question, key))
        });
        let why = "Waiting for nodes; the first query builds any missing indexes.";
        patiently(join_all(asked), why).await
    }

    async fn ask_node(
        &self,
        address: &str,
        request: messages::SearchAuditRequest,
    ) -> Result<messages::SearchAuditReply, Failure> {
        let mut node = self.access.operator().connect(address).await?;
        Ok(node.search_audit(request).await?)
    }

    /// What the nodes of a Region have of the logs that none of them has answered for.
    async fn ask_copies(
        &self,
        question: &Question,
        key: &str,
        region: &str,
        own: &BTreeMap<NodeId, Answer>,
        found: &mut Found,
    ) -> Vec<Answer> {
        let question = self.clocks.question_for(region, question);
        let mut answers = Vec::new();
        for holders in unanswered_logs(own) {
            let mut copies = Vec::new();
            for (holder, log) in &holders {
                let mut nodes = self.nodes.iter();
                let Some((_, _, address)) =
                    nodes.find(|(place, node, _)| place == region && node == holder)
                else {
                    continue;
                };
                let reply = self.ask_node(address, request(&question.to_copies_of(log), key));
                match reply.await.and_then(|reply| read(&reply)) {
                    Ok(answer) => copies.push(answer),
                    Err(error) => {
                        let why = format!("its copy of node {}: {}", log.node, error.explain());
                        found.miss(region, *holder, why);
                    }
                }
            }
            let answer = Answer::of_copies(copies);
            let until_s = answer.as_ref().and_then(|answer| answer.coverage().until_s);
            if let Some(((_, log), until_s)) = holders.first().zip(until_s) {
                found.note_copy(region, log.node, until_s);
            }
            answers.extend(answer);
        }
        answers
    }
}

fn request(question: &Question, key: &str) -> messages::SearchAuditRequest {
    messages::SearchAuditRequest {
        // A question is texts and numbers: it always encodes.
        question: serde_json::to_vec(question).unwrap_or_default(),
        key: key.to_owned(),
        copies_of: None,
    }
}

fn read(reply: &messages::SearchAuditReply) -> Result<Answer, Failure> {
    let answer = serde_json::from_slice(&reply.answer);
    Ok(answer.map_err(|error| OperatorError::OtherAnswer(error.to_string()))?)
}

impl Found {
    /// Forgets losses outside the period of `filter`, which cannot have changed the result.
    fn keep_gaps_within(&mut self, filter: &Filter) {
        let from_s = filter.from_s.unwrap_or_default();
        self.unseen.retain(|log| log.may_lack_records_from(from_s));
        for coverage in [&mut self.events.coverage, &mut self.uses.coverage] {
            let had_gaps = !coverage.gaps.is_empty();
            let gaps = &mut coverage.gaps;
            gaps.retain(|gap| gap.overlaps(filter.from_s, filter.until_s));
            if had_gaps && gaps.is_empty() {
                (coverage.damaged_lines, coverage.missing_records) = (0, 0);
            }
        }
    }

    fn miss(&mut self, region: &str, node: NodeId, why: String) {
        if self.silent(region, node).is_none() {
            self.unseen.push(Unseen {
                region: region.to_owned(),
                node: Some(node),
                why,
                former: false,
                copied_until_s: None,
            });
        }
    }

    /// A copy may lack the last records that its node wrote.
    fn note_copy(&mut self, region: &str, node: NodeId, until_s: u32) {
        let copied = format!("its records until {} are from a copy", table::date(until_s));
        if let Some(silent) = self.silent(region, node) {
            silent.copied_until_s = silent.copied_until_s.max(Some(until_s));
            if !silent.why.contains(&copied) {
                silent.why = format!("{copied}; {}", silent.why);
            }
            return;
        }
        let former = Unseen {
            region: region.to_owned(),
            node: Some(node),
            why: format!("{copied}; it was removed or replaced"),
            former: true,
            copied_until_s: Some(until_s),
        };
        if !self.unseen.contains(&former) {
            self.unseen.push(former);
        }
    }

    fn silent(&mut self, region: &str, node: NodeId) -> Option<&mut Unseen> {
        let mut members = self.unseen.iter_mut().filter(|unseen| !unseen.former);
        members.find(|unseen| unseen.region == region && unseen.node == Some(node))
    }
}

/// The time of the oldest record, for people.
pub(super) fn since(coverage: &Coverage) -> Option<String> {
    coverage.since_s.map(table::date)
}
