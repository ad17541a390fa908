//! Under what conditions a drill ran: program, machine and load. Times without them say little.

use kms_os::platform::{load_average, machine_details};
use serde::Serialize;
use std::{num::NonZero, thread};

use crate::definition::LoadPlan;

/// How one run differs from another of the same definition.
#[derive(Debug, Clone)]
pub struct Run {
    /// Seed of every choice.
    pub seed: u64,
    /// What `hold` steps are multiplied by.
    pub pace: f64,
    /// What repeats the run.
    pub command: String,
    /// `false` if an earlier run of a series has used the same cluster.
    pub is_first_on_cluster: bool,
}

/// The program that ran the drill, and the nodes of a cluster of its own.
#[derive(Debug, Clone, Serialize)]
pub struct Program {
    /// Its version.
    pub version: &'static str,
    /// `release`, or `quick` or `debug`, which are several times slower.
    pub build: &'static str,
}

impl Default for Program {
    fn default() -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION"),
            build: kms_os::build_info::profile(),
        }
    }
}

/// The machine that clients ran on, and the nodes of a local cluster.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Machine {
    /// How many processors the program may use.
    pub processors: usize,
    /// Their model.
    pub processor: Option<String>,
    /// All memory.
    pub memory_mib: Option<u64>,
    /// The operating system.
    pub system: Option<String>,
    /// How many tasks ran or waited to run, on average of a minute, when the drill began.
    pub load_average_before: Option<f64>,
    /// The same in the end, the drill's own included.
    pub load_average_after: Option<f64>,
}

impl Machine {
    /// As it is now. What cannot be read is left out.
    pub fn now() -> Self {
        let details = machine_details();
        Self {
            processors: thread::available_parallelism().map_or(1, NonZero::get),
            processor: details.processor,
            memory_mib: details.memory_mib,
            system: details.system,
            load_average_before: load_average(),
            load_average_after: None,
        }
    }

    /// The same at the end of the drill.
    pub fn in_the_end(self) -> Self {
        Self {
            load_average_after: load_average(),
            ..self
        }
    }

    /// In one line.
    pub fn in_words(&self) -> String {
        let processors = match self.processors {
            1 => "1 processor".to_owned(),
            processors => format!("{processors} processors"),
        };
        let model = self.processor.as_ref().map(|model| format!(" ({model})"));
        let memory = self
            .memory_mib
            .map(|mib| format!(", {:.0} GiB", mib as f64 / 1_024.0));
        let system = self.system.as_ref().map(|system| format!(", {system}"));
        let load = self.load_average_before.zip(self.load_average_after);
        let load = load.map(|(before, after)| format!(", load average {before} to {after}"));
        let more = [model, memory, system, load].into_iter().flatten();
        processors + &more.collect::<String>()
    }
}

/// What clients did.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Load {
    /// Operations per second in each Region.
    pub rate: u32,
    /// Management changes per second.
    pub changes: u32,
    /// Multi-Region keys led by the Region that the definition chose.
    pub keys: usize,
    /// What the `hold` times of the definition were multiplied by.
    pub pace: f64,
}

impl Load {
    /// Of this plan.
    pub fn of(plan: &LoadPlan, pace: f64) -> Self {
        Self {
            rate: plan.rate,
            changes: plan.changes,
            keys: plan.keys,
            pace,
        }
    }

    /// In one line.
    pub fn in_words(&self) -> String {
        let Self {
            rate,
            changes,
            keys,
            pace,
        } = self;
        let pace = match *pace {
            1.0 => String::new(),
            pace => format!(", `hold` times x {pace}"),
        };
        format!(
            "{rate} calls per second in each Region, {changes} changes per second, {keys} \
             keys{pace}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_known_is_left_out() {
        let machine = Machine {
            processors: 2,
            memory_mib: Some(16_000),
            ..Machine::default()
        };
        assert_eq!(machine.in_words(), "2 processors, 16 GiB");
    }
}
