//! Clients: each has one call at a time, to any node of its Region, decided by the operations that
//! the API decides by.

mod answers;
mod choice;
pub(crate) mod requests;

use crate::address::{Address, RegionNumber};
use crate::call_history::{Answered, Asked, Call as Recorded, CallHistory};
use crate::clients::Clients;
use crate::deployment::{Deployment, region_name};
use crate::draw::Draw;
use crate::host::Host;
use crate::region_condition::{KnownIncarnations, RegionCondition};
use answers::{answered, describe, material_of};
use choice::Choice;
use kms_engine::simulation::SimulatedNode;
use kms_ops::{Call, Error, Response};
use kms_state::{State, invariants};
use kms_types::{GrantId, KeyId, KeyState, MaterialId, Region, Timestamp};
use parking_lot::Mutex;
use requests::OWNER;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// Ciphertexts that are remembered to be opened again, few enough to open all of them in every
/// Region at the end. Later ones take the place of random earlier ones, so that each is as likely
/// to be kept.
const MOST_BLOBS: usize = 240;

/// A ciphertext that was returned to a client.
#[derive(Debug, Clone)]
pub(crate) struct Blob {
    pub(crate) bytes: Vec<u8>,
    pub(crate) plaintext: [u8; 8],
    pub(crate) key: KeyId,
    pub(crate) region: RegionNumber,
}

/// A change of what the Regions of a key share.
#[derive(Debug, Clone)]
pub(crate) enum SharedChange {
    Rotated,
    Replicated(Region),
    Moved(Region),
}

impl fmt::Display for SharedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rotated => f.write_str("rotation"),
            Self::Replicated(to) => write!(f, "replication to {to}"),
            Self::Moved(to) => write!(f, "move to {to}"),
        }
    }
}

/// What an answer promises, for the judge to hold the deployment to.
#[derive(Debug, Clone)]
pub(crate) enum Fact {
    Created {
        key: KeyId,
        region: RegionNumber,
    },
    /// Sealed under this material, by a Region.
    Sealed {
        key: KeyId,
        material: MaterialId,
        region: RegionNumber,
    },
    Shared {
        key: KeyId,
        region: RegionNumber,
        change: SharedChange,
    },
    /// The answer itself breaks a rule.
    Violated {
        rule: &'static str,
        text: String,
    },
}

/// What a client wants.
enum Task {
    Create {
        multi_region: bool,
    },
    Seal {
        key: KeyId,
        plaintext: [u8; 8],
    },
    /// In a Region that was set back.
    SealInSetBack {
        key: KeyId,
        plaintext: [u8; 8],
    },
    Open {
        blob: Blob,
    },
    /// Anything else that the history of the key remembers.
    Ask {
        key: KeyId,
        asked: Asked,
    },
    Share {
        key: KeyId,
        change: SharedChange,
    },
}

struct Client {
    region: RegionNumber,
    next_ms: u64,
    busy: Option<Busy>,
}

/// A call that was made, and to whom.
struct Busy {
    call: u64,
    at: Address,
    life: u64,
    /// In steps of the simulation.
    began: u64,
    task: Task,
}

type Answer = Result<Response, Error>;

type Answers = Arc<Mutex<BTreeMap<u64, Answer>>>;

/// How many calls ended how.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CallCounts {
    /// Calls that were made.
    pub made: u64,
    /// Answered with success.
    pub succeeded: u64,
    /// Refused for a reason of the API.
    pub refused: u64,
    /// Without a known outcome.
    pub unknown: u64,
}

impl CallCounts {
    /// Both together.
    pub fn and(self, other: Self) -> Self {
        Self {
            made: self.made + other.made,
            succeeded: self.succeeded + other.succeeded,
            refused: self.refused + other.refused,
            unknown: self.unknown + other.unknown,
        }
    }

