//! For a trail that is too large to fetch: a query that groups its records, and the result as CSV.

use serde::Deserialize;
use serde_json::{Value, json};
use std::io::{self, Read};

use super::{EVENT_SOURCE, record::Record, tally::Tally};
use crate::Error;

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

#[derive(Deserialize)]
struct Row {
    operation: String,
    identity_type: String,
    account: String,
    arn: String,
    issuer: String,
    invoked_by: String,
    parameters: Option<String>,
    key_arns: String,
    error_code: Option<String>,
    error_message: Option<String>,
    source_ip: Option<String>,
    vpc_endpoint: Option<String>,
    first_time: String,
    last_time: String,
    calls: u64,
}

/// The outer error is the text's, the inner one the tally's.
pub(super) fn read(
    text: impl Read,
    tally: &mut Tally<'_>,
    after_row: impl Fn(),
) -> io::Result<Result<(), Error>> {
    let mut table = csv::Reader::from_reader(text);
    if !table.headers()?.iter().any(|name| name == "key_arns") {
        return Err(io::Error::other(
            "it has no `Records` and no column `key_arns`",
        ));
    }
    for row in table.deserialize() {
        let row: Row = row?;
        after_row();
        if let Err(error) = tally.add_group(&row.record()?, row.calls, &row.last_time) {
            return Ok(Err(error));
        }
    }
    Ok(Ok(()))
}

impl Row {
    fn record(&self) -> io::Result<Record> {
        let parameters: Option<Value> = self
            .parameters
            .as_deref()
            .map(serde_json::from_str)
            .transpose()?;
        Ok(Record {
            event_source: EVENT_SOURCE.to_owned(),
            event_name: self.operation.clone(),
            event_time: self.first_time.clone(),
            user_identity: json!({
                "type": self.identity_type,
                "accountId": self.account,
                "arn": self.arn,
                "invokedBy": self.invoked_by,
                "sessionContext": { "sessionIssuer": { "arn": self.issuer } },
            }),
            request_parameters: parameters.unwrap_or_default(),
            resources: self
                .key_arns
                .split(' ')
                .map(|arn| json!({ "ARN": arn }))
                .collect(),
            error_code: self.error_code.clone(),
            error_message: self.error_message.clone(),
            source_ip: self.source_ip.clone(),
            vpc_endpoint_id: self.vpc_endpoint.clone(),
            wrapped: None,
        })
    }
}
