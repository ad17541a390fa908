//! Shell commands that can be repeated, and that overwrite no policy but the one that was read.

use serde_json::Value;
use shell_words::quote;
use std::fmt::Display;

/// Takes the intended and the read policy, and the present one on its standard input. AWS reorders
/// lists, and rewrites lists of one, numbers and booleans. The AWS CLI cannot parse a key policy.
const COMPARISON: &str = "import json,sys; \
    n=lambda v: sorted({json.dumps(n(x)) if type(x) is dict else x if type(x) is str else json.dumps(x) \
    for x in (v if type(v) is list else [v])}) if type(v) is not dict else \
    sorted([k,n(x if type(x) is list else [x])] for k,x in v.items()); \
    now,new,*read=[n(json.loads(t)) for t in [sys.stdin.read()]+sys.argv[1:]]; \
    print(\"done\" if now==new else \"todo\" if now in read else \
    sys.exit(\"the policy has changed since it was read: check again\" if read else \
    \"the key has another policy than this fix needs: run the earlier fixes, or check again\"))";

/// Returns a command that runs `put` if `get` prints the policy that was `read`, does nothing if it
/// prints the `intended` one, and fails otherwise. `put` finds the new text in `$policy`.
pub(super) fn replace_policy(
    get: impl Display,
    read: &Value,
    intended: &str,
    put: impl Display,
) -> String {
    format!(
        "policy={} && state=$({get} | python3 -c {} \"$policy\" {}) && {{ [ \"$state\" = done ] || {put} \"$policy\"; }}",
        quote(intended),
        quote(COMPARISON),
        quote(&read.to_string())
    )
}

pub(super) fn set_policy(policy: &Value) -> String {
    format!("policy={}", quote(&policy.to_string()))
}

/// Returns a command that fails unless `get` prints the policy in `$policy`.
pub(super) fn require_policy(get: impl Display) -> String {
    format!(
        "{get} | python3 -c {} \"$policy\" >/dev/null",
        quote(COMPARISON)
    )
}

/// Returns a command that runs `change` unless `query` prints `true`, and fails if `query` does.
pub(super) fn unless(query: impl Display, change: impl Display) -> String {
    format!("state=$({query} --output json) && {{ [ \"$state\" = true ] || {change}; }}")
}

/// Returns a text as a literal of the AWS CLI's `--query`.
pub(super) fn query_literal(text: &str) -> String {
    format!(
        "`{}`",
        Value::from(text).to_string().replace('`', "\\u0060")
    )
}
