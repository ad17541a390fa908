//! What operators see of the backups that a Region makes by itself. The leader makes them, and it
//! alone knows.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

use crate::telemetry::metrics::{Page, flag, whole};

/// A state that no backup has for so long is a reason to look.
pub(super) const LATE_AFTER: Duration = Duration::from_secs(300);

/// The newest state that can be had back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastBackup {
    /// When nothing had been changed that it does not have.
    pub(crate) taken: Instant,
    /// The same for the last whole one, which it continues.
    pub(crate) whole_taken: Instant,
    /// All files that lead to it.
    pub(crate) bytes: u64,
}

/// Files under the Region's name that retention leaves alone and an operator should look at.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocationReport {
    /// Files of another deployment, incarnation or history.
    pub foreign: Vec<String>,
    /// Files that are damaged or whose header could not be read, each with the reason.
    pub unreadable: Vec<(String, String)>,
}

#[derive(Debug, Clone)]
struct Watched {
    began: Instant,
    last: Option<LastBackup>,
    /// `true` if `last` is `None` because its files became unusable.
    is_lost: bool,
    failure: Option<String>,
    report: LocationReport,
}

/// Since this node leads.
#[derive(Debug)]
pub(crate) struct BackupWatch {
    place: String,
    every: Duration,
    watched: Mutex<Option<Watched>>,
}

impl BackupWatch {
    pub(crate) fn new(place: String, every: Duration) -> Self {
        Self {
            place,
            every,
            watched: Mutex::default(),
        }
    }

    /// Where backups are kept.
    pub(crate) fn place(&self) -> &str {
        &self.place
    }

    /// The last one; none while this node does not lead, or has made none.
    pub(crate) fn last(&self) -> Option<LastBackup> {
        self.change(|watched| watched.as_ref()?.last)
    }

    /// True when somebody should look; none while this node does not lead.
    pub(crate) fn is_overdue(&self, now: Instant) -> Option<bool> {
        let watched = self.change(|watched| watched.clone())?;
        Some(self.overdue(&watched, now).is_some())
    }

    /// Returns the result of the last inspection of the location.
    pub(crate) fn report(&self) -> LocationReport {
        let report = self.change(|watched| Some(watched.as_ref()?.report.clone()));
        report.unwrap_or_default()
    }

    /// Returns what an operator should know. It is empty while this node does not lead.
    pub(crate) fn alarms(&self, now: Instant) -> Vec<String> {
        let place = &self.place;
        let LocationReport {
            foreign,
            unreadable,
        } = self.report();
        let foreign = foreign.first().map(|name| {
            format!(
                "`{place}` holds {} backup files of another history of this Region, such as \
                 {name:?}; they are never deleted. `meridian backup show` lists them: move them \
                 away, and give each deployment a location of its own",
                foreign.len()
            )
        });
        let unreadable = unreadable.first().map(|(name, why)| {
            format!(
                "{} backup files in `{place}` cannot be read, such as {name:?}: {why}",
                unreadable.len()
            )
        });
        let alarms = [self.alarm(now), foreign, unreadable];
        alarms.into_iter().flatten().collect()
    }

    /// Returns the alarm of a leader whose first backup has failed or is late.
    pub(crate) fn failure(&self, now: Instant) -> Option<String> {
        let is_first = self.change(|watched| {
            watched
                .as_ref()
                .map(|watched| watched.last.is_none() && !watched.is_lost)
        })?;
        self.alarm(now).filter(|_| is_first)
    }

    /// Returns the alarm about backups that are missing or late.
    fn alarm(&self, now: Instant) -> Option<String> {
        let watched = self.change(|watched| watched.clone())?;
        let problem = match watched.last {
            None if watched.is_lost => format!(
                "the newest backup in `{}` is unusable, and is not replaced yet",
                self.place
            ),
            // The first backup of a leader is in progress, and has as long as any other.
            None if watched.failure.is_none() => self.overdue(&watched, now)?,
            None => format!(
                "no backup to `{}` has succeeded since this node became the leader",
                self.place
            ),
            Some(_) => self.overdue(&watched, now)?,
        };
        let why = watched.failure.as_deref();
        Some(format!(
            "{problem}: {}",
            why.unwrap_or("one is in progress")
        ))
    }

    fn overdue(&self, watched: &Watched, now: Instant) -> Option<String> {
        let Watched { began, last, .. } = watched;
        let age = now - last.map_or(*began, |last| last.taken);
        if age > LATE_AFTER {
            let minutes = age.as_secs() / 60;
            return Some(format!(
                "no backup in `{}` contains the changes of the last {minutes} minutes",
                self.place
            ));
        }
        let whole_age = last.map(|last| now - last.whole_taken)?;
        let is_late = whole_age > self.every + self.every / 4 + LATE_AFTER;
        is_late.then(|| {
            let minutes = whole_age.as_secs() / 60;
            format!(
                "the last full backup in `{}` is {minutes} minutes old",
                self.place
            )
        })
    }

    pub(super) fn begin(&self, began: Instant) {
        self.change(|watched| {
            *watched = Some(Watched {
                began,
                last: None,
                is_lost: false,
                failure: None,
                report: LocationReport::default(),
            });
        });
    }

    pub(super) fn inspected(&self, report: LocationReport) {
        self.change(|watched| {
            if let Some(watched) = watched {
                watched.report = report;
            }
        });
    }

