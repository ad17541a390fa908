//! The operator's side of backups: finding the newest state of each history, and manual backups.

mod find;
mod histories;
pub mod manual;
#[cfg(test)]
mod tests;

pub use find::{BackupSource, Selection};
pub use histories::{History, HistorySummary, LeftOut};
