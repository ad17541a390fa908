//! Steps that rotate keys.

use kms_client::CallFailure;
use kms_types::Region;
use meridian_local::client::is_transient;
use rand::RngExt;
use std::time::{Duration, Instant};

use crate::{
    context::Context,
    definition::{BeginRotations, RotateStep},
    error::{Error, StepError},
    keys::DrillKey,
    wording::counted,
};

impl Context<'_> {
    /// Asks for rotations a moment before the next step, so that it meets them at every point
    /// (failure cases 1 to 5).
    pub(super) async fn begin_rotations(&mut self, begin: &BeginRotations) -> Result<(), Error> {
        // A key has one rotation at a time: one that the stream of changes has begun would have
        // these refused.
        let _kept_back = self.changes.keep_back().await;
        let region = self.region(&begin.region)?;
        let keys = self.keys.led_by(&region);
        if keys.is_empty() {
            return Err(StepError::LedNothing(region).into());
        }
        self.rotations_answered().await;
        let share = (keys.len() as f64 * begin.share).ceil() as usize;
        for key in keys.into_iter().take(share) {
            let changes = self.changes.clone();
            self.rotating.spawn(async move {
                match changes.try_rotate(&key, &key.primary).await {
                    // A conflict means that the key is rotating already.
                    Err(error) if error.code != "ConflictException" => {
                        Err(format!("`{}`: {error}", key.id))
                    }
                    _ => Ok(()),
                }
            });
        }
        // Only the first is awaited, so that the next step can meet the others earlier.
        let mut problems = Vec::new();
        while let Some(result) = self.rotating.join_next().await {
            match result.unwrap_or_else(|error| Err(error.to_string())) {
                Ok(()) => {
                    self.observer.event(format!(
                        "{} requested in {region}, and one has begun",
                        counted(share, "rotation")
                    ));
                    tokio::time::sleep(Duration::from_millis(self.rng.random_range(0..10))).await;
                    return Ok(());
                }
                Err(problem) => problems.push(problem),
            }
        }
        match problems.is_empty() {
            true => Ok(()),
            false => Err(StepError::NotRotated(problems.join("; ")).into()),
        }
    }

    /// Rotations that were begun are answered, or failed.
    pub(super) async fn rotations_answered(&mut self) {
        while self.rotating.join_next().await.is_some() {}
    }

    /// Rotates every key that the Region leads. A member that is away still counts, so that new
    /// material waits for it.
    pub(super) async fn rotate(&mut self, wanted: &RotateStep) -> Result<(), Error> {
        let region = self.region(&wanted.region)?;
        let keys = self.keys.led_by(&region);
        let begin = Instant::now();
        let until = begin + wanted.within.duration();
        let mut rotated = 0;
        let mut problems = Vec::new();
        loop {
            for key in &keys {
                match self.rotate_one(key, &region, until).await {
                    Ok(()) => rotated += 1,
                    // One rotation at a time: the lost primary had begun one, and this Region
                    // carries it on.
                    Err(error) if error.code == "ConflictException" => {}
                    Err(error) => problems.push(format!("`{}`: {error}", key.id)),
                }
            }
            let is_over = keys.is_empty() || !problems.is_empty() || Instant::now() >= until;
            if rotated > 0 || is_over {
                break;
            }
            // An earlier step has begun one of each key.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let took = format!("in {} ms", begin.elapsed().as_millis());
        let fine = match keys.len() {
            0 => format!(
                "{region} is primary of no key; {}",
                self.describe_primaries()
            ),
            count => acknowledged(rotated, count, &took),
        };
        self.observer
            .event(format!("rotations in {region}: {fine}"));
        if !problems.is_empty() {
            return Err(StepError::NotRotated(problems.join("; ")).into());
        }
        self.findings.checks.add(
            format!("rotations are acknowledged in {region}"),
            rotated > 0,
            fine,
        );
        Ok(())
    }

    fn describe_primaries(&self) -> String {
        let primaries = self.regions.iter().filter_map(|region| {
            let count = self.keys.led_by(region).len();
            (count > 0).then(|| format!("{region} is primary of {}", counted(count, "key")))
        });
        Vec::from_iter(primaries).join(", ")
    }

    async fn rotate_one(
        &self,
        key: &DrillKey,
        region: &Region,
        until: Instant,
    ) -> Result<(), CallFailure> {
        loop {
            match self.changes.try_rotate(key, region).await {
                Err(error) if is_transient(&error) && Instant::now() < until => {
                    self.observer.count(|counts| counts.retries += 1);
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                done => return done,
            }
        }
    }
}

/// What became of every key. One without a new rotation has one already.
fn acknowledged(rotated: usize, keys: usize, took: &str) -> String {
    match keys.saturating_sub(rotated) {
        0 if keys == 1 => format!("1 key, {took}"),
        0 => format!("all {keys} keys, {took}"),
        pending => format!(
            "{}, {took}; the other {pending} already had a rotation in progress",
            counted(rotated, "key")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_accounted_for() {
        assert_eq!(acknowledged(4, 4, "in 9 ms"), "all 4 keys, in 9 ms");
        assert_eq!(acknowledged(1, 1, "in 9 ms"), "1 key, in 9 ms");
        let some = acknowledged(3, 5, "in 9 ms");
        assert!(
            some.starts_with("3 keys") && some.contains("the other 2"),
            "{some}"
        );
    }
}
