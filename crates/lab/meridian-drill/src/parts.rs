//! Parts: the names that a definition gives to Regions, so that one file fits any cluster.

use kms_types::Region;
use meridian_local::{layout::Cluster, target::Selector};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    definition::{Definition, Part, Place, Step},
    error::SetupError,
};

/// The Region of each part.
pub type Parts = BTreeMap<String, Region>;

/// The names of the part that takes over. Stored drill files may call it `heir`.
const SUCCESSOR: [&str; 2] = ["successor", "heir"];

/// The Region that takes over, where the definition has such a part.
pub fn successor(parts: &Parts) -> Option<&Region> {
    SUCCESSOR.iter().find_map(|name| parts.get(*name))
}

/// The part of a definition that a flag names; nothing if there is none.
pub fn named<'a>(definition: &'a mut Definition, name: &str) -> Option<&'a mut Part> {
    let known = |other: &&str| definition.parts.contains_key(*other);
    let name = match name {
        "successor" => SUCCESSOR.into_iter().find(known)?,
        _ => name,
    };
    definition.parts.get_mut(name)
}

/// The part that `--lost` names: `lost`, or else the only one that the steps take away as a whole.
pub fn lost(definition: &Definition) -> Result<String, SetupError> {
    if definition.parts.contains_key("lost") {
        return Ok("lost".to_owned());
    }
    let losses = definition
        .steps()
        .map(|it| it.step)
        .filter(|step| match step {
            Step::Kill(aim) | Step::Stop(aim) | Step::Pause(aim) | Step::Isolate(aim) => {
                aim.nodes == Selector::All
            }
            Step::Restore(_) | Step::LoseAndRestore(_) | Step::FailCalls(_) => true,
            _ => false,
        });
    let mut places = BTreeSet::from_iter(losses.flat_map(Step::places).map(Place::as_str));
    match places.pop_first() {
        Some(name) if places.is_empty() && definition.parts.contains_key(name) => {
            Ok(name.to_owned())
        }
        _ => Err(SetupError::NoLostPart),
    }
}

/// Gives each part a Region. Parts with a name come first; where they take a Region that a number
/// means, the first free one takes its place.
fn assign(definition: &Definition, regions: &[Region]) -> Result<Parts, SetupError> {
    let mut assigned = Parts::new();
    for (name, part) in &definition.parts {
        let Part::Named(wanted) = part else { continue };
        if !regions.contains(wanted) {
            return Err(SetupError::NoRegionForPart {
                region: wanted.clone(),
                part: name.clone(),
            });
        }
        if let Some((other, _)) = assigned.iter().find(|(_, taken)| *taken == wanted) {
            return Err(SetupError::TwoParts {
                region: wanted.clone(),
                one: other.clone(),
                other: name.clone(),
            });
        }
        assigned.insert(name.clone(), wanted.clone());
    }
    let mut numbered: Vec<(&String, usize)> = definition
        .parts
        .iter()
        .filter_map(|(name, part)| {
            if let Part::Number(number) = part {
                Some((name, *number))
            } else {
                None
            }
        })
        .collect();
    numbered.sort_by_key(|(_, number)| *number);
    for (name, number) in numbered {
        let meant = regions.get(number.saturating_sub(1));
        let free = |region: &&Region| !assigned.values().any(|taken| taken == *region);
        let region = meant
            .filter(free)
            .or_else(|| regions.iter().find(free))
            // A number above the last Region is a mistake, even if another Region is free.
            .filter(|_| meant.is_some());
        let too_few = || SetupError::TooFewRegions {
            part: name.clone(),
            number,
            regions: regions.len(),
        };
        let region = region.cloned().ok_or_else(too_few)?;
        assigned.insert(name.clone(), region);
    }
    Ok(assigned)
}

/// Gives each part a Region of `cluster`. Positions count its data Regions in their listed order.
pub fn resolve(definition: &Definition, cluster: &Cluster) -> Result<Parts, SetupError> {
    let data = Vec::from_iter(cluster.data_regions().map(|it| it.name.clone()));
    let all = Vec::from_iter(cluster.regions.iter().map(|it| it.name.clone()));
    check(definition, &data, &all)
}

