//! Tells a program that has stopped honestly from one that has destroyed data first.
//!
//! After a failed run, the fault is healed and the program runs again on what it has left.

use super::{Judgement, Reference};
use crate::{
    files::changes::{FileChange, FileContent},
    run::{Ending, Run},
    trace::Call,
    weakness::Weakness,
};

pub(super) fn judge(run: &Run, reference: &Reference, blamed: Option<&Call>) -> Judgement {
    let Some(rerun) = &run.rerun else {
        return Judgement::default();
    };
    let story = format!("the program {run}; run again without the fault, it {rerun}");
    if rerun
        .with_followers()
        .any(|it| it.ending == Ending::OverLimit)
    {
        return Judgement::doubt(format!("{story}; raise --time-limit"));
    }
    let shows = |weakness: Weakness| Judgement::found([weakness.at(blamed, story.clone())]);
    let has_passed_check = rerun.check.as_ref().map(|check| check.has_succeeded());
    if let Some(file) =
        lost_file(run, rerun, &reference.baseline).filter(|_| has_passed_check != Some(true))
    {
        let happened = format!("the content of `{}` is gone: {story}", file.path.display());
        return Judgement::found([Weakness::DataLoss.at(blamed, happened)]);
    }
    // Some programs cannot even follow a successful run: they append, or refuse to overwrite.
    let has_begun = !run.files.is_empty() || run.has_written || run.effects(Call::encrypts) > 0;
    let needs_cleanup = has_begun && reference.is_repeatable == Some(false);
    match (rerun.has_succeeded(), has_passed_check) {
        (true, None | Some(true)) => Judgement::default(),
        (false, None | Some(true)) if needs_cleanup => Judgement::default(),
        (false, None | Some(true)) => shows(Weakness::CannotResume),
        (true, Some(false)) if needs_cleanup && run.effects(Call::encrypts) > 0 => {
            shows(Weakness::CannotResume)
        }
        (true, Some(false)) => shows(Weakness::DataLoss),
        // A lock file or half of the work may be in the way.
        (false, Some(false)) if has_begun => shows(Weakness::CannotResume),
        (false, Some(false)) => shows(Weakness::DataLoss),
    }
}

/// Returns a file whose content the failed run has destroyed, and the rerun has not brought back.
pub(super) fn lost_file<'a>(run: &'a Run, rerun: &Run, baseline: &Run) -> Option<&'a FileChange> {
    let final_length = |run: &Run, file: &FileChange| {
        let changed = run.files.iter().find(|it| it.path == file.path);
        length(changed.map_or(&file.before, |it| &it.after))
    };
    let is_work = if baseline.effects(Call::encrypts) > 0 {
        Call::encrypts
    } else {
        Call::uses_key
    };
    let done = run.effects(is_work);
    let usual = baseline.effects(is_work);
    let outputs = |run: &Run| {
        run.files
            .iter()
            .filter(|file| length(&file.after) > 0 && !is_disposable(file))
            .count()
    };
    let is_unfinished = !rerun.is_correct()
        || done + rerun.effects(is_work) < usual
        || outputs(rerun) < outputs(baseline);
    let has_shrunk = |file: &FileChange| match rerun.has_succeeded() {
        true => length(&file.after) * 2 < length(&file.before),
        false => length(&file.after) == 0,
    };
    let is_gone = |before: &FileContent| {
        let mut copies = run.files.iter().filter_map(|it| it.after.as_ref());
        before.length > 0
            && !copies.any(|copy| memchr::memmem::find(&copy.bytes, &before.bytes).is_some())
    };
    // A file that is merely rewritten may be a database or a list of work.
    let destroyed = run.files.iter().filter(|file| {
        has_shrunk(file) && !is_disposable(file) && file.before.as_ref().is_some_and(is_gone)
    });
    let destroyed: Vec<&FileChange> = destroyed.collect();
    let truncated = destroyed.iter().find(|file| {
        final_length(rerun, file) + length(&file.before) / 2 < final_length(baseline, file)
    });
    // Each piece of work whose result is stored may have consumed its share of the inputs.
    let stored = match outputs(baseline) {
        0 => done,
        all => done.min((outputs(run) * usual).div_ceil(all)),
    };
    let consumed = baseline
        .files
        .iter()
        .filter(|file| file.before.is_some())
        .count();
    let explained = stored * consumed.div_ceil(usual.max(1)).max(1);
    truncated
        .or(destroyed.get(explained).filter(|_| is_unfinished))
        .copied()
}

/// Returns `true` for the kinds of files that a program starts afresh in every run.
pub(super) fn is_disposable(file: &FileChange) -> bool {
    let kind = file
        .path
        .extension()
        .or(file.path.file_name())
        .unwrap_or_default();
    ["pid", "lock"].iter().any(|it| kind == *it) || kind == "log" && file.after.is_some()
}

pub(super) fn length(content: &Option<FileContent>) -> u64 {
    content.as_ref().map_or(0, |it| it.length)
}
