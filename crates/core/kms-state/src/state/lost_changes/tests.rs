//! Generated forks of the identity records, judged by a model that is a plain map.

use kms_types::{AccountId, DeploymentId, Epoch, Incarnation, ProposalId, Timestamp};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Command, Directory, IdentityChange, IdentityCopy, IdentityKey, IdentityRecord, Level, Origin,
    Proposal, RegionClock, State,
    iam::{Group, User},
};

const USERS: u8 = 3;

/// A user, and the index of a policy or tag.
type Slot = (u8, usize);
const SLOTS: [&str; 4] = ["inline policy a", "inline policy b", "tag a", "tag b"];

#[derive(Debug, Clone, Copy)]
enum Step {
    Set(Slot, Option<u8>),
    Delete(u8),
}

#[derive(Clone)]
struct History {
    state: State,
    epoch: Epoch,
    users: BTreeSet<u8>,
    values: BTreeMap<Slot, u8>,
    /// The slots that have changed since this was last emptied.
    changed: BTreeSet<Slot>,
}

fn account() -> AccountId {
    "111122223333".parse().unwrap()
}

fn key(user: u8) -> IdentityKey {
    IdentityKey::user(account(), &format!("u{user}"))
}

fn empty_state(level: Level) -> State {
    let mut state = State::new();
    let command = Command::Bootstrap {
        deployment: DeploymentId::from_random([1; 16]),
        region: "us-east-1".parse().unwrap(),
        incarnation: Incarnation::from_random([2; 16]),
        directory: Directory::default(),
        domain_keys: Vec::new(),
        level,
        clock: RegionClock::Real,
        identity_key: None,
    };
    let proposal = Proposal {
        id: ProposalId::from_random([1; 16]),
        origin: Origin::Service { node: 1 },
        expect: None,
        command,
    };
    state.apply(1, &proposal);
    state
}

fn copy_of(state: &State) -> IdentityCopy {
    IdentityCopy {
        position: state.identity().position().clone(),
        part: 0,
        parts: 1,
        records: state.identity().all().map(|it| (**it).clone()).collect(),
    }
}

impl History {
    fn new() -> Self {
        let mut history = Self {
            state: empty_state(Level::NEWEST),
            epoch: Epoch {
                counter: 1,
                region: "us-east-1".parse().unwrap(),
            },
            users: (0..USERS).collect(),
            values: BTreeMap::new(),
            changed: BTreeSet::new(),
        };
        let puts = (0..USERS).map(|user| history.user(user)).collect();
        history.change(puts, Vec::new());
        history
    }

    fn user(&self, user: u8) -> IdentityRecord {
        let named = |first: usize| {
            let slots = [("a", first), ("b", first + 1)].into_iter();
            slots.filter_map(move |(name, slot)| {
                Some((name.to_owned(), self.values.get(&(user, slot))?.to_string()))
            })
        };
        IdentityRecord::User(User {
            account: account(),
            path: "/".into(),
            name: format!("u{user}"),
            id: format!("AIDA{user}"),
            created_at: Timestamp::default(),
            inline_policies: named(0).map(|(name, text)| (name, text.into())).collect(),
            attached_policies: [].into(),
            boundary: None,
            tags: named(2).collect(),
            groups: [].into(),
            access_keys: [].into(),
        })
    }

    fn change(&mut self, puts: Vec<IdentityRecord>, deletes: Vec<IdentityKey>) {
        let change = IdentityChange {
            guards: Vec::new(),
            puts,
            deletes,
        };
        self.state.change_identity(&change, &self.epoch).unwrap();
    }

    fn run(&mut self, steps: &[Step]) {
        self.changed.clear();
        for step in steps {
            match *step {
                Step::Set(slot, value) if self.users.contains(&slot.0) => {
                    let old = match value {
                        Some(value) => self.values.insert(slot, value),
                        None => self.values.remove(&slot),
                    };
                    self.changed.extend((old != value).then_some(slot));
                    self.change(vec![self.user(slot.0)], Vec::new());
                }
                Step::Delete(user) if self.users.remove(&user) => {
                    self.values.retain(|slot, _| slot.0 != user);
                    self.change(Vec::new(), vec![key(user)]);
                }
                _ => {}
            }
        }
    }

    fn promoted(&self, counter: u64) -> Self {
        let mut new = self.clone();
        new.epoch.counter = counter;
        new.change(Vec::new(), Vec::new());
        new
    }
}

