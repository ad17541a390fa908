//! Experiments on multi-Region clusters, with an observer that believes nobody.
//!
//! A drill is a definition file, run by one engine. It only talks to the public API, the operators'
//! API and the process supervisor; it looks into no node.
//!
//! ```text
//!   definition ──► engine ──► steps, one after the other ──► final checks ──► report
//!                    │           │ Context: cluster, keys, faults in force, findings
//!                    └─ beside them, from before the first: load, changes, prober, observer
//! ```

pub mod access_key;
pub mod application;
pub mod built_in;
pub mod callers;
pub mod catch_up;
pub mod catching_up;
pub mod change_prober;
pub mod changes;
pub mod checks;
mod cleanup;
pub mod commands;
pub mod conditions;
pub mod context;
pub mod definition;
pub mod engine;
pub mod error;
mod failback;
pub mod failover;
pub mod figures;
pub mod glossary;
pub mod ground;
mod guard;
pub mod history;
pub mod html;
mod impact;
pub mod in_force;
pub mod interrupt;
pub mod junit;
pub mod keys;
pub mod latency;
pub mod ledger;
pub mod load;
pub mod observer;
pub mod parts;
pub mod plan;
pub mod prober;
pub mod recovery;
pub mod report;
pub mod requests;
pub mod series;
pub mod site;
mod site_command;
pub mod stalls;
pub mod steps;
pub mod stop;
pub mod store;
pub mod succession;
pub mod targets;
pub mod terminal;
pub mod timeline;
mod undo;
pub mod verdict;
pub mod verify;
mod wording;
