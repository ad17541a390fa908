//! Generates the requests of clients with known outages, and compares the RTOs with those outages.

use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::ops::Range;

use super::{tests::measured, *};
use crate::{
    recovery::{Moment, felt},
    requests::{ClientRequest, RequestKind, successes},
};

const END_MS: u64 = 60_000;
/// The lowest rate, with two requests in a row that use other keys.
const MAX_PAUSE_MS: u64 = 3_000;

/// Returns an outage that ends and one that does not. Either may be empty.
fn outages(rng: &mut StdRng) -> [Range<u64>; 2] {
    let first_ms = u64::from(rng.random_bool(0.5)) * rng.random_range(5_000..30_000);
    let last_ms = u64::from(rng.random_bool(0.2)) * rng.random_range(5_000..20_000);
    [0..first_ms, END_MS - last_ms..END_MS]
}

fn client(
    rng: &mut StdRng,
    kind: RequestKind,
    home: &str,
    outages: &[Range<u64>],
) -> Vec<ClientRequest> {
    let next = |at_ms: &u64| Some(at_ms + rng.random_range(1..=MAX_PAUSE_MS));
    let times = std::iter::successors(Some(1), next).take_while(|at_ms| *at_ms < END_MS);
    let request = |to_ms| ClientRequest {
        kind,
        home: home.parse().unwrap(),
        to_ms,
        took_us: 0,
        served_by: (!outages.iter().any(|it| it.contains(&to_ms))).then(|| home.parse().unwrap()),
        errors: Vec::new(),
    };
    times.map(request).collect()
}

#[test]
fn rto_is_the_longest_outage_and_absent_only_if_one_never_ends() {
    let mut wrong = Vec::new();
    for seed in 0..2_000 {
        let mut rng = StdRng::seed_from_u64(seed);
        let [east, west, changes] = [(); 3].map(|()| outages(&mut rng));
        let mut requests = client(&mut rng, RequestKind::Decrypt, "us-east-1", &east);
        requests.extend(client(&mut rng, RequestKind::Decrypt, "eu-west-1", &west));
        requests.extend(client(&mut rng, RequestKind::Change, "us-east-1", &changes));
        requests.sort_by_key(|it| it.to_ms);
        let fault = Moment {
            at_ms: 0,
            kind: Kind::Fault,
            what: String::new(),
        };
        let disturbances = felt(vec![fault], &successes(&requests), END_MS);
        let measures = measured(&disturbances, &Targets::default());
        let figures = by_name(&measures, BTreeMap::new());

        for (rto_ms, outages) in [
            (figures.crypto_rto_ms, vec![east, west]),
            (figures.control_rto_ms, vec![changes]),
        ] {
            let longest_ms = outages.iter().map(|[first, _]| first.end).max().unwrap();
            let expected = longest_ms..=longest_ms + MAX_PAUSE_MS;
            let is_right = match outages.iter().all(|[_, last]| last.is_empty()) {
                true => rto_ms.is_some_and(|ms| expected.contains(&ms)),
                false => rto_ms.is_none(),
            };
            wrong.extend((!is_right).then_some((seed, rto_ms, outages)));
        }
    }
    assert_eq!(wrong.first(), None, "{} figures are wrong", wrong.len());
}
