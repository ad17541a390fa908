//! What operators' requests command other Regions to believe. Client and node read it from the same
//! request, so that what is signed is what is done.

use kms_crypto::VerifyingKey;
use kms_region::{EvictScope, Force, Losses, OrderedAction, PromoteScope};
use kms_state::{DirectoryChange, RegionRole, SignedOrder, Voter};
use kms_types::Region;

use crate::{AdminError, admin_messages as pb};

type Parsed<T> = Result<T, AdminError>;

/// A request that carries its operator's signature.
pub trait OrderedRequest {
    /// What is commanded.
    fn action(&self) -> Parsed<OrderedAction>;
    /// The signature, if there is one.
    fn order(&self) -> Option<&pb::Order>;
    /// Adds the signature.
    fn set_order(&mut self, order: pb::Order);

    /// The signature; a request without one comes from an older program.
    fn signed_order(&self) -> Parsed<SignedOrder> {
        let order = self.order().ok_or_else(|| {
            AdminError::Invalid(
                "the command is not signed by its operator: use a `meridian` of this version"
                    .to_owned(),
            )
        })?;
        Ok(order.clone().into())
    }
}

impl From<pb::Order> for SignedOrder {
    fn from(signed: pb::Order) -> Self {
        let pb::Order {
            order,
            certificate,
            signature,
        } = signed;
        Self {
            order,
            certificate,
            signature,
        }
    }
}

impl From<SignedOrder> for pb::Order {
    fn from(signed: SignedOrder) -> Self {
        let SignedOrder {
            order,
            certificate,
            signature,
        } = signed;
        Self {
            order,
            certificate,
            signature,
        }
    }
}

macro_rules! ordered {
    ($($request:ident($self:ident) $action:block)*) => {
        $(impl OrderedRequest for pb::$request {
            fn action(&$self) -> Parsed<OrderedAction> $action

            fn order(&self) -> Option<&pb::Order> {
                self.order.as_ref()
            }

            fn set_order(&mut self, order: pb::Order) {
                self.order = Some(order);
            }
        })*
    };
}

ordered! {
    RegionPromoteRequest(self) {
        use pb::region_promote_request::What;
        let scope = match &self.what {
            Some(What::Key(key)) => PromoteScope::Key(parse(key)?),
            Some(What::LostRegion(region)) => PromoteScope::AllOf(parse(region)?),
            None => return Err(AdminError::Invalid("name a key or the lost Region".into())),
        };
        let force = force(self.unsafe_without_majority);
        Ok(OrderedAction::Promote { scope, force })
    }
    RegionEvictRequest(self) {
        let region = parse(&self.region)?;
        let scope = match self.key.as_str() {
            "" => EvictScope::All,
            key => EvictScope::Key(parse(key)?),
        };
        Ok(OrderedAction::Evict { region, scope })
    }
    RegionInviteRequest(self) {
        let region = parse(&self.region)?;
        let voter = Voter {
            incarnation: parse(&self.incarnation)?,
            verifying_key: verifying_key(&self.verifying_key)?,
            role: role(&self.role)?,
        };
        let nodes = nodes(&self.nodes)?;
        let change = match self.renews {
            true => DirectoryChange::Renew { region, voter, nodes },
            false => DirectoryChange::Add { region, voter, nodes },
        };
        Ok(OrderedAction::ChangeDirectory {
            change,
            force: force(self.unsafe_without_majority),
            losses: match self.renews && self.stays_primary {
                true => Losses::Accepted,
                false => Losses::Refused,
            },
        })
    }
    RegionRemoveRequest(self) {
        let region: Region = parse(&self.region)?;
        // What the operator has confirmed is a part of what the others are shown.
        let losses = match self.confirmation == self.region {
            true => Losses::Accepted,
            false => Losses::Refused,
        };
        Ok(OrderedAction::ChangeDirectory {
            change: DirectoryChange::Remove { region },
            force: force(self.unsafe_without_majority),
            losses,
        })
    }
    RegionWithdrawRequest(self) {
        Ok(directory_change(DirectoryChange::Withdraw))
    }
    RegionRekeyRequest(self) {
        Ok(directory_change(DirectoryChange::Rekey {
            region: parse(&self.region)?,
            verifying_key: verifying_key(&self.verifying_key)?,
        }))
    }
    RegionLinkRequest(self) {
        let change = DirectoryChange::Link {
            region: parse(&self.region)?,
            nodes: nodes(&self.nodes)?,
        };
        Ok(directory_change(change))
    }
}

/// A change that loses nothing, and that nobody forces.
fn directory_change(change: DirectoryChange) -> OrderedAction {
    OrderedAction::ChangeDirectory {
        change,
        force: Force::Safe,
        losses: Losses::Refused,
    }
}

fn force(unsafely: bool) -> Force {
    if unsafely { Force::Unsafe } else { Force::Safe }
}

fn parse<T: std::str::FromStr<Err: std::fmt::Display>>(text: &str) -> Parsed<T> {
    text.parse()
        .map_err(|error: T::Err| AdminError::Invalid(error.to_string()))
}

fn role(text: &str) -> Parsed<RegionRole> {
    match text {
        "data" => Ok(RegionRole::Data),
        "witness" => Ok(RegionRole::Witness),
        other => Err(AdminError::Invalid(format!(
            "role `{other}` is neither `data` nor `witness`"
        ))),
    }
}

fn verifying_key(text: &str) -> Parsed<VerifyingKey> {
    let mut bytes = [0; 32];
    let decoded = hex::decode_to_slice(text, &mut bytes);
    decoded.map_err(|_| AdminError::Invalid("a verifying key must be 64 hex digits".into()))?;
    Ok(VerifyingKey(bytes))
}

/// Checked here, because a wrong address would be agreed on by every Region.
fn nodes(addresses: &[String]) -> Parsed<Vec<String>> {
    let is_address = |address: &&String| {
        let (host, port) = address.rsplit_once(':').unwrap_or_default();
        !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok_and(|port| port > 0)
    };
    match addresses.iter().find(|address| !is_address(address)) {
        Some(wrong) => Err(AdminError::Invalid(format!("`{wrong}` is not HOST:PORT"))),
        None if addresses.is_empty() => Err(AdminError::Invalid(
            "name at least one node as HOST:PORT".into(),
        )),
        None => Ok(addresses.to_vec()),
    }
}
