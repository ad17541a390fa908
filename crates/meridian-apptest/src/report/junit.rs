//! The report as JUnit XML: one test case per run. A run that could not be judged is an error.

use meridian_drill::junit::escaped;

use super::{Report, Verdict};

impl Report {
    pub(super) fn junit(&self) -> String {
        let runs = self
            .runs
            .iter()
            .map(|run| (run.name.as_str(), run.seconds, run.verdict, &run.detail));
        let stopped = self
            .stopped
            .iter()
            .map(|why| ("test", 0.0, Verdict::Inconclusive, why));
        let cases: Vec<String> = runs.chain(stopped).map(case).collect();
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n\
             <testsuite name=\"{}\" tests=\"{}\" failures=\"{}\" errors=\"{}\">\n{}\
             <system-out>{}</system-out>\n</testsuite>\n</testsuites>\n",
            escaped(&self.command),
            cases.len(),
            self.count(Verdict::Failed),
            self.count(Verdict::Inconclusive) + usize::from(self.stopped.is_some()),
            cases.concat(),
            escaped(&self.text()),
        )
    }
}

fn case((name, seconds, verdict, detail): (&str, f64, Verdict, &String)) -> String {
    let problem = match verdict {
        Verdict::Passed => String::new(),
        Verdict::Failed => format!("<failure message=\"{}\"/>", escaped(detail)),
        Verdict::Inconclusive => format!("<error message=\"{}\"/>", escaped(detail)),
    };
    let name = escaped(name);
    format!(
        "<testcase classname=\"meridian.test\" name=\"{name}\" time=\"{seconds:.3}\">{problem}</testcase>\n"
    )
}