    fn count(&mut self, answer: Option<&Answer>) {
        match answer {
            Some(Ok(_)) => self.succeeded += 1,
            Some(Err(Error::Internal(_) | Error::Unavailable(_))) | None => self.unknown += 1,
            Some(Err(_)) => self.refused += 1,
        }
    }
}

/// All clients.
pub(crate) struct Workload {
    draw: Draw,
    clients: Vec<Client>,
    answers: Answers,
    last_call: u64,
    keys: BTreeSet<KeyId>,
    /// Where each key is ready for calls, as seen in the Regions' states.
    ready: BTreeSet<(RegionNumber, KeyId)>,
    grants: BTreeMap<(RegionNumber, KeyId), GrantId>,
    /// Deletions that operators want cancelled.
    cancels: BTreeSet<(RegionNumber, KeyId)>,
    pub(crate) blobs: Vec<Blob>,
    /// How many ciphertexts there were so far.
    sealed: u64,
    /// The last description that was given, counted so that each is another one.
    descriptions: u32,
    pub(crate) history: CallHistory,
    pub(crate) counts: CallCounts,
    data_regions: usize,
    manner: Clients,
    /// Which incarnation of each Region the clients know.
    incarnations: KnownIncarnations,
}

impl Workload {
    pub(crate) fn new(data_regions: usize, manner: Clients, draw: Draw) -> Self {
        let regions = (0..manner.per_region()).flat_map(|_| 0..data_regions);
        let clients = regions.map(|region| Client {
            region,
            next_ms: 0,
            busy: None,
        });
        Self {
            draw,
            clients: clients.collect(),
            manner,
            answers: Answers::default(),
            last_call: 0,
            keys: BTreeSet::new(),
            ready: BTreeSet::new(),
            grants: BTreeMap::new(),
            cancels: BTreeSet::new(),
            blobs: Vec::new(),
            sealed: 0,
            descriptions: 0,
            history: CallHistory::default(),
            counts: CallCounts::default(),
            data_regions,
            incarnations: KnownIncarnations::default(),
        }
    }

    /// Takes the answers that came, and lets idle clients call. Returns a line of the trace for
    /// each call that ended, and what its answer promises. `step` numbers the steps of the
    /// simulation.
    pub(crate) fn advance(
        &mut self,
        deployment: &Deployment,
        step: u64,
        is_calling: bool,
    ) -> Vec<(String, Option<Fact>)> {
        let begun = self
            .incarnations
            .begun(&deployment.conditions, self.data_regions);
        for region in begun {
            self.forget(region);
            if deployment.conditions.is_from_backup(region) {
                self.go_on(region, deployment);
            }
        }
        let now_ms = deployment.world.now_ms();
        let mut ended = Vec::new();
        let mut clients = std::mem::take(&mut self.clients);
        for client in &mut clients {
            let region = client.region;
            if let Some(busy) = client.busy.take() {
                client.busy = self.finish(busy, region, deployment, step, &mut ended);
                if client.busy.is_none() {
                    let (least_ms, most_ms) = self.manner.pause_ms();
                    client.next_ms = now_ms + self.draw.between(least_ms, most_ms);
                }
            }
            if client.busy.is_some() {
                continue;
            }
            // Cancellations go on: a Region that is being rebuilt waits for them.
            let is_due = is_calling && client.next_ms <= now_ms && self.manner.call_at(now_ms);
            if is_due || self.cancels.iter().any(|place| place.0 == region) {
                client.busy = self.begin(region, deployment, step);
            }
        }
        self.clients = clients;
        ended
    }

    /// An operator asks for a deletion to be cancelled; the next client of the Region that is free
    /// does it.
    pub(crate) fn ask_to_cancel(
        &mut self,
        places: impl IntoIterator<Item = (RegionNumber, KeyId)>,
    ) {
        self.cancels.extend(places);
    }

    /// Another incarnation of the Region begins: nothing that the last one was asked is known
    /// there.
    fn forget(&mut self, region: RegionNumber) {
        self.ready.retain(|place| place.0 != region);
        self.cancels.retain(|place| place.0 != region);
        self.grants.retain(|place, _| place.0 != region);
        self.history.end(region);
    }

