//! Decides whether a statement's patterns tell two Regions apart, as `s3.us-*.amazonaws.com` and
//! `*east*` do, without knowing the rest of any request.

use std::collections::BTreeSet;

use crate::{
    Policy, Steps,
    glob::{self, Piece},
    template::{Symbol, Template},
    tested::{fields, templates},
};

/// Bounds the search for the parts of a pattern that match a Region.
const MAX_BOUNDARIES: usize = 32;
const REGION_KEY: &str = "aws:requestedregion";
/// In the place of a Region, this variable stands for every one alike.
const REGION: Symbol<'_> = Symbol::Variable(Some(REGION_KEY));

impl Policy {
    /// Returns `false` only if the statement at `index` applies to a request in one Region whenever
    /// it applies to the same request in the other. In such a pair, the resource and the values of
    /// each key that `is_regional` name the request's own Region.
    pub fn may_tell_apart(
        &self,
        index: usize,
        regions: [&str; 2],
        is_regional: impl Fn(&str) -> bool,
    ) -> bool {
        let resources = self.statements.get(index).into_iter();
        let resources = resources.flat_map(|statement| &statement.resources);
        let resources = resources.flat_map(|clause| clause.members()).map(fields);
        may_differ(resources, regions)
            || self.tests(index).any(|test| {
                let mut inputs = test.variables().chain([test.key()]);
                test.variables().any(&is_regional)
                    || match is_regional(test.key()) {
                        true => may_differ(test.0.operands.iter().map(templates), regions),
                        false => inputs.any(|key| key == REGION_KEY),
                    }
            })
    }
}

/// Compares one list of patterns, each given as its fields. A list may have a pattern for each
/// Region.
fn may_differ<'a>(patterns: impl Iterator<Item = &'a [Template]>, regions: [&str; 2]) -> bool {
    let patterns = Vec::from_iter(patterns.map(|fields| {
        let fields = Vec::from_iter(fields.iter().map(Template::symbols));
        fields.join(&Symbol::Char(':'))
    }));
    let [first, second] = regions.map(|region| remainders(&patterns, region));
    first.is_none() || first != second
}

type Remainders<'a> = BTreeSet<[&'a [Symbol<'a>]; 2]>;

/// Returns what is left of the patterns before and after each part that matches the Region, or
/// `None` if that is not known.
fn remainders<'a>(patterns: &'a [Vec<Symbol<'a>>], region: &str) -> Option<Remainders<'a>> {
    let mut found = BTreeSet::new();
    for pattern in patterns {
        // An ARN's Region is before its fourth colon.
        let colons = (0..).zip(pattern).filter(|it| *it.1 == Symbol::Char(':'));
        let (head, tail) =
            pattern.split_at_checked(colons.map(|it| it.0).nth(3).unwrap_or(pattern.len()))?;
        if tail.contains(&REGION) {
            return None;
        }
        let pieces = head.iter().map(|symbol| match symbol {
            Symbol::Char(letter) => Some(Piece::Literal(letter.to_string().into())),
            Symbol::One => Some(Piece::One),
            Symbol::Many | &REGION => Some(Piece::Many),
            Symbol::Variable(_) => None,
        });
        let pieces: Vec<_> = pieces.collect::<Option<_>>()?;
        let is_boundary = |it: &Symbol<'_>| !matches!(it, Symbol::Char(c) if !".:".contains(*c));
        let boundaries = (0..).zip(head).filter(|it| is_boundary(it.1));
        let boundaries =
            Vec::from_iter(boundaries.map(|(at, it)| (at, matches!(*it, Symbol::Many | REGION))));
        if boundaries.len() > MAX_BOUNDARIES {
            return None;
        }
        // A `*` can match on both sides of the Region's first or last character.
        for &(first, is_many) in &boundaries {
            let start = first + usize::from(!is_many);
            for &(last, is_many) in boundaries.iter().chain(&[(head.len(), false)]) {
                let part = pieces.get(start..last + usize::from(is_many));
                if part.is_some_and(|part| glob::matches(part, region, &Steps::default())) {
                    found.insert([pattern.get(..=first)?, pattern.get(last..)?]);
                }
            }
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Context, Effect, PolicyKind};
    use proptest::prelude::*;

    const REGIONS: [&str; 2] = ["us-east-1", "eu-west-1"];

    fn policy(resource: &str, operator: &str, values: &str) -> Policy {
        let text = format!(
            r#"{{"Version":"2012-10-17","Statement":{{"Effect":"Deny","Action":"*",
            "Resource":"{resource}","Condition":{{"{operator}":{{"kms:ViaService":{values}}}}}}}}}"#
        );
        Policy::parse(PolicyKind::Identity, &text).unwrap()
    }

    fn may_tell_apart(policy: &Policy) -> bool {
        policy.may_tell_apart(0, REGIONS, |key| key == "kms:viaservice")
    }

    #[test]
    fn only_a_wildcard_that_the_engine_reads_as_one_tells_regions_apart() {
        for (resource, operator, values, expected) in [
            ("*", "StringLike", r#""s3.us-*.amazonaws.com""#, true),
            ("*", "StringEquals", r#""s3.us-*.amazonaws.com""#, false),
            ("*", "StringLike", r#""s3.us-${*}.amazonaws.com""#, false),
            ("*", "StringLike", r#"["s3.us-*.com","s3.eu-*.com"]"#, false),
            (
                "*",
                "StringEquals",
                r#""s3.${aws:RequestedRegion}.com""#,
                false,
            ),
            ("*", "StringEquals", r#""s3.${aws:username}.com""#, true),
            (
                "*",
                "ArnLike",
                r#""arn:aws:s3:::logs-${aws:RequestedRegion}""#,
                true,
            ),
            ("arn:aws:kms:*east*:1:key/*", "StringLike", r#""*""#, true),
            (
                "arn:aws:kms:*:1:alias/*east*",
                "StringLike",
                r#""*""#,
                false,
            ),
        ] {
            let found = may_tell_apart(&policy(resource, operator, values));
            assert_eq!(found, expected, "{resource} {operator} {values}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4_000))]
        #[test]
        fn a_pattern_that_is_called_alike_matches_alike(
            pattern in r"(\*|s3\.|\?|s3\?)(us|eu|east|-|1|st|\*|\?|\*){0,5}(\*|\.amazonaws\.com|\?a\*)"
        ) {
            let policy = policy("*", "StringLike", &format!("\"{pattern}\""));
            let [first, second] = REGIONS.map(|region| {
                let mut context = Context::default();
                context.add("kms:ViaService", format!("s3.{region}.amazonaws.com").as_str());
                policy.statements[0].conditions[0].holds(&context, Effect::Deny, &Steps::default())
            });
            prop_assert!(first == second || may_tell_apart(&policy));
        }
    }
}
