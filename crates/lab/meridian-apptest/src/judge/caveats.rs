//! Risks that a run points to, but does not prove.

use std::collections::HashSet;

use super::recovery::{is_disposable, length};
use crate::{files::changes::FileChange, run::Run, scenario::Scenario};

pub(crate) fn untested_move(scenario: &Scenario, run: &Run) -> Option<&'static str> {
    (*scenario == Scenario::AliasMoved && !decrypts_older_data(run)).then_some(
        "alias-moved decrypted nothing from before the move; to test that, encrypt in --setup \
         and decrypt in the program",
    )
}

/// Returns the files that a failed run has deleted or emptied, and the next has written again.
pub(crate) fn destroyed_outputs(run: &Run) -> Vec<String> {
    let rewritten = || run.rerun.iter().flat_map(|rerun| &rerun.files);
    paths(run, |file| {
        length(&file.before) > 0
            && length(&file.after) == 0
            && !is_disposable(file)
            && rewritten().any(|it| it.path == file.path && length(&it.after) > 0)
    })
}

pub(crate) fn paths(run: &Run, is_selected: impl Fn(&FileChange) -> bool) -> Vec<String> {
    let files = run.files.iter().filter(|it| is_selected(it));
    files.map(|it| it.path.display().to_string()).collect()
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
