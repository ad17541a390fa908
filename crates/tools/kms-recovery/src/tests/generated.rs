//! A fallible operator recovers again and again, from whichever backups are at hand, while the
//! replaced deployments keep running.

use kms_node::backup::Authenticity;
use kms_types::DeploymentId;
use rand::seq::SliceRandom;
use std::collections::{BTreeMap, BTreeSet};

use super::{
    Operator, candidates, dice, execute, findings, lose,
    model::{Content, Extra, ModelKey, extras},
    world::{Dice, Site, found, use_once},
};
use crate::{
    RecoveryError,
    backup::LeftOut,
    candidate::{Candidate, Origin},
    plan::Plan,
    request::RecoveryRequest,
};

/// The seeds of a carried key that its first history destroys, and of a recorded state that is
/// older than an unrecorded fork.
const RARE_HISTORIES: [u64; 2] = [158, 902_439];

/// The backups of one branch that a recovery finds, one for each Region.
struct FoundBranch {
    sites: Vec<Site>,
    /// The Region whose backup is the latest.
    latest: usize,
}

struct History<'a> {
    dice: Dice,
    operator: &'a Operator,
    counts: &'a mut BTreeMap<&'static str, usize>,
    /// Each branch is a list of moments, and each moment has all Regions.
    branches: Vec<Vec<Vec<Site>>>,
    /// Whether a release that records no origins has recovered. Only content can be judged then.
    has_unrecorded_fork: bool,
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the test runner sets the seed and the size"
)]
fn generated_histories_are_recovered_as_the_model_expects() {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let first = number("MERIDIAN_TEST_SEED").unwrap_or(1);
    let count = number("MERIDIAN_TEST_FULL").map_or(500, |_| 5_000);
    let operator = Operator::new();
    let mut counts = BTreeMap::new();
    for seed in (first..first + count).chain(RARE_HISTORIES) {
        let history = History {
            dice: dice(seed),
            operator: &operator,
            counts: &mut counts,
            branches: Vec::new(),
            has_unrecorded_fork: false,
        };
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| history.run()));
        assert!(result.is_ok(), "repeat it with MERIDIAN_TEST_SEED={seed}");
    }
    println!("{counts:#?}");
    assert_eq!(counts.len(), 19, "a rule was never exercised");
}

