//! For a trail that is too large to fetch: a query that groups its records, and the result as CSV.

use kms_failover::json::Lenient;
use serde_json::{Value, json};

use kms_failover::record::EVENT_SOURCE;

/// For the table that CloudTrail's console creates.
pub(crate) fn query(table: &str) -> String {
    format!(
        "SELECT eventname AS operation,
       useridentity.type AS identity_type,
       useridentity.accountid AS account,
       useridentity.arn AS arn,
       useridentity.sessioncontext.sessionissuer.arn AS issuer,
       useridentity.invokedby AS invoked_by,
       requestparameters AS parameters,
       array_join(transform(resources, r -> r.arn), ' ') AS key_arns,
       errorcode AS error_code,
       errormessage AS error_message,
       sourceipaddress AS source_ip,
       vpcendpointid AS vpc_endpoint,
       min(eventtime) AS first_time,
       max(eventtime) AS last_time,
       count(*) AS calls
FROM {table}
WHERE eventsource = '{EVENT_SOURCE}'
  AND eventtime >= to_iso8601(current_timestamp - interval '7' day)
GROUP BY 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12"
    )
}

/// Returns the names of the query's columns.
pub(super) fn columns() -> Vec<String> {
    let query = query("");
    let names = query.lines().filter_map(|line| line.split_once(" AS "));
    names
        .map(|(_, name)| name.trim_end_matches(',').to_owned())
        .collect()
}

/// Returns the number of calls that a row stands for.
pub(super) fn count(row: &Value) -> Option<u64> {
    let text = row.text("calls");
    // Spreadsheets may add decimals, or separate thousands.
    let text = text
        .strip_suffix(".0")
        .or(text.strip_suffix(".00"))
        .unwrap_or(text);
    let groups: Vec<&str> = text.split([',', ' ', '\'', '\u{a0}', '\u{202f}']).collect();
    let is_whole = groups.iter().skip(1).all(|group| group.len() == 3);
    groups
        .concat()
        .parse()
        .ok()
        .filter(|count| is_whole && *count > 0)
}

/// Returns the first of the records that a row stands for.
pub(super) fn record(row: &Value) -> Value {
    let resources = row
        .text("key_arns")
        .split(' ')
        .map(|arn| json!({ "ARN": arn }));
    json!({
        "eventName": row.at("operation"),
        "eventTime": row.at("first_time"),
        "userIdentity": {
            "type": row.at("identity_type"),
            "accountId": row.at("account"),
            "arn": row.at("arn"),
            "invokedBy": row.at("invoked_by"),
            "sessionContext": { "sessionIssuer": { "arn": row.at("issuer") } },
        },
        "requestParameters": row.at("parameters"),
        "resources": resources.collect::<Value>(),
        "errorCode": row.at("error_code"),
        "errorMessage": row.at("error_message"),
        "sourceIPAddress": row.at("source_ip"),
        "vpcEndpointId": row.at("vpc_endpoint"),
    })
}
