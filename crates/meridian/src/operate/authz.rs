//! `meridian authz explain|simulate`: which statement of which policy decides, and what is missing.
//! Asks; changes nothing.

mod recorded;

use clap::{Args, Subcommand};
use kms_admin::admin_messages as messages;
use kms_os::{error::io_error, say, table::escape_text, verdict::Checks};
use kms_types::Region;
use serde_json::{Value, json};
use std::path::PathBuf;

use crate::{
    failure::Failure,
    operate::{
        query_error::EventError,
        target::{Target, region_of_arn},
    },
};
use recorded::RecordedRequest;

/// Commands of `meridian authz`.
#[derive(Debug, Subcommand)]
pub enum AuthzCommand {
    /// Explain why the current policies allow or deny a request.
    #[command(after_help = "Examples:
  meridian authz explain --principal ann --action Decrypt --key payments
  meridian authz explain --principal role/app --action Encrypt --key payments \\
      --encryption-context tenant=blue --context aws:SourceIp=192.0.2.7
  meridian authz explain 4c1b9d5e-1f0a-4f0e-9c4e-0b9f3a2d7c11    a denied request, by its event id")]
    Explain(Question),
    /// Evaluate a request with policies from files. Changes nothing.
    #[command(after_help = "Examples:
  meridian authz simulate --principal ann --action Decrypt --key payments --key-policy new.json")]
    Simulate(SimulateArgs),
}

