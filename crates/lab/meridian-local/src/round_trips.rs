//! Round-trip times between Regions: as a file has them, or as others measured them between AWS's
//! Regions.

use clap::ValueEnum;
use kms_types::Region;
use serde::Deserialize;

use crate::links::words::Latency;

/// Times that come with the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Preset {
    /// Averages between ten of AWS's Regions, published in 2017.
    Aws,
}

/// Round-trip times between Regions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Matrix(Vec<(Region, Region, Latency)>);

/// A line that says nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: write REGION REGION TIME, for example `us-east-1 eu-west-1 80ms`; {why}")]
pub struct MatrixError {
    line: usize,
    why: String,
}

/// Round-trip times in milliseconds [AWSRTT], each pair once.
const AWS: &str = "
us-east-1 us-west-1 73ms
us-east-1 us-west-2 87ms
us-east-1 eu-west-1 81ms
us-east-1 eu-central-1 89ms
us-east-1 ap-northeast-1 145ms
us-east-1 ap-northeast-2 178ms
us-east-1 ap-southeast-1 217ms
us-east-1 ap-southeast-2 230ms
us-east-1 sa-east-1 120ms
us-west-1 us-west-2 19ms
us-west-1 eu-west-1 153ms
us-west-1 eu-central-1 167ms
us-west-1 ap-northeast-1 103ms
us-west-1 ap-northeast-2 132ms
us-west-1 ap-southeast-1 174ms
us-west-1 ap-southeast-2 158ms
us-west-1 sa-east-1 193ms
us-west-2 eu-west-1 137ms
us-west-2 eu-central-1 160ms
us-west-2 ap-northeast-1 89ms
us-west-2 ap-northeast-2 118ms
us-west-2 ap-southeast-1 161ms
us-west-2 ap-southeast-2 162ms
us-west-2 sa-east-1 183ms
eu-west-1 eu-central-1 20ms
eu-west-1 ap-northeast-1 212ms
eu-west-1 ap-northeast-2 242ms
eu-west-1 ap-southeast-1 239ms
eu-west-1 ap-southeast-2 310ms
eu-west-1 sa-east-1 191ms
eu-central-1 ap-northeast-1 237ms
eu-central-1 ap-northeast-2 266ms
eu-central-1 ap-southeast-1 326ms
eu-central-1 ap-southeast-2 324ms
eu-central-1 sa-east-1 195ms
ap-northeast-1 ap-northeast-2 31ms
ap-northeast-1 ap-southeast-1 74ms
ap-northeast-1 ap-southeast-2 104ms
ap-northeast-1 sa-east-1 257ms
ap-northeast-2 ap-southeast-1 72ms
ap-northeast-2 ap-southeast-2 134ms
ap-northeast-2 sa-east-1 286ms
ap-southeast-1 ap-southeast-2 175ms
ap-southeast-1 sa-east-1 328ms
ap-southeast-2 sa-east-1 323ms
";

impl Matrix {
    /// Reads a file's text. `#` begins a comment; a `to` between the Regions is read over.
    pub fn parse(text: &str) -> Result<Self, MatrixError> {
        let mut pairs = Vec::new();
        for (number, line) in text.lines().enumerate() {
            let line = line.split('#').next().unwrap_or_default();
            let words: Vec<&str> = line
                .split_whitespace()
                .filter(|word| *word != "to")
                .collect();
            if !words.is_empty() {
                pairs.push(pair(&words).map_err(|why| MatrixError {
                    line: number + 1,
                    why,
                })?);
            }
        }
        Ok(Self(pairs))
    }

    /// The times that come with the program.
    pub fn of_preset(preset: Preset) -> Result<Self, MatrixError> {
        match preset {
            Preset::Aws => Self::parse(AWS),
        }
    }

    /// Two Regions and the time of a round trip between them, each pair once.
    pub fn pairs(&self) -> &[(Region, Region, Latency)] {
        &self.0
    }
}

fn pair(words: &[&str]) -> Result<(Region, Region, Latency), String> {
    let (a, b, time) = match words {
        [a, b, time] => (a, b, (*time).to_owned()),
        // `80 ms`, with a space.
        [a, b, number, unit] => (a, b, format!("{number}{unit}")),
        _ => return Err(format!("there are {} words", words.len())),
    };
    let region = |text: &str| text.parse::<Region>().map_err(|error| error.to_string());
    let a = region(a)?;
    let b = region(b)?;
    let time = time.parse::<Latency>().map_err(|error| error.to_string())?;
    if a == b {
        Err(format!("{a} is named twice"))
    } else {
        Ok((a, b, time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_preset_has_every_pair_of_ten_regions_once() {
        let Matrix(pairs) = Matrix::of_preset(Preset::Aws).unwrap();
        let mut names: Vec<_> = pairs
            .iter()
            .map(|(a, b, _)| if a < b { (a, b) } else { (b, a) })
            .collect();
        names.sort();
        names.dedup();
        assert_eq!((pairs.len(), names.len()), (45, 45));
    }

    #[test]
    fn a_file_is_read_with_comments_and_words() {
        let text = "# round trips\n\nus-east-1 to eu-west-1 80 ms # cable\nus-east-1 \
                    ap-southeast-2 0.2s\n";
        let Matrix(pairs) = Matrix::parse(text).unwrap();
        let times: Vec<u64> = pairs.iter().map(|(_, _, time)| time.us).collect();
        assert_eq!(times, [80_000, 200_000]);
        for (wrong, line) in [
            ("us-east-1 eu-west-1", 1),
            ("\nus-east-1 us-east-1 5ms", 2),
            ("us-east-1 eu-west-1 5", 1),
        ] {
            assert_eq!(Matrix::parse(wrong).unwrap_err().line, line, "{wrong}");
        }
    }
}
