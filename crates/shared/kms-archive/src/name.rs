//! The names of backups, by which they are found and put in order.

use kms_types::{Region, Timestamp};
use std::{fmt, str::FromStr};

const WHOLE: &str = ".backup";
const CHANGES: &str = ".changes";

/// A moment of a Region's history. Region time never goes back, and entries of one second are told
/// apart by their index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment {
    pub(crate) region_time: Timestamp,
    log_index: u64,
}

impl Moment {
    fn new(region_time: Timestamp, log_index: u64) -> Self {
        Self {
            // Names have whole seconds.
            region_time: Timestamp::from_millis(region_time.as_secs() * 1_000),
            log_index,
        }
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.region_time.to_iso_basic(), self.log_index)
    }
}

impl FromStr for Moment {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (time, index) = text.split_once('-').ok_or(())?;
        let region_time = Timestamp::parse_iso(time).ok_or(())?;
        Ok(Self::new(region_time, index.parse().map_err(|_| ())?))
    }
}

/// The name of a backup that this program has named. The order is that of what is in them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackupName {
    region: Region,
    pub(crate) whole: Moment,
    /// How far the changes go that follow the whole state.
    changes: Option<Moment>,
}

impl BackupName {
    /// Of a whole state.
    pub fn whole(region: Region, region_time: Timestamp, log_index: u64) -> Self {
        Self {
            region,
            whole: Moment::new(region_time, log_index),
            changes: None,
        }
    }

    /// Of what leads from this whole state to a later one.
    pub fn changes(&self, region_time: Timestamp, log_index: u64) -> Self {
        Self {
            changes: Some(Moment::new(region_time, log_index)),
            ..self.clone()
        }
    }

    /// The Region.
    pub fn region(&self) -> &Region {
        &self.region
    }

    /// True for the name of a whole state.
    pub fn is_whole(&self) -> bool {
        self.changes.is_none()
    }

    /// The name of the whole state that this one is, or follows.
    pub fn of_whole(&self) -> Self {
        Self {
            changes: None,
            ..self.clone()
        }
    }

    /// Returns the text with which the names of a whole backup and of all its changes begin.
    pub fn chain_prefix(&self) -> String {
        format!("{}-{}.", self.region, self.whole)
    }

    pub(crate) fn one_second_later(&self) -> Self {
        let time = Timestamp::from_millis(self.whole.region_time.as_millis() + 1_000);
        Self::whole(self.region.clone(), time, self.whole.log_index)
    }

    /// Returns the Region time of the state in the file, in whole seconds.
    pub fn region_time(&self) -> Timestamp {
        self.changes.unwrap_or(self.whole).region_time
    }

    /// The last log entry that is in it.
    pub fn log_index(&self) -> u64 {
        self.changes.unwrap_or(self.whole).log_index
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.region, self.whole)?;
        match self.changes {
            Some(to) => write!(f, ".{to}{CHANGES}"),
            None => f.write_str(WHOLE),
        }
    }
}

/// A file that somebody else has named.
impl FromStr for BackupName {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (text, changes) = match text.strip_suffix(CHANGES) {
            Some(text) => {
                let (whole, to) = text.split_once('.').ok_or(())?;
                (whole, Some(to.parse()?))
            }
            None => (text.strip_suffix(WHOLE).ok_or(())?, None),
        };
        // Names of Regions have the same hyphens.
        let (rest, index) = text.rsplit_once('-').ok_or(())?;
        let (region, time) = rest.rsplit_once('-').ok_or(())?;
        Ok(Self {
            region: region.parse().map_err(|_| ())?,
            whole: format!("{time}-{index}").parse()?,
            changes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_they_are_written_and_sorted_by_what_is_in_them() {
        let region: Region = "us-east-1".parse().unwrap();
        let at = |s: u64| Timestamp::from_millis(1_800_000_000_000 + s * 1_000 + 7);
        let first = BackupName::whole(region.clone(), at(0), 90);
        let names = [
            first.clone(),
            first.changes(at(1), 95),
            first.changes(at(1), 100),
            first.changes(at(2), 101),
            BackupName::whole(region.clone(), at(0), 100),
            BackupName::whole(region, at(3), 7),
        ];
        assert!(names.is_sorted());
        let text = names[2].to_string();
        assert_eq!(
            text,
            "us-east-1-20270115T080000Z-90.20270115T080001Z-100.changes"
        );
        for name in &names {
            assert_eq!(name.to_string().parse().as_ref(), Ok(name));
        }
        assert_eq!((names[2].of_whole(), names[2].log_index()), (first, 100));
    }

    #[test]
    fn what_somebody_else_has_named_is_no_name() {
        for text in [
            "us-east-1.backup",
            "us-east-1-old.backup",
            "us-east-1-20270115T080000Z-90",
            "us-east-1-20270115T080000Z-90.backup.part",
            "us-east-1-20270115T080000Z-90.changes",
            "-20270115T080000Z-90.backup",
            "",
        ] {
            assert!(text.parse::<BackupName>().is_err(), "{text}");
        }
    }
}
