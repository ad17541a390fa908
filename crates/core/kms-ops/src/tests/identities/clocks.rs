//! Sessions in two Regions whose clocks are set wrong, and corrected.

use kms_state::CallerError;

use super::{super::region_secrets::follow, *};

const MINUTE_MS: i64 = 60_000;

struct TwoRegions {
    regions: [Fixture; 2],
    user: CredentialRef,
    elapsed_ms: i64,
    errors_ms: [i64; 2],
}

impl TwoRegions {
    fn new() -> Self {
        let mut regions = [Fixture::new(), Fixture::in_region("eu-west-1")];
        let [home, other] = &mut regions;
        let user = home.user(&root(), "ann");
        follow(home, other);
        Self {
            regions,
            user,
            elapsed_ms: 0,
            errors_ms: [0; 2],
        }
    }

    /// Lets time pass, after which both Regions tick and hear each other.
    fn pass(&mut self, ms: i64) {
        self.elapsed_ms += ms;
        let names = ["us-east-1", "eu-west-1"];
        for (own, other) in [(0, 1), (1, 0)] {
            let shift_ms = self.elapsed_ms + self.errors_ms[own];
            let now = START.as_millis().saturating_add_signed(shift_ms);
            let now = kms_types::Timestamp::from_millis(now);
            let before = self.regions[own].state.region_time();
            self.regions[own].run(Command::Tick { now });
            assert!(self.regions[own].state.region_time() >= before);
            self.regions[own].run(Command::RecordPeerClock {
                region: region(names[other]),
                ahead_ms: self.errors_ms[other] - self.errors_ms[own],
            });
        }
    }

    fn set_clocks(&mut self, errors_min: [i64; 2]) {
        self.errors_ms = errors_min.map(|minutes| minutes * MINUTE_MS);
        self.pass(1_000);
    }

    /// Returns a token of 15 minutes from each Region.
    fn issue(&mut self) -> [String; 2] {
        self.regions.each_mut().map(|at| {
            let params = [("DurationSeconds", "900")];
            let made = at.iam(&self.user, Action::GetSessionToken, &params);
            text(&made.unwrap(), &["Credentials", "SessionToken"])
        })
    }

    fn judge(&mut self, at: usize, tokens: &[String; 2]) -> [Result<(), CallerError>; 2] {
        let (env, state) = self.regions[at].env();
        tokens.each_ref().map(|token| {
            let opened = iam::open_session_token(state, &env, token).unwrap();
            let caller = state.caller(&CredentialRef::Session(opened.session));
            caller.map(drop)
        })
    }
}

const EXPIRED: [Result<(), CallerError>; 2] = [Err(CallerError::Expired); 2];

#[test]
fn after_a_correction_new_sessions_last_as_stated_and_expired_ones_stay_so() {
    for errors_min in [[50, 0], [50, 50], [20, 0], [8 * 24 * 60, 0]] {
        for wrong_for_ms in [12_000, 120 * MINUTE_MS] {
            let mut both = TwoRegions::new();
            // The second mistake is smaller, and comes before Region time has caught up.
            for errors_min in [errors_min, [16, 0]] {
                let old = both.issue();
                both.set_clocks(errors_min);
                both.pass(wrong_for_ms);
                assert_eq!(both.judge(0, &old), EXPIRED);
                both.set_clocks([0, 0]);
                let new = both.issue();
                for (ms, expected) in [(0, [Ok(()); 2]), (899_000, [Ok(()); 2]), (1_000, EXPIRED)] {
                    both.pass(ms);
                    let case = format!("{errors_min:?} for {wrong_for_ms} ms, {ms} ms later");
                    assert_eq!(both.judge(0, &new), expected, "{case}");
                    assert_eq!(both.judge(1, &new), expected, "{case}");
                    assert_eq!(both.judge(0, &old), EXPIRED, "{case}");
                }
            }
        }
    }
}

#[test]
fn clocks_that_are_set_back_by_mistake_revive_no_session() {
    for errors_min in [[-20, 0], [-20, -20]] {
        let mut both = TwoRegions::new();
        let old = both.issue();
        both.pass(25 * MINUTE_MS);
        both.set_clocks(errors_min);
        for at in [0, 1] {
            assert_eq!(both.judge(at, &old), EXPIRED);
        }
    }
}

#[test]
fn a_session_that_wrong_clocks_have_dated_does_not_come_alive_at_that_date() {
    let mut both = TwoRegions::new();
    both.set_clocks([50, 50]);
    let postdated = both.issue();
    both.pass(12_000);
    both.set_clocks([0, 0]);
    both.pass(55 * MINUTE_MS);
    for at in [0, 1] {
        assert_eq!(both.judge(at, &postdated), EXPIRED);
    }
}
