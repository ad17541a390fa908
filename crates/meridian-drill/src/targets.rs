//! Turns figures with a target into checks, and says which have none. Pure.

use crate::{
    checks::Check,
    figures::{Measure, Phase},
};

/// One check for each figure that has a target.
pub fn judge(measures: &[Measure]) -> Vec<Check> {
    let judged = measures.iter().filter_map(|measure| {
        let held = measure.reached?;
        Some(Check {
            name: format!("target: {}", measure.full_name()),
            held,
            detail: format!(
                "{} {}, at most {}",
                measure.in_words(measure.value),
                measure.counted(),
                measure.target_in_words()
            ),
        })
    });
    judged.collect()
}

/// What the verdict says nothing about: recovery times without a target.
pub fn without_target(measures: &[Measure]) -> Vec<&'static str> {
    let open = measures
        .iter()
        .filter(|measure| measure.phase == Phase::Fault && measure.target.is_none());
    let names = open.map(|measure| measure.name);
    names.filter(|name| name.ends_with("RTO")).collect()
}
