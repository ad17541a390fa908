//! `meridian region rekey`: after the theft of a machine, the keys of its Region are replaced, and
//! the operator is told what the thief could open (docs/operate/root-keys.md).
//!
//! Typed again it goes on where it stopped: what is done already is found in the files and at the
//! nodes.

use clap::Args;
use kms_crypto::SigningKey;
use kms_rootkey::{FileProvider, RootKeyProvider};
use kms_transport::{
    AdminClient,
    admin_messages::{self as messages, cost_request::Command},
    read_secret,
};
use kms_types::{Entropy, Region};
use meridian_local::{confirm::ConfirmArgs, files::replace_private, say, system::OsEntropy};
use serde_json::json;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use crate::{
    failure::Failure,
    opener::OpenerArgs,
    operate::access::{Access, AccessArgs},
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region rekey us-east-1                          a Region of a local cluster
  meridian node remove 2 --in us-east-1 ...                elsewhere the stolen machine goes first
  meridian region rekey us-east-1 --files ./us-east-1 ...  makes keys in your copies, and says where to put them
  meridian region rekey us-east-1 --files ./us-east-1 ...  once they are on the nodes: the rest
  meridian region rekey us-east-1 --list ...               the keys whose material is still to be rotated";

/// Nodes look at their files every second.
const TAKEN_UP_WITHIN: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(500);
/// Keys that are printed for a person; JSON has all.
const SHOWN: usize = 20;

/// Flags of `region rekey`.
#[derive(Debug, Args)]
pub struct RekeyArgs {
    /// The Region.
    region: Region,
    /// A directory with your copies of the Region's `root.key` and `signing.key` [default: those of
    /// a local cluster].
    #[arg(long, value_name = "DIR")]
    files: Option<PathBuf>,
    /// Only list the keys whose material is still to be rotated.
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    opener: OpenerArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    access: AccessArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// The operator's copies; a witness has no root key.
struct Files {
    root_key: Option<FileProvider>,
    signing_key: PathBuf,
}

/// The keys that the Region goes over to, by their public names.
struct Next {
    root_key: Option<String>,
    signing_key: String,
}

/// Runs the command.
pub(super) async fn run(args: &RekeyArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let mut done = Vec::new();
    if !args.list {
        replace_keys(args, &access, &mut done).await?;
    }
    let mut leader = access.leader(Some(&args.region)).await?;
    let exposed = keys_to_rotate(&mut leader).await?;
    match args.json {
        true => {
            let keys = exposed.iter();
            let keys: Vec<_> = keys
                .map(|key| json!({ "arn": key.arn, "what": key.what }))
                .collect();
            say!("{}", json!({ "done": done, "to_rotate": keys }));
        }
        false => {
            done.iter().for_each(|line| say!("{line}."));
            print_exposed(&exposed);
        }
    }
    Ok(())
}

async fn replace_keys(
    args: &RekeyArgs,
    access: &Access,
    done: &mut Vec<String>,
) -> Result<(), Failure> {
    let region = Some(&args.region);
    let mut leader = access.leader(region).await?;
    let status = leader.status(messages::StatusRequest::default()).await?;
    let mut request = messages::RegionRekeyRequest {
        region: args.region.to_string(),
        ..messages::RegionRekeyRequest::default()
    };
    let command = Command::RegionRekey(request.clone());
    request.confirmation = args.confirm.of_command(&mut leader, command).await?;
    let files = Files::find(args, access, &status)?;
    let next = files.next(&status.known_signing_key)?;
    until_taken_up(access, &status, &next, args.files.as_deref()).await?;
    // The signing key goes first: the node checks what was confirmed before anything is lost.
    request.verifying_key = next.signing_key;
    let rekey = async |leader: &mut AdminClient| Ok(leader.region_rekey(request.clone()).await?);
    done.push(access.command(region, rekey).await?.summary);
    let (Some(keep), Some(file)) = (next.root_key, &files.root_key) else {
        return Ok(());
    };
    let retire = async |leader: &mut AdminClient| {
        let request = messages::RetireRootKeysRequest { keep: keep.clone() };
        Ok(leader.retire_root_keys(request).await?)
    };
    done.push(access.command(region, retire).await?.summary);
    let add = async |leader: &mut AdminClient| {
        let request = messages::AddDomainKeyRequest {};
        Ok(leader.add_domain_key(request).await?)
    };
    done.push(access.command(region, add).await?.summary);
    file.keep_newest(&mut OsEntropy)?;
    Ok(())
}

impl Files {
    fn find(
        args: &RekeyArgs,
        access: &Access,
        status: &messages::NodeStatus,
    ) -> Result<Self, Failure> {
        let (root_key, signing_key) = match (&args.files, access.local()) {
            (Some(dir), _) => (dir.join("root.key"), dir.join("signing.key")),
            (None, Some(dir)) => (dir.root_key(&args.region), dir.signing_key(&args.region)),
            (None, None) => return Err(Failure::NoKeyFiles),
        };
        let holds_material = !status.root_keys.is_empty();
        let root_key = match holds_material {
            true => Some(args.opener.open(FileProvider::new(root_key))?),
            false => None,
        };
        Ok(Self {
            root_key,
            signing_key,
        })
    }

    /// The keys in front of the files. New ones are made unless some are there that the Region does
    /// not go by yet.
    fn next(&self, known: &str) -> Result<Next, Failure> {
        let seeds = read_seeds(&self.signing_key)?;
        let newest = seeds.first().map(name).unwrap_or_default();
        let root_keys = match &self.root_key {
            Some(file) => Some(file.root_keys()?),
            None => None,
        };
        let is_behind = root_keys
            .as_ref()
            .is_some_and(|keys| keys.iter().count() > 1);
        if newest != known || is_behind {
            return Ok(Next {
                root_key: root_keys.map(|keys| keys.newest().recipient().to_string()),
                signing_key: newest,
            });
        }
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let fresh = Zeroizing::new(entropy.array::<32>());
        // Sessions that other Regions have made are sealed to the present key, for a day and a
        // half.
        let text = [&fresh].into_iter().chain(seeds.first());
        let lines = text.map(|seed| format!("{}\n", hex::encode(seed.as_slice())));
        let text = Zeroizing::new(lines.collect::<String>());
        replace_private(&self.signing_key, text.as_bytes())?;
        let root_key = match &self.root_key {
            Some(file) => Some(file.add(&mut OsEntropy)?.to_string()),
            None => None,
        };
        Ok(Next {
            root_key,
            signing_key: name(&fresh),
        })
    }
}

fn name(seed: &Zeroizing<[u8; 32]>) -> String {
    hex::encode(SigningKey::from_seed(seed.clone()).verifying().0)
}

fn read_seeds(path: &Path) -> Result<Vec<Zeroizing<[u8; 32]>>, Failure> {
    let text = Zeroizing::new(read_secret(path)?);
    let seeds = text.trim().lines().map(|line| {
        let mut seed = Zeroizing::new([0; 32]);
        let decoded = hex::decode_to_slice(line.trim(), seed.as_mut_slice());
        decoded.map_err(|_| Failure::NoSigningKey(path.to_owned()))?;
        Ok(seed)
    });
    seeds.collect()
}

/// Nothing is replaced before every node has what comes next: one without it would be shut out.
async fn until_taken_up(
    access: &Access,
    status: &messages::NodeStatus,
    next: &Next,
    copies: Option<&Path>,
) -> Result<(), Failure> {
    let deadline = Instant::now() + TAKEN_UP_WITHIN;
    loop {
        let mut late = Vec::new();
        for member in &status.members {
            let has_all = match access.operator().status(&member.cluster).await {
                Ok(node) => {
                    node.signing_keys.contains(&next.signing_key)
                        && next
                            .root_key
                            .as_ref()
                            .is_none_or(|key| *key == node.own_root_key)
                }
                Err(_) => false,
            };
            if !has_all {
                late.push(member.node.to_string());
            }
        }
        match late.is_empty() {
            true => return Ok(()),
            // Somebody has to bring the files there first.
            false if copies.is_some() || Instant::now() >= deadline => {
                return Err(Failure::KeysNotOnNodes {
                    nodes: late.join(", "),
                });
            }
            false => sleep(PAUSE).await,
        }
    }
}

async fn keys_to_rotate(leader: &mut AdminClient) -> Result<Vec<messages::KeyToRotate>, Failure> {
    let mut keys = Vec::new();
    let mut after = String::new();
    loop {
        let request = messages::KeysToRotateRequest { after };
        let page = leader.keys_to_rotate(request).await?;
        keys.extend(page.keys);
        after = page.next;
        if after.is_empty() {
            return Ok(keys);
        }
    }
}

fn print_exposed(keys: &[messages::KeyToRotate]) {
    if keys.is_empty() {
        return say!("No key seals with material from before.");
    }
    say!(
        "Whoever had the disk and the root key could read the material of {} keys. What they seal \
         from",
        keys.len()
    );
    say!(
        "now on is safe once their material is replaced; what they have sealed has to be encrypted \
         again:"
    );
    for key in keys.iter().take(SHOWN) {
        say!("  {}  {}", key.arn, key.what);
    }
    if keys.len() > SHOWN {
        say!(
            "  and {} more: --list --json has them all",
            keys.len() - SHOWN
        );
    }
}
