//! The rules file: one event pattern, or a list in the format of `aws events list-rules`.

use kms_config::{ContentError, parse_json};
use kms_os::{error::io_error, file::read_text_file};
use serde_json::Value;
use std::{collections::BTreeSet, path::Path};

use crate::{
    Error,
    envelope::check_field,
    json_path::{InvalidValue, JsonNode},
    lint,
    pattern::Pattern,
    threshold::Threshold,
};

pub(crate) const BUILT_IN: &str = include_str!("../rules.json");
const MAX_RULES: usize = 300;
/// The limit for the fields of all rules, with each `$or` expanded.
const MAX_TOTAL_FIELDS: usize = 200_000;
/// The fields from `Description` on have no effect. They are accepted because AWS exports them.
const RULE_FIELDS: [&str; 11] = [
    "Name",
    "EventPattern",
    "Threshold",
    "State",
    "Description",
    "Arn",
    "EventBusName",
    "RoleArn",
    "ManagedBy",
    "CreatedBy",
    "ScheduleExpression",
];

pub(crate) struct Rule {
    pub(crate) name: String,
    pub(crate) pattern: Pattern,
    pub(crate) threshold: Option<Threshold>,
}

#[derive(Default)]
pub(crate) struct RuleSet {
    pub(crate) rules: Vec<Rule>,
    /// About rules that are valid, but will not do what their author expects.
    pub(crate) warnings: Vec<String>,
}

impl RuleSet {
    fn add(&mut self, rule: Rule) {
        self.warnings.extend(lint::warnings(&rule));
        self.rules.push(rule);
    }
}

/// Returns the enabled rules of a file, or the built-in rules.
pub(crate) fn load(path: Option<&Path>) -> Result<RuleSet, Error> {
    match path {
        Some(path) => parse(path, &read_text_file(path).map_err(io_error("read", path))?),
        None => parse(Path::new("rules.json"), BUILT_IN),
    }
}

fn parse(path: &Path, text: &str) -> Result<RuleSet, Error> {
    let in_file = |error: ContentError| Error::InvalidRules {
        path: path.to_owned(),
        line: error.line,
        column: error.column,
        message: match error.setting {
            Some(setting) => format!("{setting}: {}", error.reason),
            None => error.reason,
        },
    };
    let document: Value = parse_json(text).map_err(in_file)?;
    parse_document(&JsonNode::root(&document), path)
        .map_err(|invalid| in_file(invalid.locate(text)))
}

fn parse_document(root: &JsonNode<'_>, path: &Path) -> Result<RuleSet, InvalidValue> {
    let mut set = RuleSet::default();
    let nodes = if let Some(list) = root.get("Rules") {
        root.check_members(&["Rules"])?;
        list.items()?
    } else if root.value.is_array() {
        root.items()?
    } else if root.get("EventPattern").is_some() {
        vec![root.clone()]
    } else {
        set.add(Rule {
            name: path
                .file_stem()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned(),
            pattern: parse_pattern(root)?,
            threshold: None,
        });
        return Ok(set);
    };
    if let Some(excess) = nodes.get(MAX_RULES) {
        return Err(excess.invalid(format!("a file can have at most {MAX_RULES} rules")));
    }
    let mut names = BTreeSet::new();
    let mut fields = 0;
    for node in &nodes {
        node.check_members(&RULE_FIELDS)?;
        let name = node.require("Name")?;
        if !names.insert(name.text()?) {
            return Err(name.invalid("another rule has this name"));
        }
        if node.get("ScheduleExpression").is_some() {
            set.warnings
                .push(format!("rule `{}`: its schedule is ignored", name.text()?));
            if node.get("EventPattern").is_none() {
                continue;
            }
        }
        let rule = Rule {
            name: name.text()?.to_owned(),
            pattern: parse_pattern(&node.require("EventPattern")?)?,
            threshold: node
                .get("Threshold")
                .as_ref()
                .map(Threshold::parse)
                .transpose()?,
        };
        fields += rule
            .pattern
            .combinations()
            .iter()
            .map(Vec::len)
            .sum::<usize>();
        if fields > MAX_TOTAL_FIELDS {
            return Err(node.invalid(format!(
                "the rules expand to more than {MAX_TOTAL_FIELDS} fields; use fewer `$or`"
            )));
        }
        if node.get("State").as_ref().map_or(Ok(true), is_enabled)? {
            set.add(rule);
        }
    }
    match set.rules.is_empty() {
        true => Err(root.invalid("every rule is disabled or has only a schedule")),
        false => Ok(set),
    }
}

fn is_enabled(state: &JsonNode<'_>) -> Result<bool, InvalidValue> {
    match state.text()?.to_ascii_uppercase().as_str() {
        "ENABLED" | "ENABLED_WITH_ALL_CLOUDTRAIL_MANAGEMENT_EVENTS" => Ok(true),
        "DISABLED" => Ok(false),
        _ => Err(state.invalid("expected ENABLED or DISABLED")),
    }
}

fn parse_pattern(node: &JsonNode<'_>) -> Result<Pattern, InvalidValue> {
    // The EventBridge API returns a pattern as a string that contains JSON.
    if let Value::String(text) = node.value {
        let pattern =
            parse_json(text).map_err(|error| node.invalid(format!("in this string, {error}")))?;
        return parse_pattern(&node.with_value(&pattern));
    }
    check_top_level(node)?;
    Pattern::parse(node)
}

