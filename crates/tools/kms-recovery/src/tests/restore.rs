//! The planner and the builder of states as `restore` uses them.

use kms_node::backup::Authenticity;
use kms_state::RestoredPlace;
use kms_types::KeyIdKind::{MultiRegion, SingleRegion};

use super::{
    world::{create_key, found, share},
    *,
};

fn restore(
    site: &Site,
    candidates: Vec<Candidate>,
    request: &RecoveryRequest,
    dice: &mut Dice,
) -> (Plan, Site) {
    let mut source = site.candidate();
    source.data.other_incarnations = candidates
        .iter()
        .map(|it| it.data.about.incarnation)
        .collect();
    let mut survey = Survey {
        candidates,
        ..Survey::default()
    };
    let plan = Plan::for_restore(request, source, true, &AnyOperator, &mut survey).unwrap();
    let root_keys = RootKeys::one(world::root_key());
    let built = plan
        .rebuild(&plan.directory, &AnyOperator)
        .incarnation(
            site.region(),
            &dice.voter(),
            Some(&root_keys),
            |_| RestoredPlace::Alone,
            dice.clock(),
        )
        .unwrap();
    let mut site = Site {
        state: built.state,
        index: built.index,
        ..site.clone()
    };
    site.start(dice);
    (plan, site)
}

#[test]
fn an_old_backup_undoes_a_deletion_keeps_later_denials_and_can_carry_later_keys() {
    let dice = &mut dice(1);
    let mut sites = found(1, 7, dice);
    let [deleted, disabled] = [(); 2].map(|()| create_key(&mut sites, 0, SingleRegion, dice));
    sites[0].toggle_access_key("AKIALEAKED");
    let old = sites[0].clone();
    let [later, shared] = [SingleRegion, MultiRegion].map(|it| create_key(&mut sites, 0, it, dice));
    sites[0].destroy(deleted);
    sites[0].set_disabled(disabled, true);
    sites[0].toggle_access_key("AKIALEAKED");
    for carries in [false, true] {
        let request = RecoveryRequest {
            carry_keys: carries,
            ..RecoveryRequest::default()
        };
        let (plan, site) = restore(&old, candidates(&sites), &request, dice);
        let named = |kind, text| findings(&plan, old.region(), kind, text);
        let found = site.observe();
        assert!(
            found.keys.contains_key(&deleted)
                && named("works_again", "").contains(&deleted.to_string())
        );
        assert!(
            !found.keys.contains_key(&shared)
                && named("missing", "`recover`").contains(&shared.to_string())
        );
        assert_eq!(named("missing", "--carry-keys").is_empty(), carries);
        assert_eq!(
            [
                found.keys.contains_key(&later),
                found.keys[&disabled].is_disabled,
                found.access_keys.is_empty()
            ],
            [carries, true, true]
        );
    }
}

#[test]
fn another_regions_unsigned_backup_adds_stops_but_no_material() {
    let dice = &mut dice(1);
    let mut sites = found(2, 7, dice);
    let key = create_key(&mut sites, 0, MultiRegion, dice);
    let old = sites[0].clone();
    share(&mut sites, 0, key, &dice.material(), dice);
    sites[1].order_stop((key, 1), false);
    let [signed, mut unsigned] = [(); 2].map(|()| sites[1].candidate());
    unsigned.data.authenticity = Authenticity::Unsigned;
    for (other, materials, missing) in [(signed, 2, 0), (unsigned, 1, 1)] {
        let (plan, site) = restore(&old, vec![other], &RecoveryRequest::default(), dice);
        assert_eq!(site.state.key(&key).unwrap().held.len(), materials);
        assert_eq!(site.state.stop_orders_after(0).count(), 1);
        assert_eq!(
            findings(&plan, old.region(), "missing", "signature").len(),
            missing
        );
    }
}

#[test]
fn a_restore_settles_only_a_history_that_the_operator_has_turned_down() {
    let dice = &mut dice(1);
    let sites = found(1, 7, dice);
    let mut lab = [restore(&sites[0], Vec::new(), &RecoveryRequest::default(), dice).1];
    create_key(&mut lab, 0, SingleRegion, dice);
    for (histories, confirm, asks) in [
        (Vec::new(), None, true),
        (vec![sites[0].name()], None, false),
        (Vec::new(), Some("id".into()), false),
    ] {
        let request = RecoveryRequest {
            histories,
            confirm,
            ..RecoveryRequest::default()
        };
        let (_, site) = restore(&sites[0], candidates(&lab), &request, dice);
        assert!(!site.state.is_former_node(&sites[0].node_key));
        let later = Operator::new().plan(&lose(&sites), vec![site.candidate(), lab[0].candidate()]);
        assert_eq!(later.is_err(), asks);
    }
}

#[test]
fn a_later_signed_state_discredits_an_unsigned_donor() {
    let dice = &mut dice(1);
    let old = found(1, 6, dice).remove(0);
    let mut forged = [restore(&old, Vec::new(), &RecoveryRequest::default(), dice).1];
    let key = create_key(&mut forged, 0, SingleRegion, dice);
    let mut later = old.clone();
    later.run(kms_state::Command::RaiseLevel { to: 7.into() });
    let request = RecoveryRequest {
        carry_keys: true,
        ..RecoveryRequest::default()
    };
    let mut unsigned = forged[0].candidate();
    unsigned.data.authenticity = Authenticity::Unsigned;
    let (plan, site) = restore(&old, vec![unsigned, later.candidate()], &request, dice);
    assert!(findings(&plan, old.region(), "missing", "unsigned").contains(&key.to_string()));
    assert_eq!(site.state.level(), kms_state::Level::NEWEST);
}
