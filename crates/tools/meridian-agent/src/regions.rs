//! Sends a call to the Region that it is signed for, and to the others if it may fail over.

use clap::Args;
use kms_client::{Response, Unavailable};
use kms_types::Region;
use std::{io, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::timeout;

use crate::{
    Error,
    aliases::PinnedAlias,
    call::{Call, KeyUsage},
    fallback::Fallback,
    learning::{learn_from_change, learn_from_usage},
    memory::RegionMemory,
    upstream::Transport,
};

/// Longest wait for a response; SDKs wait for a minute.
const LIMIT: Duration = Duration::from_secs(20);

/// The sources of aliases for an agent that starts during an outage.
#[derive(Debug, Args)]
pub struct AliasArgs {
    /// Keep aliases and unusable keys in this directory across restarts. Give each agent its own.
    #[arg(long, value_name = "DIR", env = "MERIDIAN_AGENT_STATE_DIR")]
    pub state_dir: Option<PathBuf>,
    /// The key of an alias, until its Region shows otherwise. The ARN gives the alias's Region and
    /// account. May be repeated.
    #[arg(
        long = "alias",
        value_name = "ALIAS=KEY_ARN",
        env = "MERIDIAN_AGENT_ALIASES",
        value_delimiter = ','
    )]
    pub pins: Vec<PinnedAlias>,
    /// Let a fallback Region resolve an unknown alias for every operation, if it names a
    /// multi-Region key that the unavailable Region has too. Callers need kms:DescribeKey.
    #[arg(
        long,
        env = "MERIDIAN_AGENT_TRUST_FALLBACK_ALIASES",
        value_parser = clap::builder::BoolishValueParser::new()
    )]
    pub trust_fallback_aliases: bool,
}

/// The Regions in the order in which they stand in for each other.
#[derive(Clone)]
pub struct Regions {
    memories: Vec<Arc<RegionMemory>>,
    trusts_aliases: bool,
}

/// A call that nobody has answered.
#[derive(Debug, thiserror::Error)]
pub enum NoAnswer {
    /// The Region of its signature is none of the agent's.
    #[error("the request is signed for `{0}`, but the agent is configured for {1}")]
    NotKnown(Region, String),
    /// The intended Region does not respond to an operation that never fails over.
    #[error("Region {0} did not respond ({1}), and this request cannot fail over")]
    Unreachable(Region, io::Error),
    /// Neither the intended Region nor a fallback can serve the call.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

impl Regions {
    /// Starts with the pinned aliases, and with what an earlier run has saved.
    pub fn open(regions: &[Region], args: &AliasArgs) -> Result<Self, Error> {
        for pin in &args.pins {
            if !regions.iter().any(|region| region.as_str() == pin.region) {
                return Err(Error::PinnedElsewhere(pin.key.clone()));
            }
        }
        let open = |region: &Region| {
            RegionMemory::open(region.clone(), &args.pins, args.state_dir.as_deref()).map(Arc::new)
        };
        Ok(Self {
            memories: regions.iter().map(open).collect::<Result<_, _>>()?,
            trusts_aliases: args.trust_fallback_aliases,
        })
    }

    /// Writes the state directory, if there is one.
    pub fn save(&self) -> Result<(), Error> {
        let saved = self.memories.iter().try_for_each(|memory| memory.save());
        saved.map_err(Error::SaveState)
    }

    pub(crate) fn save_in_background(&self) {
        for memory in &self.memories {
            tokio::spawn(memory.clone().keep_saving());
        }
    }

    /// Returns the response, with the names that the call has used.
    pub async fn answer(
        &self,
        call: Call,
        transport: impl Transport,
    ) -> Result<Response, NoAnswer> {
        let regions = self.memories.iter().map(|memory| &memory.region);
        let Some(memory) = self
            .memories
            .iter()
            .find(|memory| memory.region == call.region)
        else {
            let known: Vec<&str> = regions.map(Region::as_str).collect();
            return Err(NoAnswer::NotKnown(call.region, known.join(", ")));
        };
        let usage = call.key_usage(&memory.aliases());
        let request = Arc::new(PendingRequest {
            call,
            usage,
            transport,
        });
        let intended = request.clone().send_to_intended(memory.clone());
        let PendingRequest {
            call,
            usage,
            transport,
        } = &*request;
        let Some(usage) = usage else {
            let response = timeout(LIMIT, intended).await;
            let response = response.unwrap_or_else(|late| Err(late.into()));
            return response.map_err(|error| NoAnswer::Unreachable(call.region.clone(), error));
        };
        let fallbacks = regions
            .filter(|region| usage.may_fail_over() && **region != call.region)
            .map(|region| {
                let fallback = Fallback {
                    region,
                    intended: memory,
                    trusts_aliases: self.trusts_aliases,
                    call,
                    transport,
                };
                // Boxed when first polled, because most requests never need this large future.
                let served = async {
                    Box::pin(fallback.serve(usage))
                        .await
                        .map_err(io::Error::other)
                };
                (region.as_str(), served)
            });
        let mut response = memory
            .failover
            .call(usage.scope(call), LIMIT, intended, fallbacks.collect())
            .await?;
        if response.region != call.region.as_str() {
            response.body = call.with_own_arns(response.body);
        }
        Ok(response)
    }
}

/// Shared, because the request to the intended Region may outlive a call that a fallback served.
struct PendingRequest<T> {
    call: Call,
    usage: Option<KeyUsage>,
    transport: T,
}

impl<T: Transport> PendingRequest<T> {
    async fn send_to_intended(self: Arc<Self>, memory: Arc<RegionMemory>) -> io::Result<Response> {
        let Self {
            call,
            usage,
            transport,
        } = &*self;
        let sent = memory.aliases().tick();
        let response = transport
            .send(&call.region, call.operation, call.body.clone())
            .await?;
        if let Some(key) = call.disabled_key().filter(|_| response.status.is_success()) {
            memory.failover.note_disabled(&key);
        }
        let aliases = &mut memory.aliases();
        match usage {
            Some(usage) => learn_from_usage(aliases, &call.caller, usage, sent, &response),
            None if response.status.is_success() => learn_from_change(aliases, call),
            None => {}
        }
        Ok(response)
    }
}
