//! Groups of real nodes against the invariants that the group has to keep.

mod access;
mod cluster;
mod leases;
mod membership;
mod reads;
mod removed;
mod rest;
mod state_check;
mod timers;
mod writes;
