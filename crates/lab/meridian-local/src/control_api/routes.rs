//! Translates a request into the arguments of a `meridian` command.
//!
//! The values are checked by that command. They are passed as `--flag=value` or after `--`, so
//! none of them can become an option.

use clap::{Command, Subcommand};
use http::{Method, StatusCode, Uri};
use serde_json::{Map, Value};

use super::Rejection;
use crate::fault_spec::FaultSpec;

/// A command, and the fields of a request that become its arguments.
struct Route<'a> {
    words: &'a [&'a str],
    /// Required, in this order.
    positional: &'a [&'a str],
    /// Each is set by the field of its name, with `_` for `-`.
    flags: &'a [&'a str],
}

const fn route<'a>(
    words: &'a [&'a str],
    positional: &'a [&'a str],
    flags: &'a [&'a str],
) -> Route<'a> {
    Route {
        words,
        positional,
        flags,
    }
}

const ONE_FAULT: &str = "/v1/faults/{id}";

static ROUTES: [(&str, &str, Route<'static>); 12] = [
    ("DELETE", ONE_FAULT, route(&["local", "heal"], &[], &["id"])),
    ("GET", "/v1/status", route(&["local", "status"], &[], &[])),
    (
        "GET",
        "/v1/environment",
        route(&["local", "env"], &[], &["host", "region"]),
    ),
    (
        "GET",
        "/v1/faults",
        route(&["local", "faults"], &[], &["all"]),
    ),
    (
        "DELETE",
        "/v1/faults",
        route(&["local", "heal", "--all"], &[], &[]),
    ),
    (
        "GET",
        "/v1/clock",
        route(&["local", "clock", "show"], &[], &[]),
    ),
    (
        "POST",
        "/v1/clock",
        route(
            &["local", "clock", "advance"],
            &["advance"],
            &["step", "confirm"],
        ),
    ),
    (
        "POST",
        "/v1/promotions",
        route(&["region", "promote"], &["lost"], &["in"]),
    ),
    (
        "GET",
        "/v1/calls",
        route(&["local", "calls"], &[], &["after"]),
    ),
    (
        "DELETE",
        "/v1/calls",
        route(&["local", "calls", "--clear"], &[], &[]),
    ),
    (
        "POST",
        "/v1/snapshot",
        route(&["local", "snapshot"], &[], &[]),
    ),
    (
        "POST",
        "/v1/reset",
        route(&["local", "reset"], &[], &["confirm"]),
    ),
];

/// Returns the arguments for a request. `cluster` is the name that confirms a loss of keys.
pub(super) fn command(
    method: &Method,
    uri: &Uri,
    body: &[u8],
    cluster: &str,
) -> Result<Vec<String>, Rejection> {
    let mut path = uri.path();
    let mut fields = fields(uri, body)?;
    if let Some(id) = path.strip_prefix("/v1/faults/") {
        fields.insert("id".to_owned(), id.into());
        path = ONE_FAULT;
    }
    let mut with_path = ROUTES.iter().filter(|(_, known, _)| *known == path);
    let route = if *method == Method::POST && path == "/v1/faults" {
        return fault(fields);
    } else if with_path.clone().next().is_none() {
        let message = "there is no such path; GET /v1/openapi.yaml lists them";
        return Err(Rejection(StatusCode::NOT_FOUND, message.to_owned()));
    } else {
        let unsupported = || {
            Rejection(
                StatusCode::METHOD_NOT_ALLOWED,
                format!("{path} does not support {method}"),
            )
        };
        &with_path
            .find(|(known, ..)| *known == method.as_str())
            .ok_or_else(unsupported)?
            .2
    };
    // Whoever has taken a snapshot and asks for a reset means to discard the keys.
    if path == "/v1/reset" || fields.get("confirm") == Some(&Value::Bool(true)) {
        fields.insert("confirm".to_owned(), cluster.into());
    }
    route.arguments(fields)
}

impl Route<'_> {
    fn arguments(&self, mut fields: Map<String, Value>) -> Result<Vec<String>, Rejection> {
        let mut words: Vec<String> = self.words.iter().map(ToString::to_string).collect();
        for flag in self.flags {
            let name = &flag.replace('-', "_");
            let flag = format!("--{flag}");
            match fields.remove(name) {
                None | Some(Value::Null | Value::Bool(false)) => {}
                Some(Value::Bool(true)) => words.push(flag),
                Some(value) => words.push(format!("{flag}={}", text(name, &value)?)),
            }
        }
        words.push("--".to_owned());
        for name in self.positional {
            let value = fields.remove(*name);
            words.push(text(
                name,
                &value.ok_or_else(|| invalid(format!("`{name}` is missing")))?,
            )?);
        }
        match fields.keys().next() {
            Some(name) => {
                let known = [self.positional, self.flags]
                    .concat()
                    .join(", ")
                    .replace('-', "_");
                Err(invalid(format!(
                    "unknown field `{name}`; this request takes: {known}"
                )))
            }
            None => Ok(words),
        }
    }
}