impl History<'_> {
    fn run(mut self) {
        let level = if self.dice.one_in(3) { 6 } else { 7 };
        self.branches = vec![vec![found(1 + self.dice.below(3), level, &mut self.dice)]];
        self.use_branch(0, 12);
        for _ in 0..2 + self.dice.below(3) {
            self.recover();
            let newest = self.branches.len() - 1;
            self.use_branch(newest, 8);
            if self.dice.one_in(2) {
                let other = self.dice.below(newest);
                self.use_branch(other, 4);
            }
        }
    }

    fn count(&mut self, rule: &'static str) {
        *self.counts.entry(rule).or_default() += 1;
    }

    fn use_branch(&mut self, branch: usize, max_steps: usize) {
        for _ in 0..=self.dice.below(max_steps) {
            let mut sites = self.branches[branch].last().unwrap().clone();
            use_once(&mut sites, &mut self.dice);
            self.branches[branch].push(sites);
        }
    }

    fn find_backups(&mut self) -> Vec<FoundBranch> {
        let dice = &mut self.dice;
        let certain = dice.below(self.branches.len());
        let mut found = Vec::new();
        for (branch, moments) in self.branches.iter().enumerate() {
            let is_old = dice.one_in(3);
            let moment = |_| {
                if is_old {
                    dice.below(moments.len())
                } else {
                    moments.len() - 1
                }
            };
            let taken: Vec<_> = (0..moments[0].len()).map(moment).enumerate().collect();
            if branch == certain || !dice.one_in(4) {
                found.push(FoundBranch {
                    sites: taken
                        .iter()
                        .map(|(region, at)| moments[*at][*region].clone())
                        .collect(),
                    latest: taken.iter().max_by_key(|it| it.1).unwrap().0,
                });
            }
        }
        found
    }

    /// Returns the sources in a random order, with random clocks, and perhaps a foreign one.
    fn sources(&mut self, found: &[FoundBranch]) -> Vec<Candidate> {
        let mut all: Vec<_> = found.iter().flat_map(|it| candidates(&it.sites)).collect();
        if self.dice.one_in(5) {
            let mut foreign = super::world::found(1, 7, &mut self.dice)[0].candidate();
            foreign.name = "foreign".into();
            foreign.data.about.deployment = DeploymentId::from_random([9; 16]);
            all.push(foreign);
            self.count("foreign");
        }
        all.shuffle(&mut self.dice.0);
        all.iter_mut()
            .for_each(|it| it.data.about.region_time = self.dice.clock());
        all
    }

    fn plan(
        &mut self,
        request: &RecoveryRequest,
        found: &[FoundBranch],
    ) -> Result<Plan, RecoveryError> {
        let sources = self.sources(found);
        self.operator.plan(request, sources)
    }

    /// Returns `None` where older data leaves the answer open.
    fn must_choose(&self, found: &[FoundBranch]) -> Option<bool> {
        let (newest, earlier) = found.split_last().unwrap();
        let is_open = |supersedes: &dyn Fn(&Site, &Site) -> bool| {
            (0..newest.sites.len()).any(|at| {
                let is_superseded = |old: &FoundBranch| {
                    let old = &old.sites[at];
                    found.iter().map(|new| &new.sites[at]).any(|new| {
                        supersedes(new, old) && !new.model.is_outrun_by(old.model.branch, old.index)
                    })
                };
                !earlier.iter().all(is_superseded)
            })
        };
        if !self.has_unrecorded_fork {
            return Some(is_open(&|new, old| {
                new.model.news(&old.model).is_some_and(|it| it.is_empty())
            }));
        }
        if !is_open(&|new, old| {
            new.model.branch > old.model.branch && new.model.went_through(&old.model)
        }) {
            return Some(false);
        }
        is_open(&|new, old| {
            let news = new.model.news(&old.model);
            news.is_some_and(|it| !it.iter().any(Extra::is_irreversible))
        })
        .then_some(true)
    }

    fn recover(&mut self) {
        let found = self.find_backups();
        let mut request = lose(&found[0].sites);
        let [asks, asks_again] = [(); 2].map(|()| match self.plan(&request, &found) {
            Ok(_) => false,
            Err(RecoveryError::SeveralHistories { .. }) => true,
            Err(error) => panic!("{error}"),
        });
        assert_eq!(asks, asks_again, "order or clocks changed the question");
        assert_eq!(
            asks,
            self.must_choose(&found).unwrap_or(asks),
            "whether it asks"
        );

        let mut chosen = found.last().unwrap();
        let is_unforked = found
            .iter()
            .all(|it| chosen.sites[0].model.went_through(&it.sites[0].model));
        self.count(match (asks, is_unforked) {
            (true, _) => "asked",
            (false, true) => "unforked",
            (false, false) => "forked, but settled or harmless",
        });
        if asks || self.dice.one_in(10) {
            chosen = self.dice.pick(&found).unwrap();
            request.histories = vec![self.dice.pick(&chosen.sites).unwrap().name()];
            // Each unsigned state needs its own confirmation.
            if !chosen.sites[0].is_signed() {
                request.histories = chosen.sites.iter().map(Site::name).collect();
            }
        } else {
            self.check_bad_file(&request, &found);
        }
        self.check_majority(&found);

        // Without its denials, the plan names all that another branch has.
        let others = found.iter().filter(|it| !std::ptr::eq(*it, chosen));
        let bare = RecoveryRequest {
            drop_denials_of: others.flat_map(|it| &it.sites).map(Site::name).collect(),
            ..request.clone()
        };
        let plan = self.plan(&bare, &found).unwrap();
        let left = self.check_plan(&plan, chosen, &found);
        self.carry_out(request, chosen, &found, &left);
    }

    /// A forged file is never preferred, and a damaged one is named.
    fn check_bad_file(&mut self, request: &RecoveryRequest, found: &[FoundBranch]) {
        let mut site = self
            .dice
            .pick(&found.last().unwrap().sites)
            .unwrap()
            .clone();
        let mut sources = self.sources(found);
        let genuine = sources
            .iter_mut()
            .find(|it| it.name == site.name())
            .unwrap();
        if !site.is_signed() || self.dice.one_in(3) {
            genuine.data.left_out.push(LeftOut {
                name: "torn".into(),
                why: String::new(),
            });
            let plan = self.operator.plan(request, sources).unwrap();
            assert!(findings(&plan, site.region(), "missing", "").contains("torn"));
            return self.count("damaged");
        }
        site.start(&mut self.dice);
        site.toggle_access_key("AKIAFORGED");
        let mut forged = site.candidate();
        forged.name = "forged".into();
        forged.data.about.region_time = genuine.data.about.region_time;
        match self.dice.below(3) {
            0 => forged.data.authenticity = Authenticity::Unsigned,
            1 => {
                forged.data.authenticity = Authenticity::Signed {
                    node: site.node_key,
                    authority: None,
                }
            }
            _ => genuine
                .data
                .applied
                .state
                .replace_nodes(&[site.node_key].into(), &[].into()),
        }
        sources.push(forged);
        let result = self.operator.plan(request, sources);
        assert!(
            matches!(result, Err(RecoveryError::SeveralHistories { .. })),
            "a forged state"
        );
        self.count("forged");
    }

    /// Two of three Regions of any branch run, and the first is lost.
    fn check_majority(&mut self, found: &[FoundBranch]) {
        let real = &self.dice.pick(found).unwrap().sites;
        if real.len() < 3 {
            return;
        }
        let mut sources = self.sources(found);
        for site in &self.branches[real[0].model.branch].last().unwrap()[1..] {
            let mut running = site.candidate();
            running.name = format!("running {}", site.region());
            running.origin = Origin::Running(running.name.clone());
            running.data.authenticity = Authenticity::Direct;
            sources.push(running);
        }
        let plan = self.operator.plan(&lose(&real[..1]), sources).unwrap();
        assert_eq!(
            plan.source(real[0].region()).unwrap().name,
            real[0].name(),
            "the majority's"
        );
        self.count("majority");
    }

    /// Returns what the other branches have, for each Region.
    fn check_plan(
        &mut self,
        plan: &Plan,
        chosen: &FoundBranch,
        found: &[FoundBranch],
    ) -> Vec<BTreeSet<Extra>> {
        let mut left = Vec::new();
        for (at, own) in chosen.sites.iter().enumerate() {
            assert_eq!(
                plan.source(own.region()).unwrap().name,
                own.name(),
                "the source"
            );
            let mut all = BTreeSet::new();
            for other in found
                .iter()
                .map(|it| &it.sites[at])
                .filter(|it| it.name() != own.name())
            {
                let expected = extras(
                    &chosen.merged(at),
                    other.model.now(),
                    own.model.fork(&other.model),
                );
                let items = |filter: fn(&&Extra) -> bool| -> BTreeSet<_> {
                    expected.iter().filter(filter).map(Extra::item).collect()
                };
                let named = |kind| findings(plan, own.region(), kind, &other.name());
                let keys = items(|it| matches!(it, Extra::Material(..)));
                assert_eq!(named("missing"), keys, "the keys of {}", other.name());
                let denials = items(|it| !matches!(it, Extra::Material(..)));
                match self.has_unrecorded_fork {
                    true => assert!(
                        (&named("works_again") | &named("changed")).is_superset(&denials),
                        "{expected:?}"
                    ),
                    false => assert_eq!(named("works_again"), denials, "the denials {expected:?}"),
                }
                all.extend(expected);
            }
            for extra in &all {
                self.count(match extra {
                    Extra::Material(..) => "material",
                    Extra::Stop(..) => "stop",
                    Extra::Destroyed(_) => "destroyed",
                    Extra::Disabled(_) => "disabled",
                    Extra::Deny(_) => "deny",
                    Extra::Revoked(..) => "revoked",
                    Extra::DeletedAccessKey(_) => "deleted access key",
                });
            }
            left.push(all);
        }
        left
    }

    fn carry_out(
        &mut self,
        mut request: RecoveryRequest,
        chosen: &FoundBranch,
        found: &[FoundBranch],
        left: &[BTreeSet<Extra>],
    ) {
        let is_old_release =
            self.branches.iter().all(|it| !it[0][0].is_signed()) && self.dice.one_in(2);
        let keys = left.iter().flatten().filter_map(|it| match it {
            Extra::Material(key, _) => Some(*key),
            _ => None,
        });
        let mut keeps_denials = false;
        if !is_old_release {
            request.carry_keys = self.dice.one_in(2);
            request.carry_key = self
                .dice
                .pick(keys)
                .filter(|_| self.dice.one_in(3))
                .into_iter()
                .collect();
            keeps_denials = !self.has_unrecorded_fork && self.dice.one_in(2);
            // Unsigned histories, and the denials of those that were left behind, must be named.
            let is_left = |it: &FoundBranch| {
                it.sites.iter().zip(&chosen.sites).any(|(other, own)| {
                    !own.model.went_through(&other.model)
                        && own
                            .model
                            .read
                            .get(&other.model.branch)
                            .is_some_and(|it| it.0 >= other.model.versions.len())
                })
            };
            let is_mixed =
                |it: &FoundBranch| chosen.sites[0].is_signed() != it.sites[0].is_signed();
            let needs_names = self.has_unrecorded_fork
                || found.iter().any(is_mixed)
                || keeps_denials && found.iter().any(is_left);
            let others = found
                .iter()
                .filter(|it| needs_names && !std::ptr::eq(*it, chosen));
            request.carry_from = others.flat_map(|it| &it.sites).map(Site::name).collect();
        }
        if !keeps_denials {
            let others = found.iter().filter(|it| !std::ptr::eq(*it, chosen));
            request.drop_denials_of = others.flat_map(|it| &it.sites).map(Site::name).collect();
        }
        let plan = self.plan(&request, found).unwrap();
        let mut sites = execute(plan, &chosen.sites, is_old_release, &mut self.dice);
        for (at, site) in sites.iter_mut().enumerate() {
            let actual = site.observe();
            let mut expected = chosen.merged(at);
            for (of, extras) in left.iter().enumerate() {
                for extra in extras {
                    self.expect_carried(&request, extra, of == at, &mut expected);
                }
            }
            for (id, key) in &mut expected.keys {
                // A new key's current material is any of its own.
                let current = actual.keys.get(id).and_then(|it| it.current);
                key.current = key
                    .current
                    .or(current.filter(|it| key.materials.contains(it)));
            }
            for (id, key) in &expected.keys {
                assert_eq!(actual.keys.get(id), Some(key), "{id}");
            }
            assert_eq!(actual, expected, "the recovered state");
            for other in found
                .iter()
                .filter(|it| !is_old_release || std::ptr::eq(*it, chosen))
            {
                let is_chosen = std::ptr::eq(other, chosen);
                let other = &other.sites[at];
                site.model.note_read(&other.model);
                if !is_old_release {
                    site.model
                        .note_entry(other.model.branch, other.index, is_chosen);
                }
            }
            site.model.branch = self.branches.len();
            site.model.change(|it| *it = expected);
        }
        if is_old_release {
            self.has_unrecorded_fork = true;
            self.count("recovered by an earlier release");
        }
        self.branches.push(vec![sites]);
    }

    fn expect_carried(
        &mut self,
        request: &RecoveryRequest,
        extra: &Extra,
        is_own_region: bool,
        expected: &mut Content,
    ) {
        match extra {
            Extra::Material(key, id)
                if (request.carry_keys || request.carry_key.contains(key))
                    && (is_own_region || key.is_multi_region()) =>
            {
                let new = ModelKey {
                    is_disabled: true,
                    ..ModelKey::default()
                };
                expected
                    .keys
                    .entry(*key)
                    .or_insert(new)
                    .materials
                    .insert(*id);
                self.count("carried material");
            }
            _ if !request.drop_denials_of.is_empty() => {}
            Extra::Stop(key, nonce) => {
                expected.stops.insert((*key, *nonce), false);
                self.count("carried stop");
            }
            Extra::Disabled(key) if is_own_region => {
                expected.keys.get_mut(key).unwrap().is_disabled = true;
                self.count("carried disabled state");
            }
            Extra::Revoked(key, grant) if is_own_region => {
                expected.keys.get_mut(key).unwrap().grants.remove(grant);
            }
            Extra::DeletedAccessKey(id) => {
                expected.access_keys.remove(id);
                self.count("carried deletion");
            }
            _ => {}
        }
    }
}

impl FoundBranch {
    /// Returns a Region's content with what the other Regions' backups add.
    fn merged(&self, at: usize) -> Content {
        let mut content = Content::clone(self.sites[at].model.now());
        content.catch_up(self.sites[self.latest].model.now());
        // A missing replica gets the policy of the last Region that has all materials.
        for (id, key) in &mut content.keys {
            let sites = [&self.sites[at]].into_iter().chain(self.sites.iter().rev());
            let mut copies = sites.map(|it| it.model.now().keys.get(id));
            let own = copies.next().flatten();
            key.has_deny = own
                .or_else(|| copies.flatten().find(|it| it.materials == key.materials))
                .unwrap()
                .has_deny;
        }
        content
    }
}
