//! How every scenario begins: a settled deployment with one replicated key, built by the same code
//! as everything after.

use kms_state::{
    Command, CreateKey, Directory, RegionClock, Restoration, RestoredKeys, RestoredPlace,
};
use kms_types::{DeploymentId, Incarnation, KeyOrigin, KeySpec, KeyUsage, Region};
use std::collections::{BTreeMap, VecDeque};

use crate::{
    Call, Log, Scenario, SentMessage, Site, Step, call,
    names::{self, region},
    site::{Pause, START},
};

/// The Regions of a scenario. The first member creates the key and replicates it to the others; the
/// unaware ones are evicted without hearing of it.
pub(crate) fn settled(scenario: &Scenario) -> Vec<Site> {
    let voters = scenario.voters;
    let members = scenario.members;
    let mut sites: Vec<Site> = voters.iter().map(|name| founded(name, voters)).collect();
    let imported = !scenario.importing.is_empty();
    place(&mut sites, members[0]).found(create_key(imported));
    if imported {
        import_first(&mut sites, members[0]);
    }
    for name in &members[1..] {
        let call = Call::Replicate { to: region(name) };
        let messages = run(place(&mut sites, members[0]), &Step::Call(call), None);
        settle(&mut sites, messages, &[]);
        if imported {
            import_first(&mut sites, name);
        }
    }
    // What is sent to them about it is dropped.
    for name in scenario.unaware {
        let messages = run(
            place(&mut sites, members[0]),
            &Step::Evict(region(name)),
            None,
        );
        settle(&mut sites, messages, scenario.unaware);
    }
    // New leaders that have read each other's records, at the start of time and with nothing on its
    // way.
    let mut sites: Vec<Site> = sites.iter().map(Site::restarted).collect();
    let mut messages = VecDeque::new();
    for site in &mut sites {
        messages.extend(run(site, &Step::Crash, None));
    }
    deliver(&mut sites, &mut messages, scenario.unaware);
    sites
        .into_iter()
        .map(|site| site.with_log(scenario.log))
        .map(|site| match scenario.liar {
            Some(_) if !scenario.credulous => site.with_notary(),
            _ => site,
        })
        .collect()
}

/// Lets everything arrive and time pass, except for Regions that hear nothing.
fn settle(sites: &mut [Site], mut messages: VecDeque<SentMessage>, unaware: &[&str]) {
    // More rounds than any of these changes takes.
    for _ in 0..8 {
        deliver(sites, &mut messages, unaware);
        for site in &mut *sites {
            messages.extend(run(site, &Step::Pass(Pause::Short), None));
        }
    }
}

/// The Region's client brings the first material of an imported key.
fn import_first(sites: &mut [Site], name: &str) {
    let messages = run(place(sites, name), &Step::Call(Call::Import { n: 1 }), None);
    settle(sites, messages, &[]);
}

fn place<'a>(sites: &'a mut [Site], name: &str) -> &'a mut Site {
    sites
        .iter_mut()
        .find(|site| site.region == region(name))
        .expect("the Region is a voter")
}

fn run(site: &mut Site, step: &Step, sent: Option<&SentMessage>) -> VecDeque<SentMessage> {
    let stepped = site.step(step, sent);
    *site = stepped.site;
    stepped.messages.into()
}

fn deliver(sites: &mut [Site], messages: &mut VecDeque<SentMessage>, unaware: &[&str]) {
    while let Some(sent) = messages.pop_front() {
        if unaware.iter().any(|name| region(name) == sent.to) {
            continue;
        }
        let Some(site) = sites.iter_mut().find(|site| site.region == sent.to) else {
            continue;
        };
        messages.extend(run(site, &Step::Receive(sent.fingerprint), Some(&sent)));
    }
}

fn founded(name: &str, voters: &[&str]) -> Site {
    let voter = |name: &&str| {
        let region = region(name);
        let voter = call::voter(&region, names::first_incarnation(&region));
        (region, voter)
    };
    let incarnation = names::first_incarnation(&region(name));
    begun(
        &region(name),
        incarnation,
        Directory::first(voters.iter().map(voter).collect()),
    )
}

/// A Region that has lost everything and comes back with an invitation.
pub(crate) fn rebuilt(region: &Region, directory: Directory) -> Site {
    begun(region, names::rebuilt_incarnation(region), directory)
}

/// A lost Region that goes on from what it was, with an invitation.
pub(crate) fn renewed(backup: &Site, directory: Directory) -> Site {
    let voter = call::voter(&backup.region, names::rebuilt_incarnation(&backup.region));
    let with = Restoration {
        history: kms_types::HistoryId::from_random([9; 16]),
        voter,
        place: RestoredPlace::Among(Box::new(directory)),
        domain_keys: Vec::new(),
        clocks: START,
        keys: RestoredKeys::AsTheyWere,
    };
    let restored = backup.state.restored(&with);
    let state = restored.expect("the Region has begun");
    backup.renewed(state.expect("the invitation is for it"))
}

fn begun(region: &Region, incarnation: Incarnation, directory: Directory) -> Site {
    let mut site = Site::new(region.clone(), Log::Immediate);
    site.found(Command::Bootstrap {
        identity_key: None,
        deployment: DeploymentId::from_random([1; 16]),
        region: region.clone(),
        incarnation,
        directory,
        domain_keys: Vec::new(),
        level: kms_state::Level::NEWEST,
        clock: RegionClock::Real,
    });
    site.found(Command::Tick { now: START });
    site
}

fn create_key(imported: bool) -> Command {
    Command::CreateKey(Box::new(CreateKey {
        account: "000000000000".parse().expect("twelve digits"),
        key: names::key_id(),
        spec: KeySpec::SymmetricDefault,
        usage: KeyUsage::EncryptDecrypt,
        origin: if imported {
            KeyOrigin::External
        } else {
            KeyOrigin::AwsKms
        },
        policy: "{}".into(),
        description: String::new(),
        tags: BTreeMap::new(),
        material: (!imported).then(|| names::material(1)),
        managed_as: None,
        most_keys: 1_000,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_state::ControlRecord;

    fn committed(site: &Site) -> ControlRecord {
        (**site
            .state
            .register(&names::key_id())
            .unwrap()
            .committed
            .as_ref()
            .unwrap())
        .clone()
    }

    #[test]
    fn a_settled_deployment_agrees_and_has_nothing_to_do() {
        let sites = settled(&crate::scenario("loss", 1).unwrap());
        for site in &sites {
            assert_eq!(committed(site), committed(&sites[0]));
            let pulls = site.step(&Step::Pass(Pause::Short), None).messages;
            assert!(
                pulls.iter().all(|sent| sent.message.name() == "pull"),
                "{pulls:#?}"
            );
            assert_eq!(
                pulls.len(),
                2,
                "one pull from every peer is all that time brings"
            );
        }
        let members: Vec<String> = committed(&sites[0])
            .active_members()
            .map(names::short)
            .collect();
        assert_eq!(members, ["a", "b"]);
    }

    #[test]
    fn an_unaware_member_is_evicted_and_does_not_know() {
        let sites = settled(&crate::scenario("destroyed", 1).unwrap());
        let b = region("b");
        let knows = |site: &Site| !committed(site).is_member(&b);
        assert_eq!(
            sites.iter().map(knows).collect::<Vec<_>>(),
            [true, false, true]
        );
    }
}
