//! Steps that look: at every ciphertext, at every acknowledged change, at what a Region refuses.

use meridian_report::Verdict;

use crate::{
    catch_up,
    checks::Check,
    context::Context,
    definition::Try,
    error::{Error, StepError},
    keys::DrillKey,
    ledger::Missing,
    report::Checkpoint,
    verify::sweep,
    wording::counted,
};

impl Context<'_> {
    /// Opens every ciphertext in every Region that answers, and looks for every acknowledged
    /// change.
    pub(super) async fn check(&mut self, name: &str) -> Result<(), Error> {
        let live = self.live();
        if live.is_empty() {
            // Otherwise the checks below would hold without having looked at anything.
            let promise = format!("a Region is live to be checked {name}");
            self.findings
                .checks
                .add(promise, false, "every Region is down");
            return Ok(());
        }
        let sealed = self.observer.every_sealed();
        let text = format!(
            "{name}: decrypting {} ciphertexts in {}",
            sealed.len(),
            counted(live.len(), "Region")
        );
        let at_ms = self.observer.event(text);
        let found = sweep(&self.callers, sealed, &live).await;
        self.observer.event(format!(
            "{} decrypts, {} failed",
            found.decrypts, found.failed
        ));
        let fine = format!(
            "{} ciphertexts, {} decrypts",
            found.ciphertexts, found.decrypts
        );
        let check = Check::none(
            format!("every ciphertext opens in every live Region {name}"),
            &found.failures,
            fine,
        );
        // A refusal or a wrong plaintext is a failure on any machine.
        let overrun =
            (found.unanswered == found.failed).then(|| self.observer.overrun_since(at_ms));
        let check = check.unless_stalled(overrun, &self.observer.stalls());
        let is_undecryptable = check.outcome == Verdict::Failed;
        self.findings.checks.extend([check]);
        self.observer.doing("; checking every change".into());
        let mut missing = self.changes.missing(&live, &self.faults.cut()).await;
        self.observer.doing(String::new());
        let words: Vec<String> = missing.iter().map(in_words).collect();
        let check = Check::none(
            format!("no acknowledged change is missing {name}"),
            &words,
            "nothing is missing",
        );
        let overrun = missing
            .iter()
            .all(|it| it.unanswered)
            .then(|| self.observer.overrun_since(at_ms));
        let check = check.unless_stalled(overrun, &self.observer.stalls());
        if check.outcome == Verdict::Inconclusive {
            // They are not known to be lost, so they are not part of the RPO.
            self.findings.rpo.unread += missing.len();
            missing.clear();
        }
        self.findings.checks.extend([check]);
        self.observer
            .event(format!("{} acknowledged changes missing", missing.len()));
        self.check_revocations(name, &live).await;
        let failed = found.failed;
        let lost = missing.len();
        self.findings.checkpoints.push(Checkpoint {
            name: name.to_owned(),
            at_ms,
            sweep: found,
            missing: lost,
        });
        self.findings.rpo.missing_during_loss.extend(missing);
        // The findings are in the report by now. These conditions only decide whether more steps
        // follow.
        if is_undecryptable && self.stop.undecryptable {
            return Err(StepError::Undecryptable(failed).into());
        }
        if lost > 0 && self.stop.missing_change {
            return Err(StepError::ChangesMissing(lost).into());
        }
        Ok(())
    }

    /// Tries every kind of shared change in a Region that must not make any.
    pub(super) async fn try_change(&mut self, attempt: &Try) -> Result<(), Error> {
        let region = self.region(&attempt.region)?;
        let led = self.keys.led_by(&region);
        let taken = self
            .moved
            .iter()
            .filter(|moved| moved.from == region)
            .map(|moved| moved.key.clone());
        // Also keys that another Region took from it, which it may not know yet (failure case 8).
        let keys: Vec<DrillKey> = led.into_iter().chain(taken).collect();
        if keys.is_empty() {
            return Err(StepError::LedNothing(region).into());
        }
        let (acknowledged, refused) = catch_up::try_changes(&self.callers, &region, &keys).await;
        self.observer.event(format!(
            "{} shared changes tried in {region}, {} acknowledged",
            acknowledged.len() + refused.len(),
            acknowledged.len()
        ));
        let fine = format!("{} changes refused or unanswered", refused.len());
        self.findings.checks.none(
            format!("{region} acknowledges no shared change"),
            &acknowledged,
            fine,
        );
        Ok(())
    }
}

fn in_words(missing: &Missing) -> String {
    let Missing {
        subject,
        region,
        expected,
        found,
        ..
    } = missing;
    format!(
        "{:?} of `{}` in {region}: {found} instead of {}",
        subject.property,
        subject.key,
        expected.join(" or ")
    )
}
