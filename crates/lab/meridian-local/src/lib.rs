//! Clusters on one machine: real nodes as processes, the links between them with their faults,
//! their clock, and one gateway in front of them.
//!
//! Starts the `meridian` program and speaks HTTP and gRPC to it; nothing of a node is compiled in
//! here. Listens on loopback only and uses public development credentials: this is no way to run
//! production.
//!
//! ```text
//!   commands ──► faults, regions, clock, status ──► control ═══ socket ═══► supervisor ──► nodes
//!                                                                 gateway, links, health ──┘
//! ```

pub mod attendants;
pub mod call_fault;
pub mod client;
pub mod clock;
pub mod commands;
pub mod console;
pub mod console_address;
pub mod control;
pub mod control_api;
mod conventions;
pub mod credentials;
pub mod disturbance;
pub mod emulator;
mod emulator_flags;
mod env_files;
pub mod environment;
pub mod error;
pub mod events;
pub mod fault;
pub mod fault_meter;
mod fault_spec;
pub mod faults;
pub mod gateway;
pub mod generate;
pub mod health;
pub mod identities;
pub mod key_use;
pub mod layout;
pub mod links;
pub mod node_config;
pub mod node_fault;
pub mod node_key;
pub mod operator;
mod persistence;
pub mod ports;
pub mod probe;
pub mod process;
pub mod protocol;
pub mod readiness;
pub mod recording;
pub mod region_notes;
pub mod regions;
pub mod report;
pub mod round_trips;
pub mod running;
pub mod seed;
pub mod seen_calls;
pub mod snapshot;
pub mod spec;
pub mod status;
pub mod supervisor;
pub mod target;

pub use meridian_services::{
    EmulatorUrl, service_name, {ADMINISTRATOR, ENDPOINT_VARIABLES},
};

/// Removes the repeats from a short list, and keeps its order.
pub fn distinct<T: PartialEq>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut kept = Vec::new();
    for item in items {
        if !kept.contains(&item) {
            kept.push(item);
        }
    }
    kept
}