/// The request to evaluate.
#[derive(Debug, Args)]
pub struct Question {
    /// The `eventID` of a denied request in the audit log. Flags override what its record says.
    event_id: Option<String>,
    /// A user or role (ann, user/ann, role/app), a principal's ARN, an account id or a service.
    #[arg(long, required_unless_present = "event_id")]
    principal: Option<String>,
    /// The action, such as Decrypt or kms:Decrypt.
    #[arg(long, required_unless_present = "event_id")]
    action: Option<String>,
    /// A key id, ARN or alias, with or without `alias/`. For IAM and STS, the ARN of the resource.
    #[arg(long)]
    key: Option<String>,
    /// One pair of the request's encryption context. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    encryption_context: Vec<(String, String)>,
    /// A condition key of the request, such as aws:SourceIp=192.0.2.7. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    context: Vec<(String, String)>,
    /// The Region [default: that of the event, of the key's ARN or of --admin, or the first].
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `authz simulate`. What is not given stays as it is in force.
#[derive(Debug, Args)]
pub struct SimulateArgs {
    #[command(flatten)]
    question: Question,
    /// A file with the key policy.
    #[arg(long, value_name = "FILE")]
    key_policy: Option<PathBuf>,
    /// A file with an identity policy that replaces all of the caller's. May be repeated.
    #[arg(long, value_name = "FILE")]
    identity_policy: Vec<PathBuf>,
    /// A file with the permissions boundary.
    #[arg(long, value_name = "FILE")]
    boundary: Option<PathBuf>,
    /// A file with a session policy. May be repeated.
    #[arg(long, value_name = "FILE")]
    session_policy: Vec<PathBuf>,
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("write KEY=VALUE")?;
    Ok((key.into(), value.into()))
}

/// Runs the command.
pub async fn run(command: &AuthzCommand) -> Result<(), Failure> {
    let (question, suppose) = match command {
        AuthzCommand::Explain(question) => (question, Vec::new()),
        AuthzCommand::Simulate(args) => (&args.question, args.documents()?),
    };
    let recorded = match &question.event_id {
        Some(id) => RecordedRequest::find(&question.access, id).await?,
        None => RecordedRequest::default(),
    };
    if recorded.lacks_key() && question.key.is_none() {
        return Err(EventError::UnknownKey.into());
    }
    let is_supposed = !suppose.is_empty();
    let request = messages::ExplainRequest {
        principal: question.principal.clone().unwrap_or(recorded.principal),
        action: question.action.clone().unwrap_or(recorded.action),
        key: question.key.clone().or(recorded.key),
        alias: recorded.alias,
        context: question.conditions(recorded.context),
        suppose,
    };
    let region = question.region.clone().or(recorded.region);
    let region = region.or_else(|| region_of_arn(question.key.as_ref()?));
    let mut node = question.access.open()?.leader(region.as_ref()).await?;
    let mut reply = node.explain(request).await?;
    let policies = Vec::from_iter(reply.policies.iter().map(|policy| {
        let mut applying = policy.statements.iter().filter(|it| it.missed.is_none());
        (&*policy.source, applying.any(|it| it.effect == "Deny"))
    }));
    let differs = question.event_id.is_some() && reply.allowed
        || recorded::blames_other_cause(&recorded.message, &policies);
    reply.key_policy_can_allow &= !differs;
    say::answer(question.json, &as_json(&reply, differs), || print(&reply));
    let missing_cause = "the recorded request was denied for a cause that the replay lacks. Either \
        the policies or the request differ now, or the cause is not in its record, such as a \
        session policy";
    // The point of other policies is that the result differs.
    let is_unexplained = differs && !is_supposed;
    if is_unexplained && reply.allowed {
        kms_os::say_err!("note: {missing_cause}.");
    }
    let is_session = [":assumed-role/", ":federated-user/"]
        .iter()
        .any(|kind| reply.caller.contains(kind));
    let checks = Checks::default().skip_if(
        question.event_id.is_some() && reply.allowed && is_session,
        "the policy and tags of the caller's session are not recorded, and may still deny it",
    );
    let checks = checks.skip_if(is_unexplained && !reply.allowed, missing_cause);
    Ok(checks.conclude()?)
}

fn encryption_context_key(name: &str) -> String {
    format!("kms:EncryptionContext:{name}")
}

impl Question {
    /// Returns the condition keys of the flags, and the `recorded` ones that no flag overrides.
    fn conditions(&self, mut recorded: Vec<(String, String)>) -> Vec<messages::ConditionValue> {
        let mut typed = Vec::new();
        for (name, value) in &self.encryption_context {
            typed.push((encryption_context_key(name), value.clone()));
        }
        for (name, value) in &self.context {
            // Every condition key has a prefix, such as `aws:`.
            if name.contains(':') {
                typed.push((name.clone(), value.clone()));
            } else {
                kms_os::say_err!(
                    "note: `{name}` is not a condition key, so it is read as --encryption-context"
                );
                typed.push((encryption_context_key(name), value.clone()));
            }
        }
        recorded.retain(|(name, _)| !typed.iter().any(|(it, _)| it.eq_ignore_ascii_case(name)));
        let all = recorded.into_iter().chain(typed);
        all.map(|(key, value)| messages::ConditionValue { key, value })
            .collect()
    }
}

impl SimulateArgs {
    fn documents(&self) -> Result<Vec<messages::SupposedPolicy>, Failure> {
        let key = self.key_policy.iter().map(|path| ("key", path));
        let identity = self.identity_policy.iter().map(|path| ("identity", path));
        let boundary = self.boundary.iter().map(|path| ("boundary", path));
        let session = self.session_policy.iter().map(|path| ("session", path));
        let read = |(kind, path): (&str, &PathBuf)| {
            let document = kms_os::file::read_text_file(path).map_err(io_error("read", path))?;
            Ok(messages::SupposedPolicy {
                kind: kind.into(),
                document: kms_config::policy_document(&document),
            })
        };
        key.chain(identity)
            .chain(boundary)
            .chain(session)
            .map(read)
            .collect()
    }
}

fn print(reply: &messages::ExplainReply) {
    say!(
        "{} {} on {}",
        if reply.allowed { "allowed" } else { "denied" },
        reply.caller,
        reply.resource
    );
    say!("because {}", reply.reason);
    for assumption in &reply.assumptions {
        say!("assuming that {}", escape_text(assumption));
    }
    for policy in &reply.policies {
        say!("{} policy `{}`", policy.source, policy.name);
        for (statement, number) in policy.statements.iter().zip(1..) {
            let sid = statement
                .sid
                .as_deref()
                .map(|sid| format!(" `{sid}`"))
                .unwrap_or_default();
            // What keeps the statement from applying; nothing does if it applies.
            // It may quote an encryption context that any caller chose.
            let missed = escape_text(statement.missed.as_deref().unwrap_or("applies"));
            say!("  {number}. {}{sid}: {missed}", statement.effect);
        }
    }
}

fn as_json(reply: &messages::ExplainReply, differs_from_record: bool) -> Value {
    let statement = |s: &messages::StatementTrace| {
        json!({
            "sid": s.sid,
            "effect": s.effect,
            "applies": s.missed.is_none(),
            "missed": s.missed,
            "misses_condition": s.misses_condition,
        })
    };
    let policy = |p: &messages::PolicyTrace| {
        let statements: Vec<Value> = p.statements.iter().map(statement).collect();
        json!({ "source": p.source, "name": p.name, "statements": statements })
    };
    json!({
        "caller": reply.caller,
        "resource": reply.resource,
        "allowed": reply.allowed,
        "reason": reply.reason,
        "differs_from_record": differs_from_record,
        "region": reply.region,
        "action": reply.action,
        "assumptions": reply.assumptions,
        "key_policy_can_allow": reply.key_policy_can_allow,
        "policies": reply.policies.iter().map(policy).collect::<Vec<_>>(),
    })
}
