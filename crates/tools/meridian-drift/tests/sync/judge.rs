//! A replica that applies requests and decides access, without the product's policy evaluator.

use serde_json::{Value, json};
use wildmatch::WildMatch;

pub(crate) const REGIONS: [&str; 3] = ["us-east-1", "eu-west-1", "us-west-2"];
pub(crate) const ROLES: [&str; 2] = [
    "arn:aws:iam::111122223333:role/ann",
    "arn:aws:iam::111122223333:role/bob",
];
pub(crate) const OPERATIONS: [&str; 2] = ["Encrypt", "Decrypt"];
// In these names, `@` stands for a Region.
pub(crate) const KEY: &str = "arn:aws:kms:@:111122223333:key/mrk-1";
pub(crate) const TABLE: &str = "arn:aws:dynamodb:@:111122223333:table/salaries";
pub(crate) const SERVICE: &str = "logs.@.amazonaws.com";

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Replica {
    pub(crate) region: &'static str,
    pub(crate) statements: Vec<Value>,
    pub(crate) grants: Vec<Value>,
    pub(crate) tag: Option<String>,
}

/// A caller with a ciphertext. A service, and its resource, are those of the serving Region.
#[derive(Debug)]
pub(crate) struct Request {
    caller: &'static str,
    operation: &'static str,
    /// Where the ciphertext was made, and where the caller runs.
    home: &'static str,
    is_via_service: bool,
}

pub(crate) fn all_requests() -> impl Iterator<Item = Request> {
    (0..36).map(|n| Request {
        caller: [ROLES[0], ROLES[1], SERVICE][n % 3],
        home: REGIONS[n / 3 % 3],
        operation: OPERATIONS[n / 9 % 2],
        is_via_service: n >= 18,
    })
}

impl Replica {
    pub(crate) fn key_type(&self) -> &'static str {
        if self.region == REGIONS[0] {
            "PRIMARY"
        } else {
            "REPLICA"
        }
    }

    pub(crate) fn apply(&mut self, operation: &str, input: &Value) {
        match operation {
            "TagResource" => self.tag = input["Tags"][0]["TagValue"].as_str().map(str::to_owned),
            "UntagResource" => self.tag = None,
            "RevokeGrant" => self
                .grants
                .retain(|grant| grant["GrantId"] != input["GrantId"]),
            "CreateGrant" => {
                let ids = (0..).map(|id: u32| json!(id.to_string()));
                let mut unused = ids.filter(|id| self.grants.iter().all(|it| it["GrantId"] != *id));
                let mut grant = input.clone();
                grant["GrantId"] = unused.next().unwrap();
                self.grants.push(grant);
            }
            _ => {
                assert_eq!(operation, "PutKeyPolicy");
                let policy: Value = input["Policy"].as_str().unwrap().parse().unwrap();
                self.statements = policy["Statement"].as_array().unwrap().clone();
            }
        }
    }

    pub(crate) fn allows(&self, request: &Request) -> bool {
        let says = |effect: &str| {
            self.statements
                .iter()
                .any(|it| it["Effect"] == effect && self.applies(it, request))
        };
        !says("Deny") && (says("Allow") || self.grants.iter().any(|it| self.grants(it, request)))
    }

    pub(crate) fn grants(&self, grant: &Value, request: &Request) -> bool {
        let meets =
            |wanted: &Value, key| wanted.is_null() || matches(wanted, self.value(key, request));
        let constraints = &grant["Constraints"];
        meets(&grant["GranteePrincipal"], "caller")
            && grant["Operations"][0] == request.operation
            && meets(
                &constraints["EncryptionContextSubset"]["table"],
                "kms:EncryptionContext:table",
            )
            && meets(&constraints["SourceArn"], "aws:SourceArn")
    }

    pub(crate) fn applies(&self, statement: &Value, request: &Request) -> bool {
        let has = |patterns: &Value, key: &str| matches(patterns, self.value(key, request));
        let mut operators = statement["Condition"].as_object().into_iter().flatten();
        has(&statement["Principal"], "caller")
            && has(&statement["Action"], "action")
            && statement
                .get("NotResource")
                .map_or(has(&statement["Resource"], "key"), |it| !has(it, "key"))
            && operators.all(|(operator, keys)| {
                keys.as_object()
                    .unwrap()
                    .iter()
                    .all(|(key, values)| has(values, key) != operator.contains("Not"))
            })
    }

    fn value(&self, key: &str, request: &Request) -> Option<String> {
        let here = |name: &str| name.replace('@', self.region);
        match key {
            "caller" => Some(here(request.caller)),
            "action" => Some(format!("kms:{}", request.operation)),
            "key" => Some(here(KEY)),
            "kms:ViaService" => request.is_via_service.then(|| here(SERVICE)),
            "aws:SourceArn" => request.is_via_service.then(|| here(TABLE)),
            "aws:RequestedRegion" => Some(here("@")),
            "kms:MultiRegionKeyType" => Some(self.key_type().to_owned()),
            "aws:ResourceTag/table" => self.tag.clone(),
            "kms:EncryptionContext:service" => Some(SERVICE.replace('@', request.home)),
            "kms:EncryptionContext:table"
            | "aws:PrincipalTag/table"
            | "lambda:SourceFunctionArn" => Some(TABLE.replace('@', request.home)),
            _ => panic!("{key}"),
        }
    }
}

fn matches(patterns: &Value, value: Option<String>) -> bool {
    match patterns {
        Value::Object(lists) => lists.values().any(|list| matches(list, value.clone())),
        Value::Array(list) => list.iter().any(|pattern| matches(pattern, value.clone())),
        Value::String(pattern) => value.is_some_and(|value| {
            WildMatch::new(&pattern.to_lowercase()).matches(&value.to_lowercase())
        }),
        _ => false,
    }
}