    /// The Region goes on from a backup. What only the lost one could open is lost with it.
    fn go_on(&mut self, region: RegionNumber, deployment: &Deployment) {
        let newest = (0..self.data_regions).filter_map(|region| deployment.newest(region));
        let newest: Vec<_> = newest.collect();
        self.blobs.retain(|blob| {
            let material = material_of(&blob.bytes);
            let holds = |state| {
                material
                    .is_some_and(|material| invariants::holds_material(state, &blob.key, &material))
            };
            newest.iter().any(|applied| holds(&applied.state))
        });
        if let Some(applied) = deployment.newest(region) {
            self.history.go_on(region, &applied.state);
        }
    }

    /// True when no call is open.
    pub(crate) fn is_idle(&self) -> bool {
        self.clients.iter().all(|client| client.busy.is_none())
    }

    /// Notes where keys can be used, from the newest state of a Region.
    pub(crate) fn note_ready(&mut self, region: RegionNumber, state: &State) {
        let Some(name) = state.region() else { return };
        self.history.see(region, state);
        for key in self.keys.iter().filter_map(|id| state.key(id)) {
            if key.state(name) == KeyState::Enabled {
                self.ready.insert((region, key.id));
            }
        }
    }

    fn begin(&mut self, region: RegionNumber, deployment: &Deployment, step: u64) -> Option<Busy> {
        let hosts = deployment.of_region(region).filter(|host| host.is_up());
        let hosts: Vec<&Host> = hosts.collect();
        let host = self.draw.pick(&hosts)?;
        let Choice {
            task,
            request,
            account,
        } = match deployment.conditions.of(region) {
            RegionCondition::Living => self.choose(region)?,
            RegionCondition::SetBack => self.seal_in_set_back(region)?,
            RegionCondition::Lost => return None,
        };
        self.last_call += 1;
        let call = self.last_call;
        let answers = self.answers.clone();
        let order = requests::signed(request, account, host.address, &mut self.draw)?;
        let dated = Timestamp::from_millis(deployment.world.calendar_ms());
        let spawned = host.spawn(|node: SimulatedNode| async move {
            let answer = node.call(&order, dated).await;
            answers.lock().insert(call, answer);
        });
        self.counts.made += 1;
        spawned.then(|| Busy {
            call,
            at: host.address,
            life: host.life(),
            began: step,
            task,
        })
    }

    /// The call goes on, or what came of it is noted.
    fn finish(
        &mut self,
        busy: Busy,
        region: RegionNumber,
        deployment: &Deployment,
        step: u64,
        ended: &mut Vec<(String, Option<Fact>)>,
    ) -> Option<Busy> {
        let answer = self.answers.lock().remove(&busy.call);
        let host = deployment.hosts.get(&busy.at)?;
        // A process that failed answers nobody, and one that ended neither.
        let is_alive = host.is_up() && host.life() == busy.life && !host.has_failed();
        if is_alive && answer.is_none() {
            return Some(busy);
        }
        let answer = answer.filter(|_| is_alive);
        self.counts.count(answer.as_ref());
        let line = describe(&busy, region, answer.as_ref());
        ended.push((line, self.conclude(busy, region, step, answer)));
        None
    }

