//! What a node tells a monitoring system, in the text format of Prometheus [PROM:exposition]. Names
//! no key, no caller and no account; its labels are Regions of the directory and words of this
//! program.

use std::fmt::Write;

pub(crate) fn flag(set: bool) -> f64 {
    if set { 1.0 } else { 0.0 }
}

/// Exact up to 2^53, as every number of the format.
pub(crate) fn whole(number: u64) -> f64 {
    number as f64
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    Gauge,
    Counter,
    Histogram,
}

#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) text: String,
}

impl Page {
    pub(crate) fn family(&mut self, name: &str, kind: Kind, help: &str) {
        let kind = match kind {
            Kind::Gauge => "gauge",
            Kind::Counter => "counter",
            Kind::Histogram => "histogram",
        };
        // Writing to a string does not fail.
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    pub(crate) fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: f64) {
        let labels: Vec<String> = labels
            .iter()
            .map(|(label, text)| format!("{label}=\"{}\"", escaped(text)))
            .collect();
        let labels = if labels.is_empty() {
            String::new()
        } else {
            format!("{{{}}}", labels.join(","))
        };
        let _ = writeln!(self.text, "{name}{labels} {value}");
    }

    pub(crate) fn gauge(&mut self, name: &str, help: &str, value: f64) {
        self.family(name, Kind::Gauge, help);
        self.sample(name, &[], value);
    }
}

fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_written_as_the_format_wants_them() {
        let mut page = Page::default();
        page.gauge("meridian_a", "Something.", 1.5);
        page.sample(
            "meridian_b_total",
            &[("peer", "eu-west-1"), ("reason", "a\"b\\c\nd")],
            3.0,
        );
        let expected = "# HELP meridian_a Something.\n# TYPE meridian_a gauge\nmeridian_a 1.5\n\
                        meridian_b_total{peer=\"eu-west-1\",reason=\"a\\\"b\\\\c\\nd\"} 3\n";
        assert_eq!(page.text, expected);
    }
}
