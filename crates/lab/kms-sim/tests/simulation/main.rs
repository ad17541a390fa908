//! Simulated deployments, with and without seeded bugs.

mod empty_disks;
mod identity;
mod key_stop;
mod seeded_bugs;
mod seeds;
