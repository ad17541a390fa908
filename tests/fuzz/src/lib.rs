//! Every parser that a stranger reaches, as a function of bytes that panics when a rule is broken.
//!
//! libFuzzer feeds them (`fuzz_targets/`), and the ordinary tests run the corpus through them
//! (`kms-node/tests/fuzz_corpus.rs`). docs/internals/verification.md says how. Beside the
//! rule that a target states itself, each keeps invariant H1: what it allocates stays within a
//! constant times its input.

mod api_body;
mod attestation;
mod audit_log;
mod backup;
mod ciphertext;
mod http_request;
mod iam_query;
mod import;
mod log;
mod policy;
mod public_key;
mod raft_message;
mod region_message;
mod snapshot;
mod token;
mod xks_request;

// The Region that decisions are measured with, so that there is one of them to keep up to date.
#[allow(
    dead_code,
    unreachable_pub,
    reason = "the benchmarks use more of it, and targets less"
)]
#[path = "../../../crates/core/kms-ops/benches/decisions/region.rs"]
mod region;

use kms_state::{Command, Origin, Proposal};
use kms_types::{KeySpec, ProposalId, Timestamp};
use peak_alloc::PeakAlloc;
use std::sync::LazyLock;

use region::Site;

/// A parser under test.
pub struct Target {
    /// Its name, also that of its corpus.
    pub name: &'static str,
    run: fn(&[u8]),
    /// What libFuzzer begins with: names of files, and their content.
    pub seeds: fn() -> Vec<(&'static str, Vec<u8>)>,
}

/// Every target.
pub const TARGETS: &[Target] = &[
    api_body::TARGET,
    attestation::TARGET,
    audit_log::TARGET,
    backup::TARGET,
    ciphertext::TARGET,
    http_request::TARGET,
    iam_query::TARGET,
    import::TARGET,
    log::TARGET,
    policy::TARGET,
    public_key::TARGET,
    raft_message::TARGET,
    region_message::TARGET,
    snapshot::TARGET,
    token::TARGET,
    xks_request::TARGET,
];

type Failure = Box<dyn std::error::Error>;

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// What a target may allocate whatever its input is: a few lists, for which serde reserves up to a
/// mebibyte each before it has read them.
const FREE_BYTES: usize = 8 << 20;
/// What it may allocate for each byte of input. A list of small JSON values takes most.
const BYTES_PER_BYTE: usize = 128;

impl Target {
    /// The target of this name.
    pub fn find(name: &str) -> &'static Self {
        let found = TARGETS.iter().find(|target| target.name == name);
        found.expect("every name in Cargo.toml is that of a target")
    }

    /// Gives the parser an input.
    pub fn run(&self, input: &[u8]) {
        let before = MEMORY.current_usage();
        MEMORY.reset_peak_usage();
        (self.run)(input);
        let taken = MEMORY.peak_usage().saturating_sub(before);
        let length = input.len();
        assert!(
            taken <= FREE_BYTES + BYTES_PER_BYTE * length,
            "H1: {taken} bytes allocated for an input of {length}"
        );
    }
}

/// The key of [`site`], by a name that inputs can contain.
const ALIAS: &str = "alias/k";

/// A Region with a key and a user. Each input gets a copy of its own, which costs next to nothing.
fn site() -> Site {
    static SITE: LazyLock<Site> =
        LazyLock::new(|| new_site().expect("the Region takes its first calls"));
    SITE.clone()
}

fn new_site() -> Result<Site, Failure> {
    let mut site = Site::new()?;
    let key = site.key(None)?;
    site.user("ann")?;
    let alias = kms_ops::create_alias::Request {
        alias_name: ALIAS.into(),
        target_key_id: key,
    };
    match site.prepare(&region::root(region::OWN)?, alias.into()) {
        Ok(kms_ops::Decision::Propose(pending)) => site.apply(&pending.proposal),
        Ok(kms_ops::Decision::Answer(_)) => return Err("CreateAlias proposes nothing".into()),
        Err(error) => return Err(format!("{error:?}").into()),
    };
    Ok(site)
}

/// The byte by which an input names a key spec.
fn spec_byte(spec: KeySpec) -> u8 {
    let at = KeySpec::ALL.iter().position(|known| *known == spec);
    at.and_then(|at| u8::try_from(at).ok()).unwrap_or_default()
}

/// The least that a node proposes.
fn proposal() -> Proposal {
    Proposal {
        id: ProposalId::from_random([1; 16]),
        origin: Origin::Service { node: 1 },
        expect: None,
        command: Command::Tick {
            now: Timestamp::from_millis(1),
        },
    }
}

/// A byte string of an input: its length in one byte, then the bytes, then what is left.
fn split(input: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = input.split_first()?;
    Some(rest.split_at(usize::from(*length).min(rest.len())))
}

/// Changes one byte as the input says; false when that changes nothing.
fn change(bytes: &mut [u8], at: [u8; 2], by: u8) -> bool {
    let at = usize::from(u16::from_be_bytes(at)) % bytes.len().max(1);
    bytes.get_mut(at).is_some_and(|byte| {
        *byte ^= by;
        by != 0
    })
}
