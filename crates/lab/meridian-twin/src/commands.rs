//! `meridian twin`: its subcommands, each in a file with its flags, its examples and what it
//! prints.

mod calls;
pub(crate) mod lose;
mod policy;
mod read;
mod sample;
mod up;

use clap::Subcommand;
use futures::future::LocalBoxFuture;
use kms_client::AwsEnvironment;

use crate::Error;

/// The whole way, for `meridian twin --help`.
pub const EXAMPLES: &str = "Examples:
  meridian twin sample && meridian twin lose us-east-1 sample.twin
  meridian twin read --profile prod --regions us-east-1,eu-west-1 -o prod.twin
  meridian twin calls prod.twin --profile prod --lookup 24h
  meridian twin lose us-east-1 prod.twin --report-dir report/
  meridian twin up prod.twin

Nothing is changed or decrypted at AWS.

This judges an account's keys and permissions. To test code, see `meridian drill aws-outage` for a
service, or `meridian test` for a program that ends. For a Meridian deployment, see
`meridian status --if-lost`.";

/// Commands of `meridian twin`.
#[derive(Debug, Subcommand)]
pub enum TwinCommand {
    /// Write a small sample account with recorded calls, to see a report without AWS.
    #[command(after_help = sample::EXAMPLES)]
    Sample(sample::SampleArgs),
    /// Print the minimal IAM policy that is needed to read an account.
    #[command(after_help = policy::EXAMPLES)]
    Policy(policy::PolicyArgs),
    /// Read an account's key metadata and permissions into a twin file.
    #[command(after_help = read::EXAMPLES)]
    Read(read::ReadArgs),
    /// Load the KMS calls that CloudTrail recorded into a twin file, replacing earlier ones.
    #[command(after_help = calls::EXAMPLES)]
    Calls(calls::CallsArgs),
    /// Simulate the loss of a Region: report which callers would fail, why, and how to fix it.
    #[command(after_help = lose::EXAMPLES)]
    Lose(lose::LoseArgs),
    /// Run the account as a local cluster, with the same ids and ARNs.
    #[command(after_help = up::EXAMPLES)]
    Up(up::UpArgs),
}

/// Runs a command. Boxed, so that the program does not compile it once more.
pub fn run(
    command: TwinCommand,
    environment: AwsEnvironment,
) -> LocalBoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        match &command {
            TwinCommand::Policy(args) => {
                policy::run(args);
                Ok(())
            }
            TwinCommand::Sample(args) => sample::run(args),
            TwinCommand::Read(args) => read::run(args, &environment).await,
            TwinCommand::Calls(args) => calls::run(args, &environment).await,
            TwinCommand::Lose(args) => lose::run(args),
            TwinCommand::Up(args) => up::run(args).await,
        }
    })
}
