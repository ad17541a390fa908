//! Steps that give keys another primary: by the operators' command after a loss, by
//! UpdatePrimaryRegion when planned.

use kms_admin::{confirm::ConfirmArgs, operator::PromotedKey};
use kms_procedures::{
    Remainder,
    home_secrets::HomeSecrets,
    promotion::{Promotion, PromotionReport, PromotionScope},
};
use kms_types::Region;
use serde_json::json;
use std::time::{Duration, Instant};

use crate::{
    catch_up,
    context::{Context, Moved},
    definition::{Expect, Promote, UpdatePrimary},
    error::{Error, StepError},
    figures::{Stretch, keep_longest},
    ground::Ground,
    keys::DrillKey,
    wording::counted,
};

const PAUSE: Duration = Duration::from_millis(100);

impl Context<'_> {
    pub(super) async fn promote(&mut self, wanted: &Promote) -> Result<(), Error> {
        let from = self.region(&wanted.from)?;
        let to = self.region(&wanted.to)?;
        match wanted.expect {
            Expect::Refused => self.promotion_is_refused(wanted, &from, &to).await,
            Expect::Done => self.promote_all(wanted, &from, &to).await,
        }
    }

    /// Asks the leader of `to` until it is primary of every key that `from` led. What counts is
    /// what its API shows: an attempt without an answer may have done it.
    async fn promote_all(
        &mut self,
        wanted: &Promote,
        from: &Region,
        to: &Region,
    ) -> Result<(), Error> {
        let keys = self.keys.led_by(from);
        let from_ms = self.observer.now_ms();
        let until = Instant::now() + wanted.within.duration();
        let mut attempts = 1;
        while let Err(failure) = self.promoted_everywhere(wanted, from, to, &keys).await {
            if Instant::now() > until {
                return Err(failure);
            }
            attempts += 1;
            tokio::time::sleep(PAUSE).await;
        }
        let how = if wanted.without_majority {
            "without a majority, "
        } else {
            ""
        };
        let to_ms = self.observer.event(format!(
            "{to} is primary: {how}{} in {}",
            counted(keys.len(), "key"),
            counted(attempts, "attempt")
        ));
        let promotion = self.promoted(to, self.is_failback(from, to), from_ms, to_ms);
        for outage in self
            .region_outages
            .iter_mut()
            .filter(|it| it.region == *from)
        {
            for key in &keys {
                outage.record_move(&key.id, &promotion, false);
            }
        }
        self.took_over(from, to, keys).await?;
        self.follow_identity_home(from_ms).await
    }

    /// Counted from the command: when it is given is up to whoever wrote the steps.
    pub(super) fn promoted(
        &mut self,
        to: &Region,
        is_failback: bool,
        from_ms: u64,
        to_ms: u64,
    ) -> Stretch {
        let stretch = Stretch {
            from: format!("{to} is asked to take over"),
            from_ms,
            to_ms,
        };
        match is_failback {
            true => keep_longest(&mut self.findings.stretches.failback, stretch.clone()),
            false => keep_longest(&mut self.findings.stretches.promotion, stretch.clone()),
        }
        stretch
    }

    /// Whether keys return to the Region that they were taken from, and not because of a new loss.
    pub(super) fn is_failback(&self, from: &Region, to: &Region) -> bool {
        // A Region is already live during the step that ends its outage.
        let is_lost = self.is_unavailable(from) || !self.live().contains(from);
        self.former_primaries.contains(to) && !is_lost
    }

    /// Asks for the promotion and then looks at every key.
    async fn promoted_everywhere(
        &self,
        wanted: &Promote,
        from: &Region,
        to: &Region,
        keys: &[DrillKey],
    ) -> Result<(), Error> {
        let asked = self.ask_to_promote(wanted, from, to, keys).await;
        for key in keys {
            let seen = catch_up::shared(&self.callers, to, key).await;
            if seen.is_none_or(|seen| seen.primary != to.as_str()) {
                let about = asked?.keys.into_iter().find(|said| said.key == key.id);
                let not_promoted = StepError::NotPromoted {
                    key: key.id.clone(),
                    region: to.clone(),
                    said: about.map_or("no reason was given".to_owned(), |said| said.detail),
                };
                return Err(not_promoted.into());
            }
        }
        // The command would have failed, although the drill's own keys have moved.
        let remainders = asked?.remainders;
        let live = self.live();
        let is_away = |it: &Region| !live.contains(it) || self.is_unavailable(it);
        let is_other_away = self.regions.iter().any(|it| it != from && is_away(it));
        let is_excused = |it: &Remainder| is_other_away && follows_from_outage(it);
        if let Some(fault) = remainders.iter().find(|it| !is_excused(it)) {
            return Err(StepError::Incomplete(fault.clone()).into());
        }
        for remainder in &remainders {
            self.observer.event(format!("{to} reports: {remainder}"));
        }
        Ok(())
    }

    async fn ask_to_promote(
        &self,
        wanted: &Promote,
        from: &Region,
        to: &Region,
        keys: &[DrillKey],
    ) -> Result<PromotionReport, Error> {
        // Others use a deployment as well: a drill moves its own keys there, and nobody else's.
        let scopes = match self.environment {
            Ground::Local(_) => vec![PromotionScope::Lost(from.clone())],
            Ground::Site(_) => {
                let ids = keys
                    .iter()
                    .map(|key| key.parsed_id().map(PromotionScope::Key));
                ids.collect::<Result<_, _>>()?
            }
        };
        let access = self.environment.access()?;
        let confirm = match wanted.without_majority && wanted.confirm {
            true => ConfirmArgs::typed(to),
            false => ConfirmArgs::typed(""),
        };
        let mut all = PromotionReport::default();
        for scope in scopes {
            let promotion = Promotion {
                access: &access,
                scope,
                candidate: Some(to.clone()),
                is_unsafe: wanted.without_majority,
                accepts_iam_loss: false,
                confirm: &confirm,
                // A local cluster has its recovery key, and elsewhere the identity home stays.
                secrets: &HomeSecrets::None,
            };
            let report = promotion.run().await;
            let report = report.map_err(StepError::PromotionRefused)?;
            all.keys.extend(report.keys);
            all.remainders.extend(report.remainders);
        }
        Ok(all)
    }

    async fn promotion_is_refused(
        &mut self,
        wanted: &Promote,
        from: &Region,
        to: &Region,
    ) -> Result<(), Error> {
        let keys = self.keys.led_by(from);
        // Either the whole command is refused, as without its confirmation, or each key with a
        // reason.
        let words = match self.ask_to_promote(wanted, from, to, &keys).await {
            Ok(PromotionReport { keys: said, .. }) => {
                if let Some(promoted) = said.iter().find(|key| key.promoted) {
                    return Err(StepError::Promoted(promoted.key.clone()).into());
                }
                let about = |said: &&PromotedKey| keys.iter().any(|key| key.id == said.key);
                said.iter().find(about).map_or_else(
                    || "no reason was given".to_owned(),
                    |said| said.detail.clone(),
                )
            }
            Err(failure) => failure.explain(),
        };
        self.observer.event(format!("{to} refuses: {words}"));
        match wanted
            .saying
            .as_ref()
            .filter(|part| !words.contains(part.as_str()))
        {
            Some(part) => {
                let expected = part.clone();
                let said = words;
                Err(StepError::OtherRefusal { expected, said }.into())
            }
            None => Ok(()),
        }
    }

    /// Writes down that `to` leads `keys`, and looks after rotations that met it.
    pub(super) async fn took_over(
        &mut self,
        from: &Region,
        to: &Region,
        keys: Vec<DrillKey>,
    ) -> Result<(), Error> {
        self.former_primaries.insert(from.clone());
        for key in keys {
            self.keys.led(&key.id, to);
            // Only the last move counts: with another one before, the Region that led the key then
            // may lead it again.
            self.moved.retain(|moved| moved.key.id != key.id);
            self.moved.push(Moved {
                key: DrillKey {
                    primary: to.clone(),
                    ..key
                },
                from: from.clone(),
            });
        }
        self.changes
            .settle(to)
            .await
            .map_err(StepError::CallFailed)?;
        Ok(())
    }

    /// UpdatePrimaryRegion for every key that `from` leads. A rotation that is under way must end
    /// first.
    pub(super) async fn update_primary(&mut self, wanted: &UpdatePrimary) -> Result<(), Error> {
        let from = self.region(&wanted.from)?;
        let to = self.region(&wanted.to)?;
        self.disturbance_begins();
        self.planned(format!("{to} takes over from {from}, as planned"));
        let until = Instant::now() + wanted.within.duration();
        let from_ms = self.observer.now_ms();
        let is_failback = self.is_failback(&from, &to);
        let mut slowest = Duration::ZERO;
        for key in self.keys.led_by(&from) {
            let begin = Instant::now();
            self.update_one(&key, &from, &to, until).await?;
            slowest = slowest.max(begin.elapsed());
            self.took_over(&from, &to, vec![key]).await?;
        }
        let to_ms = self.observer.now_ms();
        self.promoted(&to, is_failback, from_ms, to_ms);
        self.observer.event(format!(
            "{to} is primary of every key after {} ms, the slowest took {} ms",
            to_ms - from_ms,
            slowest.as_millis()
        ));
        Ok(())
    }

    async fn update_one(
        &self,
        key: &DrillKey,
        from: &Region,
        to: &Region,
        until: Instant,
    ) -> Result<(), Error> {
        let body = json!({ "KeyId": key.id, "PrimaryRegion": to });
        loop {
            let asked = self
                .callers
                .once(from, "UpdatePrimaryRegion", body.clone())
                .await;
            // Also without an answer: it may have been done.
            let mut seen = catch_up::shared(&self.callers, to, key).await;
            // The call returns before the successor has promoted itself (rule 8).
            while asked.is_ok() && !leads(seen.as_ref(), to) && Instant::now() < until {
                tokio::time::sleep(PAUSE / 5).await;
                seen = catch_up::shared(&self.callers, to, key).await;
            }
            if leads(seen.as_ref(), to) {
                return Ok(());
            }
            if Instant::now() > until {
                let said = asked.map_or_else(
                    |error| error.to_string(),
                    |_| catch_up::describe(seen.as_ref()),
                );
                let late = StepError::NotUpdated {
                    key: key.id.clone(),
                    region: to.clone(),
                    said,
                };
                return Err(late.into());
            }
            self.observer.count(|counts| counts.retries += 1);
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Returns `true` for what the loss of a further Region leaves, however well the promotion works.
fn follows_from_outage(remainder: &Remainder) -> bool {
    matches!(
        remainder,
        Remainder::PrimarySilent { .. }
            | Remainder::KeysElsewhere { .. }
            | Remainder::Unchecked { .. }
    )
}

fn leads(seen: Option<&catch_up::Shared>, region: &Region) -> bool {
    seen.is_some_and(|seen| seen.primary == region.as_str() && seen.state == "Enabled")
}