fn steps(most: usize) -> impl Strategy<Value = Vec<Step>> {
    let set = ((0..USERS, 0..SLOTS.len()), prop::option::of(0u8..2));
    let step = prop_oneof![
        12 => set.prop_map(|(slot, value)| Step::Set(slot, value)),
        1 => (0..USERS).prop_map(Step::Delete),
    ];
    prop::collection::vec(step, 0..most)
}

/// What the alarm should say about the `slots` and the `deleted` users that `home` still has.
fn expected(home: &History, slots: &BTreeSet<Slot>, deleted: &BTreeSet<u8>) -> Vec<String> {
    let describe = |user: &u8| {
        let own = slots.iter().filter(|slot| slot.0 == *user);
        let parts = match deleted.contains(user) {
            true => "deletion".to_owned(),
            false => Vec::from_iter(own.map(|slot| SLOTS[slot.1])).join(", "),
        };
        (!parts.is_empty()).then(|| format!("{} ({parts})", key(*user)))
    };
    home.users.iter().filter_map(describe).collect()
}

proptest! {
    #[test]
    fn a_lost_change_is_named_until_the_new_home_repeats_it(
        shared in steps(12), lost in steps(5), before_return in steps(8), after_return in steps(8),
        is_promoted_twice: bool, is_lost_in_own_epoch: bool, catches_up_by_copy: bool,
    ) {
        let mut former = History::new();
        former.run(&shared);
        let mut home = former.promoted(3);
        if is_lost_in_own_epoch {
            former = former.promoted(2);
        }
        former.run(&lost);
        home.run(&before_return);
        if is_promoted_twice {
            home = home.promoted(4);
        }
        let mut state = former.state.clone();
        state.replace_identity(&copy_of(&home.state)).unwrap();
        let mut slots = former.changed.clone();
        slots.retain(|slot| former.values.get(slot) != home.values.get(slot));
        let deleted = &home.users - &former.users;
        prop_assert_eq!(state.describe_undone_identities(), expected(&home, &slots, &deleted));

        home.run(&after_return);
        let position = state.identity().position().clone();
        let entries = home.state.identity().entries_after(&position).unwrap();
        let entries = Vec::from_iter(entries.map(|entry| (**entry).clone()));
        if catches_up_by_copy && !entries.is_empty() {
            state.replace_identity(&copy_of(&home.state)).unwrap();
            slots.retain(|slot| former.values.get(slot) != home.values.get(slot));
        } else {
            state.follow_identity(&entries).unwrap();
            let is_repeated = |slot: &Slot, step: &Step| {
                matches!(*step, Step::Set(at, value) if at == *slot && value == former.values.get(slot).copied())
            };
            slots.retain(|slot| !after_return.iter().any(|step| is_repeated(slot, step)));
        }
        prop_assert_eq!(state.describe_undone_identities(), expected(&home, &slots, &deleted));
        prop_assert_eq!(State::restore(state.records()).unwrap().hash(), state.hash());

        state.accept_identity_loss(&[key(0)].into());
        home.users.remove(&0);
        prop_assert_eq!(state.describe_undone_identities(), expected(&home, &slots, &deleted));
    }

    #[test]
    fn a_region_that_had_the_lost_changes_from_a_copy_misses_none(
        shared in steps(12), lost in steps(5), later in steps(8),
    ) {
        let mut former = History::new();
        former.run(&shared);
        // The users are older than the promotion.
        let meta = crate::state::Meta {
            calendar: Timestamp::from_millis(1_000),
            ..former.state.meta().unwrap().clone()
        };
        former.state.put_meta(meta);
        let mut home = former.promoted(2);
        former.run(&lost);
        home.run(&later);
        let mut state = empty_state(Level::NEWEST);
        state.replace_identity(&copy_of(&former.state)).unwrap();
        state.replace_identity(&copy_of(&home.state)).unwrap();

        let named = state.describe_undone_identities();
        for user in &home.users {
            let line = named.iter().find(|line| line.starts_with(&key(*user).to_string()));
            let line = line.map_or("", String::as_str);
            prop_assert_eq!(line.contains("deletion"), !former.users.contains(user));
            for slot in former.changed.iter().filter(|slot| slot.0 == *user) {
                let differs = former.values.get(slot) != home.values.get(slot);
                prop_assert!(line.contains("deletion") || line.contains(SLOTS[slot.1]) == differs);
            }
        }
        prop_assert!(!lost.is_empty() || named.is_empty());
    }
}

