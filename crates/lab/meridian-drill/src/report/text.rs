//! The report as text: everything for a file, and what matters most for a terminal.

use kms_os::table::escape_text;
use meridian_report::{
    Verdict,
    text::{COLUMNS, brief, wrapped},
};
use std::fmt::Write;

use crate::{
    figures::{Measure, Phase},
    glossary::GLOSSARY,
    recovery::{Disturbance, Kind},
    report::Report,
    terminal::{Colour, Paint},
    verdict::RunStatus,
    verify::Sweep,
    wording::counted,
};

impl Report {
    /// Everything, for a person.
    pub fn text(&self) -> String {
        let mut text = format!("{} {}{}\n", self.word(), self.drill, self.qualification());
        self.write_headline(&mut text, Paint::Plain);
        self.write_application(&mut text, Paint::Plain);
        for (name, value) in self.about() {
            let _ = writeln!(text, "{name:<9}{value}");
        }
        let _ = writeln!(text, "\nTimeline, from the start of the drill");
        for event in &self.timeline {
            let _ = writeln!(text, "  t+{:>7} ms  {}", event.at_ms, event.event);
        }
        self.write_figures(&mut text, Paint::Plain);
        self.write_counts(&mut text);
        let _ = writeln!(text, "\nChecks");
        for check in &self.checks {
            let verdict = if check.held {
                "ok    "
            } else {
                check.outcome.word()
            };
            let _ = writeln!(text, "  {verdict}  {}: {}", check.name, check.detail);
        }
        if let Some(reason) = &self.stopped {
            let _ = writeln!(text, "\nStopped early: {reason}");
        }
        let _ = writeln!(text, "\nGlossary");
        for (word, meaning) in GLOSSARY {
            let _ = writeln!(text, "{}", wrapped(&format!("  {word}: {meaning}"), "    "));
        }
        text
    }

    /// What is left to say to whoever saw the events pass by, on one screen: the verdict, the
    /// figures, and of the checks those that failed.
    pub fn summary(&self, paint: Paint) -> String {
        let word = colour(self.outcome()).paint(paint, self.word());
        let length = self.end_ms as f64 / 1_000.0;
        let mut text = format!(
            "{word}  {}, {length:.1} s{}\n",
            self.drill,
            self.qualification()
        );
        self.write_headline(&mut text, paint);
        self.write_application(&mut text, paint);
        // Beside an application, Meridian's own figures matter only if one of them has failed.
        let mut own = self.measures.iter().filter(|it| !it.is_of_application());
        let is_cut_short = self.verdict == RunStatus::Interrupted;
        if self.application.is_none() || is_cut_short || own.any(|it| it.reached == Some(false)) {
            self.write_figures(&mut text, paint);
        }
        if !self.passed {
            let _ = writeln!(text);
            for check in self.failed() {
                let word = check.outcome.word();
                let detail = if self.is_in_headline(&check.detail) {
                    "see above"
                } else {
                    &check.detail
                };
                let lines = brief(&format!("{word} {}: {detail}", check.name), "  ");
                let mark = colour(check.outcome).paint(paint, word);
                let _ = writeln!(text, "{}", lines.replacen(word, &mark, 1));
            }
            let _ = writeln!(text, "Again:   {}", self.command);
        }
        text
    }

    /// What whoever was not there has to know, each with its name.
    pub fn about(&self) -> Vec<(&'static str, String)> {
        let witness = self.cluster.witness.as_ref();
        let witness = witness.map_or_else(String::new, |witness| format!(", witness {witness}"));
        let cluster = match self.cluster.regions.as_slice() {
            [] => String::new(),
            regions => format!(
                "{} of {}{witness}",
                regions.join(", "),
                counted(self.cluster.nodes_per_region, "node")
            ),
        };
        let parts: Vec<String> = self
            .parts
            .iter()
            .map(|(part, region)| format!("{part} = {region}"))
            .collect();
        let program = format!(
            "Meridian {}, {} build",
            self.program.version, self.program.build
        );
        let all = [
            ("Started", self.started.clone()),
            ("Length", format!("{:.1} s", self.end_ms as f64 / 1_000.0)),
            ("Program", program),
            ("Machine", self.machine.in_words()),
            ("Cluster", cluster),
            ("Parts", parts.join(", ")),
            ("Load", self.load.in_words()),
            (
                "Probe",
                self.application
                    .as_ref()
                    .map(|it| escape_text(&it.log.probe))
                    .unwrap_or_default(),
            ),
            ("Seed", self.seed.to_string()),
            ("Again", self.command.clone()),
        ];
        let known = all.into_iter().filter(|(_, value)| !value.is_empty());
        known.collect()
    }

    /// What the figures of a phase count from.
    pub fn heading(&self, phase: Phase) -> String {
        let of_phase = |disturbance: &&Disturbance| match disturbance.moment.kind {
            Kind::Fault | Kind::Planned => phase == Phase::Fault,
            Kind::Return => phase == Phase::Return,
        };
        let all: Vec<&Disturbance> = self.disturbances.iter().filter(of_phase).collect();
        let one = |word: &str, Disturbance { moment, .. }: &Disturbance| {
            let at = moment.at_ms as f64 / 1_000.0;
            let what = &moment.what;
            match moment.kind {
                Kind::Return => format!("{word}, at {at:.1} s: end of the fault \"{what}\""),
                Kind::Fault | Kind::Planned => format!("{word}, at {at:.1} s: {what}"),
            }
        };
        match (phase, all.as_slice()) {
            (Phase::Throughout, _) => "Whole run".to_owned(),
            (_, []) => "Individual steps".to_owned(),
            (Phase::Fault, [only]) if only.moment.kind == Kind::Planned => one("Change", only),
            (Phase::Fault, [only]) => one("Fault", only),
            (Phase::Return, [only]) => one("Healed", only),
            (Phase::Fault, all) => format!("Faults and changes, the longest of {}", all.len()),
            (Phase::Return, all) => format!("Healed, the longest of {}", all.len()),
        }
    }