/// Merges the JSON object of the body with the query parameters.
fn fields(uri: &Uri, body: &[u8]) -> Result<Map<String, Value>, Rejection> {
    let body = kms_os::file::normalize(body).map_err(|error| invalid(error.to_string()))?;
    let mut fields = match body.trim_ascii() {
        [] => Map::new(),
        body => serde_json::from_slice(body)
            .map_err(|error| invalid(format!("the body is not a JSON object: {error}")))?,
    };
    let query = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    fields.extend(query.map(|(name, value)| {
        (
            name.into_owned(),
            value.parse().map_or(value.into(), Value::Bool),
        )
    }));
    Ok(fields)
}

/// The field `fault` names the command, and the other fields are its arguments.
fn fault(mut fields: Map<String, Value>) -> Result<Vec<String>, Rejection> {
    let name = fields.remove("fault").unwrap_or_default();
    let name = name.as_str().unwrap_or_default().to_ascii_lowercase();
    // It stands for several delays. Its other argument would name a file.
    if name == "latency" {
        return route(&["local", "latency"], &[], &["preset"]).arguments(fields);
    }
    let faults = FaultSpec::augment_subcommands(Command::new(""));
    let Some(fault) = faults.find_subcommand(&name) else {
        let known: Vec<&str> = faults.get_subcommands().map(Command::get_name).collect();
        return Err(invalid(format!(
            "`fault` must be one of: {}, latency",
            known.join(", ")
        )));
    };
    let positional: Vec<&str> = fault
        .get_positionals()
        .map(|it| it.get_id().as_str())
        .collect();
    let flags: Vec<&str> = fault
        .get_arguments()
        .filter_map(|it| it.get_long())
        .collect();
    route(&["local", &name], &positional, &flags).arguments(fields)
}

fn text(name: &str, value: &Value) -> Result<String, Rejection> {
    match value {
        Value::String(text) if !text.contains('\0') => Ok(text.clone()),
        Value::Number(number) => Ok(number.to_string()),
        Value::Array(items) if !items.is_empty() => {
            let items = items.iter().map(|item| text(name, item));
            Ok(items.collect::<Result<Vec<_>, _>>()?.join(","))
        }
        _ => Err(invalid(format!(
            "`{name}` must be a string, a number or a non-empty list of them"
        ))),
    }
}

fn invalid(message: String) -> Rejection {
    Rejection(StatusCode::BAD_REQUEST, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn post(path: &str, body: &str) -> Result<String, StatusCode> {
        let words = command(
            &Method::POST,
            &path.parse().unwrap(),
            body.as_bytes(),
            "local",
        );
        words
            .map(|words| words.join(" "))
            .map_err(|rejection| rejection.0)
    }

    #[test]
    fn no_value_becomes_an_option() {
        let words = post(
            "/v1/faults",
            r#"{"fault":"kill","target":"--data-dir=/other"}"#,
        );
        assert_eq!(words.unwrap(), "local kill -- --data-dir=/other");
        let words = post(
            "/v1/faults",
            r#"{"fault":"fail-calls","error":"--help","operation":["A","B"]}"#,
        );
        assert_eq!(
            words.unwrap(),
            "local fail-calls --error=--help --operation=A,B --"
        );
        for body in [
            r#"{"fault":"down"}"#,
            r#"{"fault":"kill"}"#,
            r#"{"fault":"kill","target":"a","data_dir":"b"}"#,
            "[]",
        ] {
            assert_eq!(
                post("/v1/faults", body),
                Err(StatusCode::BAD_REQUEST),
                "{body}"
            );
        }
    }

    #[test]
    fn the_openapi_file_names_every_path_and_field() {
        let file = crate::control_api::OPENAPI;
        for (_, path, _) in &ROUTES {
            assert!(file.contains(&format!("\n  {path}:\n")), "{path}");
        }
        let routes = ROUTES.iter().map(|(_, _, route)| route);
        for name in routes.flat_map(|route| [route.positional, route.flags].concat()) {
            let is_named =
                file.contains(&format!(" {name}:")) || file.contains(&format!("name: {name},"));
            assert!(is_named, "{name}");
        }
    }
}
