//! `meridian local latency`: round-trip times between Regions, from a file or as measured between
//! AWS's Regions.

use clap::Args;
use kms_types::Region;
use serde_json::json;
use std::path::{Path, PathBuf};

use crate::{
    commands::flags::{CommandOutput, OutputArgs},
    error::{Error, RequestError, io_error},
    fault::Fault,
    faults::inject,
    layout::{Cluster, DataDir},
    links::{LinkFault, Sides, Way},
    node_key::NodeKey,
    round_trips::{Matrix, Preset},
};

/// Flags of `local latency`.
#[derive(Debug, Args)]
pub struct LatencyCommandArgs {
    /// A file with a line per pair of Regions: `us-east-1 eu-west-1 80ms`. These are round-trip
    /// times.
    #[arg(required_unless_present = "preset")]
    file: Option<PathBuf>,
    /// Use published round-trip times.
    #[arg(long, value_enum, conflicts_with = "file")]
    preset: Option<Preset>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Flags of `local up` about latency.
#[derive(Debug, Clone, Args)]
pub(super) struct LatencyArgs {
    /// Round-trip times between Regions, as `local latency FILE` sets them.
    #[arg(long = "latency", value_name = "FILE", conflicts_with = "preset")]
    file: Option<PathBuf>,
    /// Use published round-trip times between Regions.
    #[arg(long = "latency-preset", value_enum, value_name = "PRESET")]
    preset: Option<Preset>,
}

/// Examples of the command.
pub(super) const EXAMPLES: &str = "Examples:
  meridian local latency --preset aws
  meridian local latency regions.txt
  meridian local up --latency-preset aws
A file:
  # round-trip times
  us-east-1 eu-west-1       80ms
  us-east-1 ap-southeast-2 200ms
Each direction gets half of the round-trip time. `meridian local heal` removes the latency.";

/// Runs the command.
pub(super) async fn run(args: &LatencyCommandArgs) -> Result<CommandOutput, Error> {
    let dir = args.output.data_dir()?;
    let wanted = LatencyArgs {
        file: args.file.clone(),
        preset: args.preset,
    };
    let lines = apply(&dir, &wanted).await?;
    Ok(args
        .output
        .reply(&lines.join("\n"), json!({ "latency": lines })))
}

/// Sets what is wanted, if anything, in the running cluster in `dir`; a line for each pair of
/// Regions.
pub(super) async fn apply(dir: &DataDir, wanted: &LatencyArgs) -> Result<Vec<String>, Error> {
    let Some(matrix) = wanted.matrix()? else {
        return Ok(Vec::new());
    };
    let mut lines = Vec::new();
    let cluster = Cluster::open(dir)?;
    for (line, fault) in faults(&matrix, &cluster)? {
        inject(dir, fault, None).await?;
        lines.push(line);
    }
    let names = cluster.regions.iter().map(|region| &region.name);
    let missing =
        names.filter(|name| !matrix.pairs().iter().any(|(a, b, _)| [a, b].contains(name)));
    let missing: Vec<&str> = missing.map(Region::as_str).collect();
    if wanted.preset.is_some() && !missing.is_empty() {
        kms_os::say_err!(
            "meridian: warning: the preset has no times for {}; set them with \
             `meridian local latency FILE`",
            missing.join(", ")
        );
    }
    Ok(lines)
}

impl LatencyArgs {
    /// Refuses what cannot be set in `cluster`, before anything is started.
    pub(super) fn check(&self, cluster: &Cluster) -> Result<(), Error> {
        if let Some(matrix) = self.matrix()? {
            faults(&matrix, cluster)?;
        }
        Ok(())
    }

    fn matrix(&self) -> Result<Option<Matrix>, Error> {
        match (&self.file, self.preset) {
            (Some(file), _) => of_file(file).map(Some),
            (None, Some(preset)) => {
                Ok(Some(Matrix::of_preset(preset).map_err(RequestError::from)?))
            }
            (None, None) => Ok(None),
        }
    }
}

fn of_file(path: &Path) -> Result<Matrix, Error> {
    let text = kms_os::file::read_text_file(path).map_err(io_error("read", path))?;
    let read = Matrix::parse(&text).map_err(|error| RequestError::RoundTripsFile {
        path: path.to_owned(),
        error,
    });
    Ok(read?)
}

/// The faults that make up the matrix in a cluster, with the words for them. Pairs of Regions
/// that the cluster lacks are left out.
fn faults(matrix: &Matrix, cluster: &Cluster) -> Result<Vec<(String, Fault)>, RequestError> {
    let of = |region: &Region| -> Vec<NodeKey> {
        cluster
            .nodes()
            .map(|(key, _)| key)
            .filter(|key| key.region == *region)
            .collect()
    };
    let mut faults = Vec::new();
    for (a, b, time) in matrix.pairs() {
        let sides = Sides {
            from: of(a),
            to: of(b),
        };
        if sides.from.is_empty() || sides.to.is_empty() {
            continue;
        }
        let fault = LinkFault::Delay {
            // A round trip takes the link both ways.
            delay_us: time.us / 2,
            jitter_us: 0,
        };
        fault.check().map_err(|error| RequestError::RoundTrip {
            pair: format!("{a} {b} {time}"),
            error,
        })?;
        faults.push((
            format!("{a} <-> {b}  {time}"),
            Fault::Link {
                fault,
                sides,
                way: Way::Both,
            },
        ));
    }
    if faults.is_empty() {
        Err(RequestError::NoRoundTrips)
    } else {
        Ok(faults)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::tests::cluster;

    #[test]
    fn half_the_round_trip_is_spent_each_way() {
        let matrix = Matrix::parse("us-east-1 eu-west-1 81ms\neu-west-1 sa-east-1 100ms").unwrap();
        let faults = faults(&matrix, &cluster()).unwrap();
        let [(line, Fault::Link { fault, sides, way })] = faults.as_slice() else {
            panic!("{faults:?}")
        };
        assert_eq!(line, "us-east-1 <-> eu-west-1  81ms");
        assert_eq!(
            *fault,
            LinkFault::Delay {
                delay_us: 40_500,
                jitter_us: 0
            }
        );
        assert_eq!((sides.from.len(), sides.to.len(), *way), (2, 2, Way::Both));
        let elsewhere = Matrix::parse("sa-east-1 us-west-1 5ms").unwrap();
        assert!(super::faults(&elsewhere, &cluster()).is_err());
    }
}
