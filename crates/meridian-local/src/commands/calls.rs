//! `meridian local fail-calls`: faults of single calls, for tests of what a program does when KMS
//! fails it.

use clap::{ArgGroup, Args, error::ErrorKind};
use kms_os::span::Span;
use kms_types::Region;
use serde_json::json;

use crate::{
    call_fault::{CallFault, Moment, Outcome, Selection, check_operations},
    commands::flags::OutputArgs,
    control,
    error::Error,
    links::{Latency, Share},
    protocol::Request,
};

/// Flags of `local fail-calls`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("outcome").required(true))]
pub struct FailCallsArgs {
    /// Respond with this API error, for example `ThrottlingException`.
    #[arg(long, value_name = "CODE", group = "outcome")]
    error: Option<String>,
    /// Delay the response by this duration, such as `500ms`.
    #[arg(long, value_name = "TIME", group = "outcome")]
    delay: Option<Latency>,
    /// Close the connection without a response.
    #[arg(long, group = "outcome")]
    disconnect: bool,
    /// Keep the connection open and never respond.
    #[arg(long, group = "outcome")]
    silence: bool,
    /// Inject the fault after the request has taken effect, instead of before.
    #[arg(long)]
    after: bool,
    /// Calls to these services of `local up --services`, such as `s3` [default: kms]. With a KMS
    /// operation or a key, the KMS calls that they make.
    #[arg(long = "service", value_name = "NAME,...", value_delimiter = ',', value_parser = crate::service_name)]
    services: Vec<String>,
    /// Operations of KMS or of those services; `Generate*` matches by prefix.
    #[arg(long = "operation", value_name = "NAME,...", value_delimiter = ',')]
    operations: Vec<String>,
    /// Calls to these Regions.
    #[arg(long = "region", value_name = "REGION,...", value_delimiter = ',')]
    regions: Vec<Region>,
    /// Calls for these keys: ids, ARNs or aliases, as written in the request.
    #[arg(long = "key", value_name = "KEY,...", value_delimiter = ',')]
    keys: Vec<String>,
    /// Calls signed with these access key ids.
    #[arg(long = "caller", value_name = "ID,...", value_delimiter = ',')]
    callers: Vec<String>,
    /// The percentage of matching calls to affect, chosen at random.
    #[arg(long, value_name = "SHARE", default_value = "100%")]
    share: Share,
    /// Let this many matching calls through first.
    #[arg(long, value_name = "NUMBER")]
    skip: Option<u64>,
    /// Remove the fault after it has affected this many calls.
    #[arg(long, value_name = "NUMBER")]
    times: Option<u64>,
    /// Remove the fault after this duration, such as `30s`.
    #[arg(long = "for", value_name = "TIME")]
    lasts: Option<Span>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Examples of the command.
pub(super) const EXAMPLES: &str = "Examples:
  meridian local fail-calls --error ThrottlingException --operation 'Generate*' --share 20%
  meridian local fail-calls --delay 3s --region eu-west-1 --for 30s
  meridian local fail-calls --disconnect --after --operation CreateKey --times 1      creates the key, but loses the response
  meridian local fail-calls --error ThrottlingException --skip 4 --times 1            only the fifth call
  meridian local fail-calls --error SlowDown --service s3 --operation PutObject
  meridian local heal                                                                 removes all faults
Faults apply at the endpoints that `meridian local env` prints, and not at a node's own port.";

impl FailCallsArgs {
    fn fault(&self) -> CallFault {
        let outcome = match (&self.error, self.delay) {
            (Some(code), _) => Outcome::Error { code: code.clone() },
            (None, Some(delay)) => Outcome::Delay { delay_us: delay.us },
            (None, None) if self.disconnect => Outcome::Disconnect,
            (None, None) => Outcome::Silence,
        };
        CallFault {
            outcome,
            moment: match self.after {
                true => Moment::After,
                false => Moment::Before,
            },
            calls: Selection {
                services: self.services.clone(),
                operations: self.operations.clone(),
                regions: self.regions.clone(),
                keys: self.keys.clone(),
                callers: self.callers.clone(),
            },
            share_ppm: self.share.ppm,
            skip: self.skip.filter(|skip| *skip > 0),
            times: self.times,
            for_ms: self.lasts.map(Span::as_ms),
        }
    }
}

/// Runs the command.
pub(super) async fn run(args: &FailCallsArgs) -> Result<(), Error> {
    if let Err(reason) = check_operations(&args.services, &args.operations) {
        clap::Error::raw(ErrorKind::InvalidValue, format!("--operation: {reason}\n")).exit();
    }
    let fault = args.fault();
    let request = Request::FailCalls {
        fault: fault.clone(),
    };
    control::request(&args.output.data_dir()?, &request).await?;
    args.output.print(&fault.to_string(), json!(fault));
    Ok(())
}
