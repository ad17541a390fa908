//! What somebody does with the files of a stopped node while the rest of the deployment runs: for
//! tests/e2e/test_thief.py. Exists in test builds only, as `reveal_material` does.

mod config;
mod delivery;
mod stolen;

use kms_model::{Carrier, Claim, about_voters};
use kms_region::Message;
use kms_state::{Command, ControlRecord};
use kms_types::{Principal, Region};
use std::{env, error::Error, fs};

use crate::{config::NodeConfig, stolen::Stolen};

const USAGE: &str = "usage: thief CONFIG lies | session ACCOUNT DAYS | policy NODE KEY_ID
       thief deliver OPERATOR_DIR AUTHORITY_DIR ADDRESS OTHER_ADDRESS";
/// Of the ballots about voters: above all that an honest deployment has got to.
const BALLOT: u64 = 1_000;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let words: Vec<String> = env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    if let ["deliver", operator, authority, address, other] = words[..] {
        return delivery::offer(operator.as_ref(), authority.as_ref(), [address, other]).await;
    }
    let [config, what @ ..] = words.as_slice() else {
        return Err(USAGE.into());
    };
    let config: NodeConfig = toml::from_str(&fs::read_to_string(config)?)?;
    let stolen = Stolen::open(config)?;
    match what {
        ["lies"] => println!("{}", tell_lies(&stolen).await?),
        ["session", account, days] => {
            let account = account.parse()?;
            let made = stolen.session(Principal::Root { account }, days.parse()?)?;
            println!("{}\n{}\n{}", made.id, made.secret, made.token);
        }
        ["policy", node, key] => {
            let policy = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*","Action":"kms:*","Resource":"*"}]}"#;
            let command = Command::PutPolicy {
                key: key.parse()?,
                policy: policy.to_owned().into(),
            };
            println!("{:?}", stolen.forward(node.parse()?, command).await);
        }
        _ => return Err(USAGE.into()),
    }
    Ok(())
}

/// Every claim about every key and about the voters, in every message, to every other Region; then
/// asks each for all materials, as if it had believed that the thief's Region is a member.
async fn tell_lies(stolen: &Stolen) -> Result<u32, Box<dyn Error>> {
    let state = stolen.state();
    let own = state.region().ok_or("the node never knew its Region")?;
    let directory = state.directory().ok_or("the node knew no directory")?;
    let mut told = 0;
    for to in directory.voters.keys().filter(|region| *region != own) {
        let committed: Vec<&ControlRecord> = state
            .registers()
            .filter_map(|(_, known)| known.committed.as_deref())
            .collect();
        let about_keys = committed
            .iter()
            .flat_map(|record| about_key(record, own, to));
        let about_voters = about_voters(directory, own, to, BALLOT)
            .into_iter()
            .flatten();
        let questions = committed
            .iter()
            .map(|record| stolen.ask_for_materials(record));
        for message in about_keys.chain(about_voters).chain(questions) {
            stolen.say(to, &message).await?;
            told += 1;
        }
    }
    Ok(told)
}

fn about_key(committed: &ControlRecord, own: &Region, to: &Region) -> Vec<Message> {
    let claims = Claim::ALL.into_iter();
    let claims = claims.filter(|claim| !claim.is_own_business(committed, own, to));
    let records = claims.filter_map(|claim| claim.record(committed, own, to));
    records
        .flat_map(|record| Carrier::ALL.map(|carrier| carrier.message(record.clone())))
        .collect()
}
