//! What a drill says in one sentence.

use kms_os::table::escape_text;
use meridian_report::Verdict;

use crate::{report::Report, targets::without_target, verdict::RunStatus, wording::counted};

impl Report {
    /// What the word is about, and what it says nothing about.
    pub fn headline(&self) -> String {
        let all = self.checks.len();
        let held = all - self.failed().count();
        match self.verdict {
            RunStatus::Passed => format!(
                "All {all} checks passed. {}{}",
                self.targets(),
                self.scope()
            ),
            RunStatus::Failed if self.outcome == Verdict::Inconclusive => format!(
                "{held} of {all} checks passed, and the others could not be judged. {}{}",
                self.targets(),
                self.scope()
            ),
            RunStatus::Failed => format!(
                "{held} of {all} checks passed. {}{}",
                self.targets(),
                self.scope()
            ),
            RunStatus::Interrupted => {
                format!(
                    "A signal interrupted the drill. {} had passed; the others were not run.",
                    counted(held, "check")
                )
            }
        }
    }

    /// Says that no application was tested, if so, and which clients might be affected.
    fn scope(&self) -> String {
        if self.application.is_some() || self.steps.is_empty() {
            return String::new();
        }
        let clients = self.failing_clients.iter().map(|tally| {
            let name = if tally.client.is_empty() {
                "an unnamed client"
            } else {
                &tally.client
            };
            format!(
                " {} requests of {} failed.",
                tally.failed,
                escape_text(name)
            )
        });
        let scope = " Only Meridian's own clients were tested; --probe tests yours.";
        clients.fold(scope.to_owned(), |all, client| all + &client)
    }

    /// Which targets there were: without any, a drill cannot miss one.
    fn targets(&self) -> String {
        let names = |reached| {
            let judged = self.measures.iter();
            let judged = judged.filter(move |measure| measure.reached == Some(reached));
            let names: Vec<String> = judged.map(|measure| measure.full_name()).collect();
            names.join(", ")
        };
        let open = without_target(&self.measures).join(" and ");
        let sentences = [
            ("Targets missed: ", names(false)),
            ("Targets reached: ", names(true)),
            (
                "Not judged, because the drill was shortened: ",
                self.not_judged.join(", "),
            ),
            ("No target was set for ", open),
        ];
        let said = sentences.into_iter().filter(|(_, names)| !names.is_empty());
        let said: Vec<String> = said
            .map(|(about, names)| format!("{about}{names}."))
            .collect();
        said.join(" ")
    }
}