fn check_top_level(pattern: &JsonNode<'_>) -> Result<(), InvalidValue> {
    pattern
        .members()?
        .iter()
        .try_for_each(|(name, node)| match *name {
            "$or" => node.items()?.iter().try_for_each(check_top_level),
            _ => check_field(name, node),
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_points_at_the_invalid_value() {
        // `^` marks the expected position.
        for (marked, reason) in [
            (r#"^{}"#, "non-empty object"),
            (r#"{"id": ["a",^]}"#, "invalid JSON"),
            (r#"{"id": ^"a"}"#, "in an array"),
            (r#"{"id": ["a"], "id": ^[]}"#, "non-empty array"),
            (r#"{"id": [^["a"]]}"#, "expected a string"),
            (r#"{"eventName": ^["a"]}"#, "under `detail`"),
            (r#"{"id": ["ä]", 1, ^{"prefx": "a"}]}"#, "unknown operator"),
            (
                r#"{"id": [^{"prefix": "a", "suffix": "b"}]}"#,
                "one operator",
            ),
            (r#"{"id": [{"prefix": ^1}]}"#, "expected a string"),
            (r#"{"id": [{"wildcard": ^"a**"}]}"#, "`**`"),
            (r#"{"id": [{"wildcard": ^"a\\b"}]}"#, "backslash"),
            (r#"{"id": [{"cidr": ^"10.0.0.0/33"}]}"#, "address range"),
            (r#"{"id": [{"exists": ^"true"}]}"#, "true or false"),
            (r#"{"id": [{"numeric": [">", 1, ^">", 2]}]}"#, "each bound"),
            (r#"{"id": [{"numeric": ^[">", 2, "<=", 2]}]}"#, "no number"),
            (r#"{"id": [{"numeric": ^[">"]}]}"#, "comparisons"),
            (
                r#"{"id": [{"anything-but": {"cidr": ^"::/0"}}]}"#,
                "unknown",
            ),
            (r#"{"id": [{"anything-but": {"prefix": ^""}}]}"#, "empty"),
            (r#"{"$or": ^[{"id": [1]}]}"#, "at least two"),
            (
                r#"{"Rules": [^{"Name": "a"}]}"#,
                "`EventPattern` is missing",
            ),
            (r#"[{"Name": "a", "Treshold": ^{}}]"#, "unknown field"),
            (
                r#"{"Name": "a", "EventPattern": ^"{\"id\": 1}"}"#,
                "/EventPattern/id:",
            ),
        ] {
            let column = marked.chars().position(|c| c == '^').unwrap() + 1;
            let text = format!("\n{}", marked.replace('^', ""));
            let error = parse(Path::new("f"), &text).err().unwrap().to_string();
            assert!(
                error.starts_with(&format!("f:2:{column}: ")),
                "{marked}: {error}"
            );
            assert!(error.contains(reason), "{marked}: {error}");
        }
    }

    #[test]
    fn a_rule_that_cannot_match_gets_a_warning() {
        let warnings = |text| parse(Path::new("f"), text).unwrap().warnings.join("; ");
        for (text, expected) in [
            (
                r#"{"meridian": {"calller": ["a"]}}"#,
                "the field `meridian.calller`",
            ),
            (r#"{"meridian.rules": ["a"]}"#, "it cannot match"),
            (
                r#"{"detail.errorcode": [{"exists": false}]}"#,
                "no event has the field",
            ),
            (r#"{"source": ["aws.ec2"]}"#, "value in `source`"),
            (
                r#"{"detail-type": ["KMS Key Rotation"]}"#,
                "value in `detail-type`",
            ),
            (
                r#"{"source": ["aws.kms"], "detail.eventName": ["decrypt"]}"#,
                "eventName",
            ),
            (
                r#"{"detail-type": ["KMS CMK Deletion"], "detail.eventName": ["a"]}"#,
                "eventName",
            ),
            (
                r#"{"$or": [{"id": ["a"]}, {"source": ["kms"]}]}"#,
                "a branch",
            ),
        ] {
            assert!(
                warnings(text).contains(expected),
                "{text}: {}",
                warnings(text)
            );
        }
        assert_eq!(warnings(BUILT_IN), "");
        assert_eq!(
            warnings(r#"{"detail-type": [{"prefix": "KMS"}], "resources": ["a"]}"#),
            ""
        );
    }

    #[test]
    fn an_export_from_aws_loads_without_its_disabled_rules() {
        let text = r#"{"Rules": [
            {"Name": "a", "Arn": "x", "State": "DISABLED", "EventPattern": "{\"id\": [1]}"},
            {"Name": "nightly", "State": "ENABLED", "ScheduleExpression": "rate(1 day)"},
            {"Name": "b", "Arn": "y", "State": "ENABLED", "EventPattern": "{\"id\": [2]}"}
        ]}"#;
        let RuleSet { rules, warnings } = parse(Path::new("f"), text).unwrap();
        assert_eq!(warnings, ["rule `nightly`: its schedule is ignored"]);
        assert_eq!(rules.len(), 1);
        assert!(rules[0].pattern.matches(&serde_json::json!({"id": 2})));
    }

    #[test]
    fn built_in_rules_fire_for_operator_events() {
        let rules = load(None).unwrap().rules;
        for (name, rule) in [
            ("RegionReadmit", "region-readmitted"),
            ("ReportTheft", "theft-reported"),
            ("AcknowledgeExposure", "exposure-acknowledged"),
        ] {
            let event = serde_json::json!({"source": "meridian", "detail": {"eventName": name}});
            let fired = rules.iter().filter(|it| it.pattern.matches(&event));
            assert_eq!(Vec::from_iter(fired.map(|it| &it.name)), [rule]);
        }
    }
}
