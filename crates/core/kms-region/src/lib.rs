//! Replication between Regions: one sans-IO [`Machine`] per Region, run by the node that leads it.
//!
//! ```text
//!   committed state ──┐                          ┌──► Propose (to the own Region's log)
//!   peer messages   ──┼──► handle ─► Machine ─►  ├──► Send (to a peer Region, signed by the driver)
//!   outcomes, ticks ──┘                          └──► materials to seal or open, reports, alarms
//! ```
//!
//! All that must survive is in the Region's replicated state; the machine keeps timers and counts
//! of votes, and is dropped with the leadership (failure case 12). It reads no clock, draws no
//! randomness, and sees no key material. The rules are those of docs/spec/region-protocol.md.
//!
//! | To learn | read |
//! |---|---|
//! | in which order everything happens | machine.rs |
//! | what ReplicateKey, UpdatePrimaryRegion, rotation and deletion lead to | replicate.rs, update_primary.rs, rotate.rs, delete.rs |
//! | how a Region becomes a primary, and how the voters change | promote.rs, directory.rs; both by ballot.rs |
//! | how a record is agreed on | rounds.rs asks, voter.rs answers, learn.rs lets it take effect |
//! | one condition that everything hangs on | [`kms_state::LeaderRules`] |
//! | what is lost with a Region that is removed | holdings.rs |
//! | how IAM changes spread, and survive their home | iam.rs, promote/identities.rs |
//! | how a key is stopped in every Region | stop.rs |
//! | why a hostile Region cannot do more than its own duties | notary.rs |

mod acks;
mod ballot;
mod config;
mod context;
mod cursor;
mod delete;
pub mod deployment_orders;
mod digest;
mod directory;
mod displaced;
mod evict;
mod hints;
mod holdings;
mod iam;
mod import;
mod input;
mod install;
mod learn;
mod machine;
mod message;
mod next;
mod notary;
mod order;
mod output;
mod pending;
mod primary;
mod promote;
mod pull;
mod replicate;
mod requests;
mod rotate;
mod rounds;
mod sender;
pub mod stop;
mod stranded;
mod survey;
mod unfinished;
mod unheld;
mod update_primary;
mod voter;
mod watch;

pub use config::Config;
pub use digest::RecordsDigest;
pub use holdings::Holdings;
pub use iam::IdentityStatus;
pub use input::{EvictScope, Force, Input, Losses, PromoteOptions, PromoteScope};
pub use machine::{
    Machine,
    status::{HeldUp, PeerStatus, Status},
};
pub use message::{
    Ack, Delivery, IdentityClaim, MAX_ITEMS, Message, MessageError, Offer, SealedMaterial, Want,
};
pub use notary::{Admitted, Attachments, KeyIds, Notary, OrderError, Unproven, endorsed};
pub use order::{Order, OrderAuthority, OrderedAction};
pub use output::{Alarm, CarryOut, DirectoryResult, KeyResult, Output};
pub use sender::{Sender, SenderRefused, check_sender};
pub use stranded::is_last_holder_without_copy;
pub use unfinished::UnfinishedPromotions;