/// Checks that a cluster has every Region that the definition names. `all` includes the witness.
pub fn check(
    definition: &Definition,
    data: &[Region],
    all: &[Region],
) -> Result<Parts, SetupError> {
    let parts = assign(definition, data)?;
    let names: Vec<&str> = all.iter().map(Region::as_str).collect();
    let is_unknown =
        |place: &&Place| !parts.contains_key(place.as_str()) && !names.contains(&place.as_str());
    for written in definition.steps() {
        if let Some(place) = written.step.places().into_iter().find(is_unknown) {
            return Err(SetupError::UnknownRegion {
                line: written.line,
                place: place.clone(),
                known: names.join(", "),
            });
        }
    }
    let led_by = definition.load.led_by.as_ref().filter(is_unknown);
    led_by.map_or(Ok(parts), |place| Err(SetupError::NoRegion(place.clone())))
}

/// The Region that a definition means: one of its parts, or a Region by its own name.
pub fn find(parts: &Parts, cluster: &Cluster, place: &Place) -> Result<Region, SetupError> {
    let region = parts
        .get(place.as_str())
        .cloned()
        .or_else(|| place.as_str().parse().ok());
    let known = region.filter(|region| cluster.region(region).is_some());
    known.ok_or_else(|| SetupError::NoRegion(place.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition(parts: &str) -> Definition {
        let text = format!(
            "version = 1\nname = \"x\"\ndescription = \"\"\nsteps = [{{ hold = \"1s\" }}]\n\
             [parts]\n{parts}"
        );
        Definition::parse(&text).unwrap()
    }

    fn regions() -> Vec<Region> {
        ["us-east-1", "eu-west-1"]
            .map(|region| region.parse().unwrap())
            .to_vec()
    }

    #[test]
    fn parts_are_assigned_by_number_and_by_name() {
        let parts = assign(
            &definition("lost = \"eu-west-1\"\nsuccessor = 1"),
            &regions(),
        )
        .unwrap();
        assert_eq!(parts["lost"].as_str(), "eu-west-1");
        assert_eq!(parts["successor"].as_str(), "us-east-1");
    }

    #[test]
    fn the_built_in_drills_that_lose_one_region_have_a_lost_part() {
        let found = crate::built_in::ALL.iter().filter_map(|it| {
            let part = lost(&Definition::parse(it.text).unwrap()).ok()?;
            Some(format!("{}: {part}", it.name))
        });
        let expected = [
            "region-loss: lost",
            "aws-outage: lost",
            "region-return: away",
            "split-promotion: old",
            "unsafe-promotion: old",
            "restore: back",
            "backup-restore: lost",
            "majority-lost: lost",
        ];
        assert_eq!(Vec::from_iter(found), expected);
    }

    #[test]
    fn number_gives_way_to_a_name() {
        let parts = assign(
            &definition("lost = \"eu-west-1\"\nsuccessor = 2"),
            &regions(),
        )
        .unwrap();
        assert_eq!(
            (parts["lost"].as_str(), parts["successor"].as_str()),
            ("eu-west-1", "us-east-1")
        );
    }

    #[test]
    fn region_is_one_part_only() {
        let error = assign(
            &definition("lost = \"eu-west-1\"\nsuccessor = \"eu-west-1\""),
            &regions(),
        )
        .unwrap_err();
        assert!(error.to_string().contains("both"), "{}", error.to_string());
        assert!(assign(&definition("lost = 3"), &regions()).is_err());
        assert!(assign(&definition("a = 1\nb = 1\nc = 1"), &regions()).is_err());
    }

    #[test]
    fn a_file_may_call_the_successor_heir() {
        for text in ["successor = 2", "heir = 2"] {
            let mut definition = definition(text);
            let parts = assign(&definition, &regions()).unwrap();
            assert_eq!(successor(&parts).map(Region::as_str), Some("eu-west-1"));
            let part = named(&mut definition, "successor");
            assert_eq!(part, Some(&mut Part::Number(2)));
            assert_eq!(named(&mut definition, "lost"), None);
        }
        assert_eq!(named(&mut definition("successor = 2"), "heir"), None);
    }
}
