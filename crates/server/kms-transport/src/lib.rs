//! Everything tonic: Raft RPC, node-to-node calls, the link between Regions, and the port that
//! also serves `kms-admin`.
//!
//! Decides nothing: consensus is openraft's, the Region protocol is `kms-region`'s, and handlers of
//! kms-node answer. What it does decide is who may speak to which service (invariants F3 and K4),
//! in one place: `access.rs`.

mod access;
mod acknowledged;
mod append_stream;
mod backoff_gate;
mod call_error;
mod caller;
mod caller_history;
mod caller_incarnation;
mod commit_notices;
mod connections;
mod current_tls;
mod dialer;
#[doc(hidden)]
pub mod fuzzing;
mod limits;
mod node_client;
mod node_service;
mod peer_links;
mod proto;
mod raft_codec;
mod raft_network;
mod raft_service;
mod raft_wire;
mod region_link;
mod region_service;
mod server;
mod snapshot_assembly;
mod snapshot_outbox;

pub use access::{Access, KnownRegions};
pub use acknowledged::{Acknowledged, Purpose, RolledBack};
pub use call_error::CallError;
pub use caller_history::Participation;
pub use current_tls::{CurrentTls, Renewed};
pub use dialer::Dialer;
pub use limits::{
    DELIVER_TIMEOUT, MAX_APPEND_BYTES, MAX_REGION_MESSAGE_BYTES, MAX_SNAPSHOT_BYTES,
    SNAPSHOT_CHUNK_BYTES, max_handshakes, open_file_limit,
};
pub use node_client::{NodeCalls, NodeClient};
pub use node_service::{
    DeliverAnswer, ForwardAnswer, Found, KeyQuery, KeyReport, MemberKeys, MembersOpinion,
    NodeHandler, Opinion, ReadIndexAnswer, ReadIndexQuestion, Release, StateHashes, StopLease,
    TokenHandler,
};
pub use peer_links::PeerLinks;
pub use proto::{
    raft::{Fitness, KeepAuditRequest, ProbeKind, ProbeReply},
    region as region_messages,
};
pub use raft_network::{RaftConnection, RaftNetwork};
pub use region_link::{LinkError, TonicRegionLink};
pub use region_service::{RegionHandler, RegionRefusal};
pub use server::{ClusterServer, ServeError, Services};
pub use tonic::async_trait;
