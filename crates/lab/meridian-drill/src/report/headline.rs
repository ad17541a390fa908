//! What a drill says in one sentence.

use kms_os::table::escape_text;
use meridian_report::Verdict;
use std::collections::BTreeSet;

use crate::{
    application::render::{CLAIMS_SUMMARY, claims_in_words},
    report::Report,
    targets::without_target,
    verdict::RunStatus,
    wording::counted,
};

impl Report {
    /// What the word is about, and what it says nothing about.
    pub fn headline(&self) -> String {
        let application = self
            .application
            .as_ref()
            .map_or("", |it| &it.judged.summary);
        format!("{application}\n{}", self.checks_in_words())
            .trim()
            .to_owned()
    }

    /// The lines of the headline that the table of claims does not repeat.
    pub fn headline_beside_claims(&self) -> Vec<String> {
        let is_repeated = |line: &str| {
            line.starts_with(CLAIMS_SUMMARY)
                || self.is_in_claims(line.trim_start_matches("WARNING: ").trim_end_matches('.'))
        };
        self.headline()
            .lines()
            .filter(|it| !is_repeated(it))
            .map(str::to_owned)
            .collect()
    }

    /// Returns the claims that qualify the verdict, as the end of its line.
    pub fn qualification(&self) -> String {
        match claims_in_words(self.claims()) {
            words if words.is_empty() => words,
            words => format!("; {words}"),
        }
    }

    fn checks_in_words(&self) -> String {
        let all = self.checks.len();
        let held = all - self.failed().count();
        match self.verdict {
            RunStatus::Passed => format!(
                "All {all} checks passed. {}{}",
                self.targets(),
                self.scope()
            ),
            RunStatus::Inconclusive => format!(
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
            let mut names: Vec<String> = judged.map(|measure| measure.full_name()).collect();
            let outcome = if reached {
                Verdict::Passed
            } else {
                Verdict::Failed
            };
            // Some of the application's targets have no figure.
            for check in self.checks.iter().filter(|it| it.outcome == outcome) {
                let name = check.name.strip_prefix("target: ").map(str::to_owned);
                names.extend(name.filter(|it| !names.contains(it)));
            }
            names.join(", ")
        };
        let open = without_target(&self.measures).join(" and ");
        let sentences = [
            ("Targets missed: ", names(false)),
            ("Targets reached: ", names(true)),
            ("No target was set for ", open),
        ];
        // Beside an application, Meridian's own figures matter only if they explain a failure.
        let count = if self.application.is_some() {
            1
        } else {
            sentences.len()
        };
        let said = sentences
            .into_iter()
            .take(count)
            .filter(|(_, names)| !names.is_empty());
        let mut said: Vec<String> = said
            .map(|(about, names)| format!("{about}{names}."))
            .collect();
        for reason in BTreeSet::from_iter(self.not_judged_because.values()) {
            let names = self
                .not_judged_because
                .iter()
                .filter(|(_, why)| *why == reason);
            let names = Vec::from_iter(names.map(|(name, _)| name.as_str())).join(", ");
            let verb = if names == "app restart" {
                "checked"
            } else {
                "judged"
            };
            said.push(format!("Not {verb}, because {reason}: {names}."));
        }
        said.join(" ")
    }
}