    pub(super) fn end(&self) {
        self.change(|watched| *watched = None);
    }

    pub(super) fn succeeded(&self, last: LastBackup) {
        self.change(|watched| {
            if let Some(watched) = watched {
                watched.last = Some(last);
                watched.is_lost = false;
                watched.failure = None;
            }
        });
    }

    /// Stops reporting the last backup, whose files are missing, damaged or unreadable.
    pub(super) fn lost(&self) {
        self.change(|watched| {
            if let Some(watched) = watched {
                watched.last = None;
                watched.is_lost = true;
            }
        });
    }

    /// Nothing has been changed since the last one. Whether its place is still there shows with the
    /// next.
    pub(super) fn is_level(&self, now: Instant) {
        self.change(|watched| {
            let watched = watched.as_mut();
            let sound = watched.filter(|watched| watched.failure.is_none());
            if let Some(last) = sound.and_then(|watched| watched.last.as_mut()) {
                last.taken = now;
            }
        });
    }

    /// True if it failed for another reason than before.
    pub(super) fn failed(&self, why: &str) -> bool {
        self.change(|watched| {
            let watched = watched.as_mut();
            let before = watched.and_then(|watched| watched.failure.replace(why.to_owned()));
            before.as_deref() != Some(why)
        })
    }

    fn change<T>(&self, change: impl FnOnce(&mut Option<Watched>) -> T) -> T {
        change(&mut self.watched.lock())
    }
}

/// `is_manual_overdue` is `None` unless this node leads a Region that relies on manual backups.
pub(crate) fn write_metrics(
    page: &mut Page,
    watch: Option<&BackupWatch>,
    is_manual_overdue: Option<bool>,
) {
    page.gauge(
        "meridian_backup_configured",
        "1 if this node is configured to take backups when it is the leader.",
        flag(watch.is_some()),
    );
    let now = Instant::now();
    // Only the leader makes backups, and only it knows.
    let Some(is_overdue) = watch.map_or(is_manual_overdue, |watch| watch.is_overdue(now)) else {
        return;
    };
    page.gauge(
        "meridian_backup_overdue",
        "1 if recent changes are not backed up, or a full backup is overdue.",
        flag(is_overdue),
    );
    let Some(watch) = watch else {
        return;
    };
    page.gauge(
        "meridian_backup_succeeded",
        "1 when this leader has made a backup, and has not found it unusable since.",
        flag(watch.last().is_some()),
    );
    let report = watch.report();
    page.gauge(
        "meridian_backup_foreign_files",
        "Files in the backup location that belong to another history of this Region.",
        whole(report.foreign.len() as u64),
    );
    page.gauge(
        "meridian_backup_unreadable_files",
        "Files of this Region in the backup location that are known to be unreadable or damaged.",
        whole(report.unreadable.len() as u64),
    );
    let Some(last) = watch.last() else {
        return;
    };
    page.gauge(
        "meridian_backup_age_seconds",
        "Age of the newest backed-up state.",
        (now - last.taken).as_secs_f64(),
    );
    page.gauge(
        "meridian_backup_whole_age_seconds",
        "Age of the latest full backup.",
        (now - last.whole_taken).as_secs_f64(),
    );
    page.gauge(
        "meridian_backup_bytes",
        "Total size of the latest full backup and its incremental backups.",
        whole(last.bytes),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn an_alarm_says_what_would_be_lost_and_why() {
        let watch = BackupWatch::new("/backups".into(), 60 * MINUTE);
        let began = Instant::now();
        assert_eq!(watch.is_overdue(began), None, "it does not lead");
        watch.begin(began);
        assert_eq!(
            watch.alarm(began + MINUTE),
            None,
            "the first is in progress"
        );
        assert!(watch.alarm(began + 6 * MINUTE).is_some(), "it hangs");
        assert!(watch.failed("no room") && !watch.failed("no room"));
        assert_eq!(watch.is_overdue(began), Some(false));
        let alarm = watch.alarm(began).unwrap();
        assert!(
            alarm.contains("no backup to `/backups` has succ"),
            "{alarm}"
        );
        assert!(alarm.ends_with("no room"), "{alarm}");
        assert_eq!(watch.is_overdue(began + 6 * MINUTE), Some(true));
        let backup = |taken| LastBackup {
            taken,
            whole_taken: began,
            bytes: 1,
        };
        watch.succeeded(backup(began + 6 * MINUTE));
        assert_eq!(watch.alarm(began + 7 * MINUTE), None);
        let alarm = watch.alarm(began + 12 * MINUTE).unwrap();
        assert!(alarm.contains("of the last 6 minutes"), "{alarm}");
        watch.is_level(began + 20 * MINUTE);
        assert_eq!(watch.alarm(began + 21 * MINUTE), None, "nothing to lose");
        // Changes are still written, and no whole backup.
        watch.succeeded(backup(began + 90 * MINUTE));
        watch.failed("no room");
        let alarm = watch.alarm(began + 90 * MINUTE).unwrap();
        assert!(
            alarm.contains("full backup in `/backups` is 90 minutes old"),
            "{alarm}"
        );
        watch.lost();
        assert_eq!(watch.last(), None);
        assert!(watch.alarm(began).unwrap().contains("is unusable"));
        watch.succeeded(backup(began));
        assert_eq!(watch.alarm(began), None);
        watch.end();
        assert_eq!(watch.last(), None);
    }
}