#[test]
fn a_lost_change_follows_a_rename_and_ends_with_its_record() {
    let mut former = History::new();
    former.run(&[Step::Set((0, 0), Some(1))]);
    let mut home = former.promoted(2);
    former.run(&[Step::Set((0, 0), None)]);
    let IdentityRecord::User(user) = home.user(0) else {
        unreachable!();
    };
    let renamed = |id: &str| {
        IdentityRecord::User(User {
            name: "anna".into(),
            id: id.into(),
            ..user.clone()
        })
    };
    home.change(vec![renamed("AIDA0")], vec![key(0)]);
    let mut state = former.state;
    state.replace_identity(&copy_of(&home.state)).unwrap();
    let named = ["user anna of 111122223333 (inline policy a)"];
    assert_eq!(state.describe_undone_identities(), named);

    home.change(vec![renamed("AIDA9")], Vec::new());
    state.replace_identity(&copy_of(&home.state)).unwrap();
    assert_eq!(state.undone_identities().count(), 0);
}

#[test]
fn a_lost_membership_follows_its_group_and_can_be_repeated_in_a_new_one() {
    let with_group = |history: &mut History, name: &str, id: &str, is_member: bool| {
        let IdentityRecord::User(user) = history.user(0) else {
            unreachable!();
        };
        let group = Group {
            account: account(),
            path: "/".into(),
            name: name.into(),
            id: id.into(),
            created_at: Timestamp::default(),
            inline_policies: BTreeMap::from_iter(
                (id != "AGPA3").then(|| ("p".into(), "Deny".into())),
            ),
            attached_policies: [].into(),
            members: [].into(),
        };
        let groups = BTreeSet::from_iter(is_member.then(|| name.to_owned()));
        let user = IdentityRecord::User(User { groups, ..user });
        let renamed = history.state.identity().by_id(id).map(IdentityRecord::key);
        history.change(
            vec![IdentityRecord::Group(group), user],
            Vec::from_iter(renamed),
        );
    };
    let named = |state: &mut State, home: &History| {
        state.replace_identity(&copy_of(&home.state)).unwrap();
        state.describe_undone_identities().concat()
    };
    let mut former = History::new();
    with_group(&mut former, "admins", "AGPA1", true);
    let mut home = former.promoted(2);
    with_group(&mut former, "admins", "AGPA1", false);
    with_group(&mut former, "denied", "AGPA2", true);
    with_group(&mut home, "ops", "AGPA1", true);
    let mut late = former.state.clone();
    let mut repeated = home.clone();
    with_group(&mut repeated, "denied", "AGPA3", true);
    assert!(named(&mut late, &repeated).ends_with("(inline policy p)"));

    let state = &mut former.state;
    let policy = "group denied of 111122223333 (inline policy p)";
    let user = |group| format!("user u0 of 111122223333 (group denied, group {group}){policy}");
    assert_eq!(named(state, &home), user("ops"));
    with_group(&mut home, "root", "AGPA1", true);
    assert_eq!(named(state, &home), user("root"));
    with_group(&mut home, "denied", "AGPA3", true);
    assert_eq!(named(state, &home), policy, "the new group is empty");
    with_group(&mut home, "denied", "AGPA4", true);
    assert_eq!(named(state, &home), "");
}

#[test]
fn a_second_lost_change_of_a_part_replaces_the_value_that_is_awaited() {
    let mut first = History::new();
    let mut second = first.promoted(2);
    first.run(&[Step::Set((0, 0), Some(1))]);
    second.run(&[Step::Set((0, 0), Some(0))]);
    first
        .state
        .replace_identity(&copy_of(&second.state))
        .unwrap();
    first.values = second.values.clone();
    let mut third = first.promoted(3);
    third.run(&[Step::Set((0, 0), None)]);
    let mut fourth = second.promoted(4);
    fourth.run(&[Step::Set((0, 0), Some(1))]);
    third
        .state
        .replace_identity(&copy_of(&fourth.state))
        .unwrap();
    assert_eq!(Vec::from_iter(third.state.undone_identities()), [key(0)]);
}

#[test]
fn below_the_level_neither_markers_nor_parts_are_stored() {
    let mut history = History {
        state: empty_state(Level::SIGNED_BACKUPS),
        ..History::new()
    };
    history.run(&[Step::Set((0, 0), Some(1)), Step::Set((0, 0), None)]);
    let state = history.promoted(2).state;
    assert_eq!(state.identity().len(), 1);
    assert!(state.records().all(|(key, _)| !b"ef".contains(&key[0])));
}
