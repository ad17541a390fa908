use super::*;

const REGION: &str = "us-east-1";
/// The key of member 3, who is stolen, and one that the thief has certified with its issuer.
const STOLEN: u8 = 3;
const FORGED: u8 = 66;

fn region() -> Region {
    REGION.parse().unwrap()
}

fn key(of: u8) -> KeyPin {
    KeyPin::of(&[of])
}

fn address(node: NodeId) -> String {
    format!("kms-{node}:9101")
}

fn server(node: NodeId, of: u8) -> ServerKey {
    ServerKey {
        peer: TlsPeer::Node {
            region: region(),
            node,
        },
        key: key(of),
        is_from_authority: of != FORGED,
    }
}

fn members(keys: &[(NodeId, u8)]) -> RegionPins {
    let pin = |(node, of): &(NodeId, u8)| (*node, MemberPin::new(&address(*node), key(*of)));
    keys.iter().map(pin).collect()
}

fn pinned(keys: &[(NodeId, u8)]) -> Pins {
    let mut pins = Pins::default();
    pins.set(&region(), members(keys));
    pins
}

fn report(node: NodeId, of: u8, keys: &[(NodeId, u8)]) -> MembersReport {
    let member = |(node, of): &(NodeId, u8)| (*node, (address(*node), Some(key(*of))));
    MembersReport {
        server: server(node, of),
        members: keys.iter().map(member).collect(),
    }
}

const BEFORE: [(NodeId, u8); 3] = [(1, 1), (2, 2), (3, STOLEN)];
const AFTER: [(NodeId, u8); 3] = [(1, 1), (2, 2), (3, 13)];

/// Every name that the thief can take, with every list of up to four members and five keys.
fn lies() -> Vec<MembersReport> {
    let choices = [None, Some(1), Some(2), Some(STOLEN), Some(FORGED)];
    let mut lies = Vec::new();
    for case in 0..5_usize.pow(4) {
        let choice = |node: NodeId| choices[case / 5_usize.pow(node as u32 - 1) % 5];
        let list = Vec::from_iter((1..=4).filter_map(|node| Some((node, choice(node)?))));
        lies.push(report(3, STOLEN, &list));
        lies.extend((1..=4).map(|node| report(node, FORGED, &list)));
    }
    lies
}

fn admits_thief(pins: &Pins, keys: &[u8]) -> bool {
    let mut found = pins.all().map(MemberPin::key);
    found.any(|it| keys.iter().any(|of| key(*of) == it))
}

#[test]
fn a_thief_changes_no_pin_whoever_else_responds() {
    for lie in lies() {
        for honest in [&[][..], &[1], &[1, 2]] {
            let with = |list| {
                let honest = honest.iter().map(|node| report(*node, *node as u8, list));
                // It responds first, and at several addresses.
                Vec::from_iter([lie.clone(), lie.clone()].into_iter().chain(honest))
            };
            let mut before = pinned(&BEFORE);
            before.learn(&with(&BEFORE));
            assert_eq!(before, pinned(&BEFORE), "{lie:?}");

            let mut removed = pinned(&BEFORE);
            removed.remove(&region(), 3);
            removed.learn(&with(&AFTER));
            assert!(!admits_thief(&removed, &[STOLEN, FORGED]), "{lie:?}");

            // Another operator learns of the replacement from the two other members.
            let mut other = pinned(&BEFORE);
            other.learn(&with(&AFTER));
            assert!(!admits_thief(&other, &[FORGED]), "{lie:?}");
            assert!(honest.len() < 2 || other.of(&region()) == members(&AFTER));

            let mut first = Pins::default();
            first.learn(&with(&AFTER));
            assert!(
                honest.is_empty() || !admits_thief(&first, &[STOLEN, FORGED]),
                "{lie:?}"
            );
        }
    }
}

#[test]
fn first_pins_need_the_authoritys_certificates_of_most_members() {
    let all = BEFORE.map(|(node, of)| report(node, of, &BEFORE));
    for certified in 0..=3 {
        let mut reports = all.clone();
        for report in &mut reports[certified..] {
            report.server.is_from_authority = false;
        }
        let mut pins = Pins::default();
        pins.learn(&reports);
        let expected = if certified < 2 { &[][..] } else { &BEFORE };
        assert_eq!(pins.of(&region()), members(expected));
    }
}

#[test]
fn members_that_report_no_keys_are_pinned_by_their_own_certificates() {
    let mut reports = BEFORE.map(|(node, of)| report(node, of, &BEFORE));
    for member in reports.iter_mut().flat_map(|it| it.members.values_mut()) {
        member.1 = None;
    }
    let mut pins = Pins::default();
    pins.learn(&reports[..2]);
    assert_eq!(pins, pinned(&BEFORE[..2]));
    pins.learn(&reports);
    assert_eq!(pins, pinned(&BEFORE));
    reports[2].server = server(3, 13);
    pins.learn(&reports);
    assert_eq!(pins, pinned(&BEFORE));
}

#[test]
fn a_members_name_or_address_needs_its_key_or_a_new_one_from_the_authority() {
    use ServerTrust::*;
    let mut pins = pinned(&BEFORE);
    pins.set(&region(), members(&AFTER));
    for (at, node, of, expected) in [
        (1, 1, 1, Pinned),
        (9, 1, 1, Pinned),
        (2, 1, 1, Refused),
        (1, 1, FORGED, Refused),
        (1, 9, FORGED, Refused),
        (9, 1, FORGED, Refused),
        (3, 3, STOLEN, Refused),
        (9, 3, STOLEN, Refused),
        (9, 9, FORGED, Unpinned),
        (3, 3, 23, Unpinned),
    ] {
        let found = pins.judge(&address(at), &server(node, of));
        assert_eq!(found, expected, "{at} {node} {of}");
    }
}

#[test]
fn a_removed_region_is_not_pinned_again_by_its_old_nodes() {
    let reports = BEFORE.map(|(node, of)| report(node, of, &BEFORE));
    let mut pins = pinned(&BEFORE);
    pins.set(&region(), RegionPins::new());
    pins.learn(&reports);
    assert_eq!(pins.of(&region()), RegionPins::new());
}

#[test]
fn a_removed_node_names_no_leader_until_another_node_lists_it_again() {
    let mut pins = pinned(&BEFORE);
    pins.remove(&region(), 3);
    let removed = report(3, STOLEN, &BEFORE);
    for (other, expected) in [(&BEFORE[..2], true), (&AFTER, true), (&BEFORE, false)] {
        let all = [removed.clone(), report(1, 1, other)];
        assert_eq!(pins.is_outcast(&removed, &all), expected);
        assert!(!pins.is_outcast(&all[1], &all));
    }
}

#[test]
fn two_commands_keep_each_others_changes_and_a_damaged_file_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    pinned(&BEFORE).write(dir.path()).unwrap();
    let [one, other] = [(); 2].map(|()| PinStore::of_directory(dir.path()).unwrap());
    one.update(|pins| pins.remove(&region(), 3));
    other.update(|pins| pins.remove(&region(), 2));
    let beside = PinStore::beside(&dir.path().join("operator.pem")).unwrap();
    assert_eq!(beside.get().of(&region()), members(&BEFORE[..1]));
    std::fs::write(dir.path().join("pins.json"), "{").unwrap();
    assert!(PinStore::of_directory(dir.path()).is_err());
}
