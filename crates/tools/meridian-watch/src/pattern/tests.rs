use super::*;
use serde_json::json;

fn matches(pattern: &Value, event: Value) -> bool {
    Pattern::parse(&JsonNode::root(pattern))
        .unwrap()
        .matches(&event)
}

#[test]
fn each_operator_accepts_and_rejects_the_right_values() {
    // A matcher, values that match, and values that do not.
    let cases = json!([
        ["a", ["a", ["b", "a"], [["a"]]], ["A", "ab", null, [], {"a": "a"}]],
        ["", [""], [null, " "]],
        [null, [null], ["", "null", 0.5]],
        [true, [true], ["true", false]],
        [300, [300, 300.0], ["300", 301]],
        [{"prefix": "ab"}, ["ab", "abc"], ["a", "Ab", "cab", 1]],
        [{"suffix": "ab"}, ["ab", "cab"], ["abc", "aB"]],
        [{"prefix": {"equals-ignore-case": "Äb"}}, ["äBc"], ["cäb"]],
        [{"suffix": {"equals-ignore-case": "Ab"}}, ["caB"], ["abc"]],
        [{"equals-ignore-case": "Ab"}, ["aB"], ["abc"]],
        [{"wildcard": "a*b*a"}, ["aba", "a-b-b-a"], ["aa", "ab", "abab"]],
        [{"wildcard": "a*a"}, ["aa"], ["a"]],
        [{"wildcard": "*"}, ["", "a"], [1, null]],
        [{"wildcard": "?\\**\\\\"}, ["?*x\\"], ["a*x\\", "?x\\"]],
        [{"anything-but": "a"}, ["b", 1, null, ["a", "b"]], ["a", ["a"], []]],
        [{"anything-but": [1, 2]}, [3, "1"], [1, 2.0]],
        [{"anything-but": {"prefix": ["a", "b"]}}, ["ca"], ["ac", "bc"]],
        [{"anything-but": {"suffix": "a"}}, ["ac"], ["ca"]],
        [{"anything-but": {"wildcard": ["*/x/*"]}}, ["a/x"], ["a/x/b"]],
        [{"anything-but": {"equals-ignore-case": ["a", "B"]}}, ["c"], ["A", "b"]],
        [{"numeric": [">", 0, "<=", 5]}, [0.1, 5], [0, 5.1, "3"]],
        [{"numeric": [">=", -1, "<", 1]}, [-1], [1]],
        [{"numeric": ["=", 1.5e2]}, [150], [151]],
        [{"cidr": "10.0.0.0/24"}, ["10.0.0.255"], ["10.0.1.0", "AWS Internal", "::1"]],
        [{"cidr": "2001:db8::/32"}, ["2001:DB8::1"], ["2001:db9::1"]],
        [{"exists": true}, [null, "", [1]], [[], {"a": 1}]],
        [{"exists": false}, [[], {"a": 1}], [null, ""]],
    ]);
    for case in cases.as_array().unwrap() {
        let pattern = json!({"f": [case[0]]});
        for (values, expected) in [(&case[1], true), (&case[2], false)] {
            for value in values.as_array().unwrap() {
                assert_eq!(
                    matches(&pattern, json!({"f": value})),
                    expected,
                    "{pattern} {value}"
                );
            }
        }
        assert_eq!(
            matches(&pattern, json!({})),
            case[0] == json!({"exists": false})
        );
    }
}

#[test]
fn fields_in_an_array_must_match_in_the_same_element() {
    let pattern = json!({"tags": {"key": ["a"], "$or": [{"value": [1]}, {"value": [2]}]}});
    let tags = |key| json!({"tags": [{"key": "a", "value": 0}, {"key": key, "value": 2}]});
    assert!(matches(&pattern, tags("a")));
    assert!(!matches(&pattern, tags("b")));
}

#[test]
fn dots_and_nesting_are_interchangeable() {
    for pattern in [json!({"a.b": {"c": [1]}}), json!({"a": {"b": {"c": [1]}}})] {
        assert!(matches(&pattern, json!({"a": {"b.c": 1}})));
        assert!(!matches(&pattern, json!({"a": {"b": 1}})));
    }
}

#[test]
fn or_nests_and_combines_with_other_fields() {
    let inner = json!({"c": [1], "$or": [{"d": [1]}, {"e": [1]}]});
    let pattern = json!({"a": [1], "$or": [{"b": [1]}, inner]});
    for (fields, expected) in [("ab", true), ("ace", true), ("b", false), ("ade", false)] {
        let event = fields.chars().map(|name| (name, 1)).collect();
        assert_eq!(matches(&pattern, event), expected, "{fields}");
    }
}

#[test]
fn the_size_of_a_pattern_is_limited() {
    let either = json!({"$or": [{"a": [1]}, {"b": [1]}]});
    for (field, max) in [(either, 9), (json!([1]), MAX_FIELDS)] {
        for count in [max, max + 1] {
            let pattern = (0..count).map(|n| (n.to_string(), field.clone())).collect();
            assert_eq!(
                Pattern::parse(&JsonNode::root(&pattern)).is_ok(),
                count == max
            );
        }
    }
}