    fn write_headline(&self, text: &mut String, paint: Paint) {
        for claim in self.claims() {
            let label = format!("  {:<14}", claim.claim.name());
            let state = format!("{:<16}", claim.word());
            let indent = " ".repeat(label.len() + state.len());
            let evidence = brief(&format!("{indent}{}", claim.evidence), &indent);
            let state = colour(claim.verdict()).paint(paint, &state);
            let _ = writeln!(text, "{label}{state}{}", evidence.trim_start());
        }
        for line in self.headline_beside_claims() {
            let _ = writeln!(text, "{}", wrapped(&line, ""));
        }
        let word = "WARNING";
        let mark = Colour::Doubtful.paint(paint, word);
        for warning in self.warnings.iter().filter(|it| !self.is_in_headline(it)) {
            let lines = wrapped(&format!("{word} {warning}"), "  ");
            let _ = writeln!(text, "{}", lines.replacen(word, &mark, 1));
        }
    }

    /// Causes, fixes and what the application did when.
    fn write_application(&self, text: &mut String, paint: Paint) {
        let Some(application) = &self.application else {
            return;
        };
        for finding in &application.judged.findings {
            let cause = brief(
                &format!("Cause: {}: {}", finding.cause, finding.detail),
                "  ",
            );
            let fix = wrapped(&format!("Fix: {}", finding.fix), "  ");
            let _ = writeln!(text, "\n{cause}\n{fix}");
        }
        let _ = writeln!(
            text,
            "\n{}",
            Colour::Strong.paint(paint, "Your application")
        );
        if !application.judged.identities.is_empty() {
            let line = format!("  Identity: {}", application.judged.identities.join(", "));
            let _ = writeln!(text, "{}", brief(&line, "    "));
        }
        for (at_ms, what, result) in application.timeline() {
            let line = format!("{:>7.1} s {what}: {result}", at_ms as f64 / 1_000.0);
            let _ = writeln!(text, "{}", brief(&line, "          "));
        }
        let _ = writeln!(text, "{:<15}{:>9}{:>9}", "", "measured", "at most");
        for measure in self.measures.iter().filter(|it| it.is_of_application()) {
            let _ = writeln!(text, "{}", row(measure, self.verdict, paint));
        }
    }

    fn write_figures(&self, text: &mut String, paint: Paint) {
        if self.measures.is_empty() {
            return;
        }
        let title = if self.application.is_some() {
            "Meridian itself"
        } else {
            ""
        };
        let _ = writeln!(text, "\n{title:<15}{:>9}{:>9}", "measured", "at most");
        for phase in [Phase::Fault, Phase::Return, Phase::Throughout] {
            let mut measures = self
                .measures
                .iter()
                .filter(|m| m.phase == phase && !m.is_of_application())
                .peekable();
            if measures.peek().is_some() {
                let heading: String = self.heading(phase).chars().take(COLUMNS).collect();
                let _ = writeln!(text, "{}", Colour::Strong.paint(paint, &heading));
            }
            for measure in measures {
                let _ = writeln!(text, "{}", row(measure, self.verdict, paint));
            }
        }
        if let Some(rotations) = self.figures.rotations {
            let _ = writeln!(text, "  {:<13}{rotations:>9}", "rotations");
        }
    }

    fn write_counts(&self, text: &mut String) {
        let counts = &self.counts;
        let _ = writeln!(text, "\nCounts");
        let _ = writeln!(
            text,
            "  {} encrypts, {} cross-Region decrypts, {} served by another Region than the \
             client's, {} retries",
            counts.encrypts, counts.cross_region_decrypts, counts.failovers, counts.retries
        );
        let _ = writeln!(
            text,
            "  not served: {} under multi-Region keys, {} under single-Region keys; {} skipped",
            counts.failed_operations, counts.unavailable_single_region, counts.skipped_operations
        );
        let _ = writeln!(
            text,
            "  changes: {} acknowledged, {} without a response, {} refused",
            self.rpo.acknowledged, self.rpo.unknown, self.rpo.refused
        );
        for checkpoint in &self.checkpoints {
            let Sweep {
                ciphertexts,
                decrypts,
                failed,
                ..
            } = &checkpoint.sweep;
            let name = &checkpoint.name;
            let _ = writeln!(
                text,
                "  {name}: {ciphertexts} ciphertexts, {decrypts} decrypts, {failed} failed"
            );
        }
        for (error, count) in &counts.errors {
            let _ = writeln!(text, "  {count:>6} x {error}");
        }
    }
}

/// A figure, its target, and until what it counts.
fn row(measure: &Measure, status: RunStatus, paint: Paint) -> String {
    let value = measure.value_in_words(status);
    let target = measure.target_in_words();
    let mark = match measure.reached {
        Some(true) => Colour::Good.paint(paint, "ok    "),
        Some(false) => Colour::Bad.paint(paint, "MISSED"),
        None if measure.is_unjudged() => Colour::Doubtful.paint(paint, "?     "),
        None => "      ".to_owned(),
    };
    let counted = measure.counted();
    format!(
        "  {:<13}{value:>9}{target:>9} {mark} {counted}",
        measure.name
    )
}

fn colour(verdict: Verdict) -> Colour {
    match verdict {
        Verdict::Passed => Colour::Good,
        Verdict::Inconclusive => Colour::Doubtful,
        Verdict::Failed => Colour::Bad,
    }
}
