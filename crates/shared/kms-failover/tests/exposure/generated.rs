//! Compares the list with what a thief really knows, in drawn sequences of operations.

use kms_types::MaterialId;
use std::collections::BTreeSet;

use crate::world::{ALL, PRIMARY, World, region};

/// Shares nothing with the code under test.
#[derive(Default)]
struct Thief {
    /// The Regions whose present keys it has.
    regions: BTreeSet<u8>,
    materials: BTreeSet<MaterialId>,
}

impl Thief {
    fn read(&mut self, world: &World) {
        let record = world.record();
        if self.regions.iter().any(|at| record.is_member(&region(*at))) {
            self.materials.extend(record.current);
        }
    }

    fn can_decrypt(&self, world: &World) -> bool {
        self.materials.contains(&world.record().current.unwrap())
    }
}

#[test]
fn what_a_thief_can_use_is_listed_and_the_procedure_empties_the_list() {
    let mut known_after_lockout = 0;
    for seed in 0..1_000_u64 {
        let mut draws = 0_u64;
        let mut below = |limit: u8| {
            draws += 1;
            kms_crypto::sha256(&[&seed.to_be_bytes(), &draws.to_be_bytes()])[0] % limit
        };
        let mut world = World::new(&[1, 2][..usize::from(below(3))]).upgraded(&ALL);
        let mut thief = Thief::default();
        for step in 0..12 {
            let regions = world.regions();
            let mut pick = || regions[usize::from(below(regions.len().try_into().unwrap()))];
            let at = pick();
            let responding = [pick(), pick()];
            let is_replica = at != PRIMARY && world.record().is_member(&region(at));
            match below(8) {
                0 | 1 => {
                    let node_of = (below(4) > 0).then_some(at);
                    thief.regions.extend(node_of.map_or(regions, |at| vec![at]));
                    world.report(node_of, &responding);
                }
                2 => {
                    world.rekey(at);
                    thief.regions.remove(&at);
                }
                3 if at != PRIMARY => {
                    // The report must survive its only holder.
                    if world.states[&at].thefts().next().is_some() {
                        world.exchange();
                    }
                    world.remove(at);
                    thief.regions.remove(&at);
                }
                4 if is_replica => world.delete_replica(at),
                4 if at == 1 || at == 2 => world.replicate(at),
                5 => world.rotate(),
                6 => world.tick(),
                _ => world.exchange(),
            }
            thief.read(&world);

            let mut informed = World::clone(&world);
            informed.exchange();
            let case = format!("seed {seed}, step {step}");
            if thief.can_decrypt(&world) {
                assert!(
                    !informed.listed("key-material", &[PRIMARY]).is_empty(),
                    "{case}"
                );
                known_after_lockout += u32::from(thief.regions.is_empty());
            }
            let listed = informed.listed("domain-key", &ALL);
            let mut with_data = thief.regions.iter().filter(|at| **at < 3);
            assert!(with_data.all(|at| listed.contains(at)), "{case}");
        }
        world.exchange();
        world.regions().into_iter().for_each(|at| world.rekey(at));
        world.tick();
        world.rotate();
        for kind in ["signing-key", "root-key", "domain-key", "key-material"] {
            assert!(world.listed(kind, &ALL).is_empty(), "{kind}, seed {seed}");
        }
    }
    assert!(known_after_lockout > 0);
}
