//! Every operation against a state in memory: proposals are applied at once, and other Regions
//! agree when told to.

mod aliases;
mod asymmetric;
mod authorization;
mod aws_answers;
mod condition_keys;
mod configured_secrets;
mod cryptography;
mod custom_key_stores;
mod domain_keys;
mod explaining;
mod fixed_keys;
mod fixture;
mod grant_scale;
mod grants;
mod identities;
mod imports;
mod keys;
mod lists;
mod managed;
mod policies;
mod quotas;
mod region_secrets;
mod regions;
mod requests;
mod resolution;
mod rotation;
mod states;
mod tags;
mod usage;
mod via_service;