    /// Remembers what the answer says; returns what it promises.
    fn conclude(
        &mut self,
        busy: Busy,
        region: RegionNumber,
        step: u64,
        answer: Option<Answer>,
    ) -> Option<Fact> {
        let began = busy.began;
        match busy.task {
            Task::Create { .. } => {
                // Without an answer there may be a key that no client knows of.
                let Some(Ok(Response::CreateKey(created))) = answer else {
                    return None;
                };
                let key = created.key_metadata.key_id;
                self.keys.insert(key);
                self.ready.insert((region, key));
                Some(Fact::Created { key, region })
            }
            Task::Seal { key, plaintext } => {
                let answered = answered(answer.as_ref())?;
                self.record(region, key, Asked::Use, answered, began, step);
                let material = self.keep(answer, plaintext, key, region)?;
                Some(Fact::Sealed {
                    key,
                    material,
                    region,
                })
            }
            Task::SealInSetBack { key, plaintext } => {
                // Only the ciphertext counts, which must open later all the same.
                self.keep(answer, plaintext, key, region);
                None
            }
            Task::Open { blob } => self.opened(blob, region, began, step, answer),
            Task::Ask { key, asked } => {
                let answered = answered(answer.as_ref())?;
                match (&asked, &answered) {
                    (Asked::Grant, Answered::Granted(id)) => {
                        self.grants.insert((region, key), *id);
                    }
                    (Asked::Revoke(_), Answered::Done | Answered::NoSuchGrant) => {
                        self.grants.remove(&(region, key));
                    }
                    _ => {}
                }
                self.record(region, key, asked, answered, began, step);
                None
            }
            Task::Share { key, change } => matches!(answer, Some(Ok(_))).then_some(Fact::Shared {
                key,
                region,
                change,
            }),
        }
    }

    /// A ciphertext that was returned opens wherever the key is, or is said to come later (C9, D4).
    fn opened(
        &mut self,
        blob: Blob,
        region: RegionNumber,
        began: u64,
        step: u64,
        answer: Option<Answer>,
    ) -> Option<Fact> {
        let text = match answer {
            Some(Ok(Response::Decrypt(opened))) if opened.plaintext.bytes() != blob.plaintext => {
                format!("a ciphertext of key {} opened to something else", blob.key)
            }
            Some(Err(Error::InvalidCiphertext | Error::IncorrectKey)) => {
                let made = region_name(blob.region);
                let here = region_name(region);
                format!(
                    "a ciphertext of key {} from {made} does not open in {here}",
                    blob.key
                )
            }
            answer => {
                let answered = answered(answer.as_ref())?;
                self.record(region, blob.key, Asked::Use, answered, began, step);
                return None;
            }
        };
        Some(Fact::Violated {
            rule: "C9, D4",
            text,
        })
    }

    fn record(
        &mut self,
        region: RegionNumber,
        key: KeyId,
        asked: Asked,
        answered: Answered,
        began: u64,
        step: u64,
    ) {
        let ended = (answered != Answered::Nothing).then_some(step);
        let call = Recorded {
            asked,
            answered,
            began,
            ended,
        };
        self.history.add(region, key, call);
    }

    /// Remembers the ciphertext in an answer, to open it later; returns its material.
    fn keep(
        &mut self,
        answer: Option<Answer>,
        plaintext: [u8; 8],
        key: KeyId,
        region: RegionNumber,
    ) -> Option<MaterialId> {
        let Some(Ok(Response::Encrypt(sealed))) = answer else {
            return None;
        };
        let bytes = sealed.ciphertext_blob;
        let material = material_of(&bytes)?;
        let blob = Blob {
            bytes,
            plaintext,
            key,
            region,
        };
        self.sealed += 1;
        if self.blobs.len() < MOST_BLOBS {
            self.blobs.push(blob);
            return Some(material);
        }
        let at = usize::try_from(self.draw.below(self.sealed)).unwrap_or(usize::MAX);
        // Beyond the end: this one is not kept.
        if let Some(place) = self.blobs.get_mut(at) {
            *place = blob;
        }
        Some(material)
    }
}

/// A call to open a ciphertext, for the end of a run.
pub(crate) fn open_order(blob: &Blob, at: Address, draw: &mut Draw) -> Option<Call> {
    requests::signed(requests::decrypt(&blob.bytes), OWNER, at, draw)
}

/// A call that needs a leader, for the end of a run.
pub(crate) fn create_order(at: Address, draw: &mut Draw) -> Option<Call> {
    requests::signed(requests::create_key(false), OWNER, at, draw)
}
