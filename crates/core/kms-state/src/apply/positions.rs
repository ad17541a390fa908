//! Positions: this Region's own history, and how far the others' had come (invariant A5).

use kms_types::Region;

use crate::{LeadershipId, Outcome, PeerPositions, Refusal, RegionPosition, State, state::Meta};

/// A leader begins to speak to other Regions.
pub(super) fn begin_leadership(state: &mut State, index: u64, leadership: LeadershipId) -> Outcome {
    state.put_leadership(index, leadership);
    Outcome::Applied
}

/// Remembers how far peers have come. Within a leadership a position never goes back; another
/// leadership replaces it, because the message was checked to be a newer one when it arrived. The
/// position of an incarnation that the directory does not name any more says nothing of the present
/// one.
pub(super) fn remember(state: &mut State, positions: &PeerPositions) {
    for (region, sent) in positions {
        let voters = state.directory().map(|directory| &directory.voters);
        let voter = voters.and_then(|voters| voters.get(region));
        let is_present = voter.is_some_and(|voter| voter.incarnation == sent.incarnation);
        let known = state.peer_position(region);
        if is_present && known.is_none_or(|known| moves(known, &sent.position)) {
            state.put_peer_position(region.clone(), *sent);
        }
    }
}

/// Excludes this Region for ever if its history does not go through what a peer remembers: what it
/// has forgotten, it may have promised.
pub(super) fn note_rollback(
    state: &mut State,
    index: u64,
    peer: &Region,
    memory: &RegionPosition,
) -> Result<Outcome, Refusal> {
    let meta = state.meta().ok_or(Refusal::NotBootstrapped)?;
    // Whoever proposed this may have been a deposed leader that did not know the end of the log.
    // All that peers were sent before is in the log before this entry.
    if memory.index < index && state.has_been_at(memory) {
        return Err(Refusal::InHistory(peer.clone()));
    }
    // Other peers will find it out as well; the first is the one that operators are shown.
    if meta.rolled_back.is_none() {
        let noted = Meta {
            rolled_back: Some(peer.clone()),
            ..meta.clone()
        };
        state.put_meta(noted);
    }
    Ok(Outcome::Applied)
}

fn moves(known: &RegionPosition, position: &RegionPosition) -> bool {
    known.leadership != position.leadership || known.index < position.index
}

#[cfg(test)]
mod tests {
    use super::super::registers::fixture::TestRegion;
    use super::*;
    use crate::{Command, PeerPosition};

    fn leadership(n: u8) -> LeadershipId {
        LeadershipId([n; 16])
    }

    #[test]
    fn a5_positions_of_a_lost_end_are_not_in_the_history_however_long_it_goes_on() {
        let mut log = TestRegion::new("a");
        log.run(Command::BeginLeadership {
            leadership: leadership(1),
        });
        let kept = RegionPosition {
            leadership: leadership(1),
            index: log.index,
        };
        let copy = log.clone();
        log.run(Command::Tick {
            now: kms_types::Timestamp::from_millis(5),
        });
        let lost = RegionPosition {
            leadership: leadership(1),
            index: log.index,
        };
        assert!(log.state.has_been_at(&lost) && log.state.has_been_at(&kept));
        log = copy;
        for n in 2..5 {
            log.run(Command::BeginLeadership {
                leadership: leadership(n),
            });
            assert!(log.state.has_been_at(&kept) && !log.state.has_been_at(&lost));
        }
        let never = RegionPosition {
            leadership: leadership(9),
            index: 1,
        };
        assert!(!log.state.has_been_at(&never));
    }

    #[test]
    fn a5_what_only_a_deposed_leader_does_not_know_is_no_rollback() {
        let mut log = TestRegion::new("a");
        let b: kms_types::Region = "test-b-1".parse().unwrap();
        log.run(Command::BeginLeadership {
            leadership: leadership(1),
        });
        let known = RegionPosition {
            leadership: leadership(1),
            index: log.index,
        };
        let note = |memory| Command::NoteRollback {
            peer: b.clone(),
            memory,
        };
        assert_eq!(
            log.run(note(known)),
            Outcome::Refused(Refusal::InHistory(b.clone()))
        );
        assert!(!log.state.is_excluded() && log.state.rolled_back().is_none());
        let ahead = RegionPosition {
            leadership: leadership(1),
            index: log.index + 1,
        };
        assert_eq!(
            log.run(note(ahead)),
            Outcome::Applied,
            "no peer was sent what comes later"
        );
        assert!(log.state.is_excluded() && log.state.rolled_back() == Some(&b));
    }

    #[test]
    fn a_peers_position_never_goes_back_within_a_leadership() {
        let mut log = TestRegion::new("a");
        let b: kms_types::Region = "test-b-1".parse().unwrap();
        let of = |incarnation: u8, n, index| {
            let incarnation = kms_types::Incarnation::from_random([incarnation; 16]);
            let positions = [(
                b.clone(),
                PeerPosition {
                    incarnation,
                    position: RegionPosition {
                        leadership: leadership(n),
                        index,
                    },
                },
            )]
            .into();
            Command::WithPeerPositions {
                positions,
                command: Box::new(Command::Tick {
                    now: Default::default(),
                }),
            }
        };
        let sent = |n, index| of(b'b', n, index);
        let strange = of(b'z', 7, 70);
        for (command, expected) in [
            (sent(1, 5), (1, 5)),
            (sent(1, 3), (1, 5)),
            (sent(2, 4), (2, 4)),
            (strange, (2, 4)),
        ] {
            log.run(command);
            let expected = RegionPosition {
                leadership: leadership(expected.0),
                index: expected.1,
            };
            assert_eq!(log.state.peer_position(&b), Some(&expected));
        }
        let restored = State::restore(log.state.records()).unwrap();
        assert_eq!(restored.hash(), log.state.hash());
        assert_eq!(restored.peer_position(&b), log.state.peer_position(&b));
    }
}
