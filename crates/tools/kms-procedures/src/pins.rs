//! Pins the keys of a Region's members on the operator's word, where the nodes cannot prove them.

use futures::future::join_all;
use kms_admin::{
    AdminClient, OperatorError,
    access::Access,
    admin_messages::Member,
    confirm::{ConfirmArgs, Cost},
    pins::{MemberPin, PinStore, PinnedClient, RegionPins},
};
use kms_os::{
    error::{explain, io_error},
    file::read_to_string,
    table::escape_text,
};
use kms_pki::TlsPeer;
use kms_types::{NodeId, Region};

use crate::{ChangeReport, ProcedureError, Remainder, kit::Kit, serving::leader_status};

/// What it takes to pin the keys that the nodes show.
#[derive(Debug, PartialEq, Eq)]
enum PinPlan {
    Nothing,
    Confirmation,
    /// They differ from the pins, and no majority of the pinned members has reported that.
    Kit,
}

impl PinPlan {
    fn new(known: &RegionPins, shown: &RegionPins, members: &[NodeId]) -> Self {
        let is_known = shown.iter().all(|(node, pin)| known.get(node) == Some(pin));
        if is_known && known.keys().all(|node| members.contains(node)) {
            Self::Nothing
        } else if known.is_empty() {
            Self::Confirmation
        } else {
            Self::Kit
        }
    }
}

/// Pins the members' keys, and lists them.
pub async fn pin(
    access: &Access,
    region: Option<&Region>,
    kit: Option<&Kit>,
    confirm: &ConfirmArgs,
) -> Result<ChangeReport, ProcedureError> {
    // It accepts the nodes that the pins refuse, and sends them no secret.
    let operator = match kit {
        Some(kit) => {
            let path = access.folder().map(|it| it.join("ca.pem"));
            let trusted = path.map(|it| read_to_string(&it).map_err(io_error("read", &it)));
            // While a kit is replaced, the operator directory trusts two authorities. One that
            // lacks the kit's is outdated, and its authority may be stolen.
            let own = kit.authority.certificate_pem();
            let both = trusted.transpose()?.filter(|it| it.contains(own.trim()));
            kit.operator(&both.unwrap_or_default())?
        }
        None => access.operator().clone().with_pins(PinStore::default()),
    };
    let leader = leader_status(&access.as_operator(operator.clone()), region).await?;
    let region = parse_region(&leader.region)?;
    let operator = operator.with_pins(PinStore::default());
    let connected = leader
        .members
        .iter()
        .map(|it| operator.connect(&it.cluster));
    let mut report = ChangeReport::default();
    let mut shown = RegionPins::new();
    for (member, client) in leader.members.iter().zip(join_all(connected).await) {
        let why = match client {
            Ok(client) if is_member(&client.server().peer, &region, member) => {
                let pin = MemberPin::new(&member.cluster, client.server().key);
                shown.insert(member.node, pin);
                continue;
            }
            Ok(client) => format!("{} has its address", client.server().peer),
            Err(error) => explain(&error),
        };
        let what = format!("node {} has its key", member.node);
        report.remainders.push(Remainder::Unchecked { what, why });
    }
    // The pinned members may report the change themselves. The plan below covers their silence.
    _ = access.observe().await;
    let pins = access.operator().pins();
    let known = pins.get().of(&region);
    let members = Vec::from_iter(leader.members.iter().map(|it| it.node));
    let lines = Vec::from_iter(shown.iter().map(|(node, pin)| {
        let address = escape_text(&pin.cluster);
        format!("node {node} at {address}  key {}", pin.key())
    }));
    let lines = lines.join("\n");
    match PinPlan::new(&known, &shown, &members) {
        PinPlan::Nothing => {}
        _ if !pins.is_stored() => return Err(ProcedureError::NoPinFile),
        PinPlan::Kit if kit.is_none() => return Err(ProcedureError::OtherKeys { region, lines }),
        PinPlan::Confirmation | PinPlan::Kit => {
            let loss = format!(
                "{lines}\nWhoever has these keys will get the secrets of `{region}`. Compare each \
                 with `meridian cert status` on the node's own host"
            );
            let digest = kms_crypto::sha256(&[region.as_str().as_bytes(), lines.as_bytes()]);
            confirm.of(&Cost {
                losses: vec![loss],
                name: hex::encode(&digest[..8]),
            })?;
            // An earlier pin of a silent member may be a thief's. The others report its key.
            pins.update(|pins| pins.set(&region, shown));
            if !pins.is_stored() {
                return Err(ProcedureError::NoPinFile);
            }
        }
    }
    report
        .steps
        .push(format!("{lines}\nThese keys of `{region}` are pinned."));
    Ok(report)
}

/// Fails unless `client` leads to this member, which is to get a secret.
pub(crate) async fn require(
    access: &Access,
    region: &Region,
    member: &Member,
    client: &AdminClient,
) -> Result<PinnedClient, OperatorError> {
    match is_member(&client.server().peer, region, member) {
        true => PinnedClient::new(access, region, client).await,
        false => Err(OperatorError::NotPinned {
            address: member.cluster.clone(),
            region: region.clone(),
        }),
    }
}

pub(crate) fn parse_region(name: &str) -> Result<Region, OperatorError> {
    name.parse()
        .map_err(|error| OperatorError::OtherAnswer(format!("{error}")))
}

fn is_member(peer: &TlsPeer, of: &Region, member: &Member) -> bool {
    matches!(peer, TlsPeer::Node { region, node } if region == of && *node == member.node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_crypto::KeyPin;

    #[test]
    fn only_the_kit_changes_a_pin_that_the_members_do_not_report() {
        let pins = |keys: &[u8]| {
            let pin = |key: &u8| MemberPin::new("a:1", KeyPin::of(&[*key]));
            RegionPins::from_iter((1..).zip(keys.iter().map(pin)))
        };
        for (known, shown, members, expected) in [
            (&[][..], &[1, 2][..], &[1, 2][..], PinPlan::Confirmation),
            (&[1, 2], &[1, 2], &[1, 2], PinPlan::Nothing),
            (&[1, 2], &[1], &[1, 2], PinPlan::Nothing),
            (&[1, 2], &[1], &[1], PinPlan::Kit),
            (&[1, 2], &[1, 9], &[1, 2], PinPlan::Kit),
            (&[1], &[1, 2], &[1, 2], PinPlan::Kit),
        ] {
            assert_eq!(PinPlan::new(&pins(known), &pins(shown), members), expected);
        }
    }
}
