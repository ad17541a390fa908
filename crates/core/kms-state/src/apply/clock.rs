//! Region time moves by log entries only, and never back: every deadline is judged by it (rule 11,
//! invariant D1). Calls are dated by what the voters' clocks show, which may be wrong for a while
//! and then set right (docs/adr/0037).

use kms_types::Timestamp;

use crate::{Outcome, Refusal, RegionClock, State, state::Meta};

/// How far Region time goes with a jump that nobody has confirmed: as far as time has passed since
/// the leader's last entry of this kind.
const PACE_MS: u64 = 1_000;
/// Clocks are corrected all the time; dates do not follow them back by less than this.
const CORRECTION_MS: u64 = 10_000;

/// The voters' clocks have moved, and Region time follows.
pub(super) fn tick(state: &mut State, clocks: Timestamp) -> Result<Outcome, Refusal> {
    follow(state, clocks, u64::MAX)
}

/// The voters' clocks have jumped. They may be wrong, and what falls due cannot be undone (K5).
pub(super) fn show(state: &mut State, clocks: Timestamp) -> Result<Outcome, Refusal> {
    follow(state, clocks, PACE_MS)
}

fn follow(state: &mut State, clocks: Timestamp, most_ms: u64) -> Result<Outcome, Refusal> {
    let meta = state.meta().ok_or(Refusal::NotBootstrapped)?;
    let now = meta.clock.region_time(clocks);
    let is_correction = now < meta.calendar && meta.calendar.millis_since(now) <= CORRECTION_MS;
    // A deadline that has passed stays passed, whatever the clocks show (D1).
    let step_ms = now.millis_since(meta.region_time).min(most_ms);
    let moved = Meta {
        region_time: meta.region_time.plus_millis(step_ms),
        calendar: if is_correction { meta.calendar } else { now },
        ..meta.clone()
    };
    if moved != *meta {
        if moved.calendar < meta.calendar {
            state.record_setback(moved.calendar);
        }
        state.put_meta(moved);
    }
    Ok(Outcome::Applied)
}

/// A virtual clock has moved. Region time moves by the same step in the same entry, so that what
/// clocks outside show can be told from the state at any moment.
pub(super) fn advance(state: &mut State, offset_ms: u64) -> Result<Outcome, Refusal> {
    let meta = state.meta().ok_or(Refusal::NotBootstrapped)?;
    let RegionClock::Virtual { offset_ms: before } = meta.clock else {
        return Err(Refusal::RealClock);
    };
    if offset_ms > before {
        let moved = Meta {
            region_time: meta.region_time.plus_millis(offset_ms - before),
            calendar: meta.calendar.plus_millis(offset_ms - before),
            clock: RegionClock::Virtual { offset_ms },
            ..meta.clone()
        };
        state.put_meta(moved);
    }
    Ok(Outcome::Applied)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Directory, Origin, Proposal};
    use kms_types::{DeploymentId, Incarnation, ProposalId};

    struct Log(State, u64);

    impl Log {
        fn new(clock: RegionClock) -> Self {
            let mut log = Self(State::new(), 0);
            log.run(Command::Bootstrap {
                identity_key: None,
                deployment: DeploymentId::from_random([1; 16]),
                region: "us-east-1".parse().unwrap(),
                incarnation: Incarnation::from_random([2; 16]),
                directory: Directory::default(),
                domain_keys: Vec::new(),
                level: crate::Level::NEWEST,
                clock,
            });
            log
        }

        fn run(&mut self, command: Command) -> Outcome {
            self.1 += 1;
            let id = ProposalId::from_random(u128::from(self.1).to_be_bytes());
            let origin = Origin::Service { node: 1 };
            self.0.apply(
                self.1,
                &Proposal {
                    id,
                    origin,
                    expect: None,
                    command,
                },
            )
        }

        fn times(&self) -> (u64, u64) {
            (
                self.0.region_time().as_millis(),
                self.0.outside_time().as_millis(),
            )
        }
    }

    fn tick(ms: u64) -> Command {
        Command::Tick {
            now: Timestamp::from_millis(ms),
        }
    }

    #[test]
    fn a_virtual_clock_moves_region_time_and_leaves_the_time_outside() {
        let mut log = Log::new(RegionClock::VIRTUAL);
        log.run(tick(1_000));
        assert_eq!(
            log.run(Command::AdvanceClock { offset_ms: 500 }),
            Outcome::Applied
        );
        assert_eq!(log.times(), (1_500, 1_000));
        log.run(tick(1_200));
        assert_eq!(log.times(), (1_700, 1_200));
    }

    #[test]
    fn neither_a_tick_nor_an_offset_moves_region_time_back() {
        let mut log = Log::new(RegionClock::VIRTUAL);
        log.run(tick(1_000));
        log.run(Command::AdvanceClock { offset_ms: 500 });
        // Corrections of a clock do not show; a clock that was wrong does.
        for command in [
            tick(900),
            Command::AdvanceClock { offset_ms: 400 },
            Command::AdvanceClock { offset_ms: 500 },
        ] {
            assert_eq!(log.run(command), Outcome::Applied);
            assert_eq!(log.times(), (1_500, 1_000));
        }
    }

    #[test]
    fn a_jump_that_nobody_confirms_dates_calls_and_ends_no_waiting_period() {
        let mut log = Log::new(RegionClock::Real);
        log.run(tick(50_000));
        let week = 7 * 86_400_000;
        let shown = |ms| Command::ShowClocks {
            now: Timestamp::from_millis(ms),
        };
        log.run(shown(50_000 + week));
        assert_eq!(log.times(), (51_000, 50_000 + week));
        log.run(shown(51_000 + week));
        assert_eq!(log.times(), (52_000, 51_000 + week));
        assert_eq!(log.0.latest_time().as_millis(), 51_000 + week);
        // The clocks are set right: callers are served by them, and no deadline has moved back.
        log.run(tick(51_500));
        assert_eq!(log.times(), (52_000, 51_500));
        assert_eq!(log.0.held_back_ms(), 0);
        // Or others have confirmed them.
        log.run(tick(52_000 + week));
        assert_eq!(log.times(), (52_000 + week, 52_000 + week));
    }

    #[test]
    fn a_real_clock_is_never_moved() {
        let mut log = Log::new(RegionClock::Real);
        log.run(tick(1_000));
        assert_eq!(
            log.run(Command::AdvanceClock { offset_ms: 500 }),
            Outcome::Refused(Refusal::RealClock)
        );
        assert_eq!(log.times(), (1_000, 1_000));
    }
}
