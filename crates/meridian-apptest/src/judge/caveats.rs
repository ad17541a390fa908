//! Risks that a run points to, but does not prove.

use std::collections::HashSet;

use super::recovery::{is_disposable, length};
use crate::{run::Run, scenario::Scenario};

/// Returns warnings for a run that has shown no loss of data.
pub(crate) fn find(scenario: &Scenario, run: &Run) -> impl Iterator<Item = &'static str> + use<> {
    let is_move_untested = *scenario == Scenario::AliasMoved && !decrypts_older_data(run);
    let warnings = [
        is_move_untested.then_some(
            "alias-moved decrypted nothing from before the move; to test that, encrypt in --setup \
             and decrypt in the program",
        ),
        destroys_earlier_output(run).then_some(
            "a failed run deleted or emptied an existing file, which only the next successful run \
             wrote again; if that is a backup, you have none during an outage",
        ),
    ];
    warnings.into_iter().flatten()
}

fn decrypts_older_data(run: &Run) -> bool {
    let calls = || run.with_followers().flat_map(|it| &it.calls);
    let new: HashSet<_> = calls()
        .filter(|it| it.encrypts())
        .map(|it| &it.ciphertext)
        .collect();
    calls().any(|it| {
        it.operation == "ReEncrypt" || it.operation == "Decrypt" && !new.contains(&it.ciphertext)
    })
}

fn destroys_earlier_output(run: &Run) -> bool {
    let rewritten = || run.rerun.iter().flat_map(|rerun| &rerun.files);
    run.files.iter().any(|file| {
        length(&file.before) > 0
            && length(&file.after) == 0
            && !is_disposable(file)
            && rewritten().any(|it| it.path == file.path && length(&it.after) > 0)
    })
}
