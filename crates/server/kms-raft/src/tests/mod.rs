mod crash;
mod fixture;
mod group;
mod offline;
mod positions;
mod prop_replay;
mod snapshots;
mod suite;

pub(crate) use fixture::{
    FaultyDisk, blank, bootstrap, create_key, log_id, log_options, no_exit, normal,
};
