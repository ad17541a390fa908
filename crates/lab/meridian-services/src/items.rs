//! Digests of the objects and items that a request names. By them, a drill tells the read of a
//! setting from that of the program's own data in the same bucket or table.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash},
};

use crate::{Call, call::resource_name, json::JsonExt, services::s3};

/// A read of what a request has written beyond these counts as that of a setting.
const MAX_WRITTEN: usize = 256;

/// One for each object or parameter, for each key, and for each attribute with its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ItemDigests {
    /// Those by which it has selected its data.
    pub read: Vec<u64>,
    /// Those by which a later read can find what it has written.
    pub written: Vec<u64>,
}

impl Call {
    /// Returns what the request reads and writes.
    pub async fn item_digests(&self) -> ItemDigests {
        let object = || vec![digest(s3::object_key(self))];
        let mut digests = ItemDigests::default();
        match (self.service(), self.operation()) {
            ("s3", "GetObject" | "HeadObject") => digests.read = object(),
            ("s3", "PutObject" | "CopyObject" | "CompleteMultipartUpload") => {
                digests.written = object();
            }
            (service @ ("dynamodb" | "ssm" | "secretsmanager"), operation) => {
                let input = serde_json::from_slice(&self.body).unwrap_or_default();
                digests = of_json(service, operation, &input, &self.key_schemas(&input).await);
            }
            _ => {}
        }
        digests
    }

    /// Returns the key attributes of each table that a write names. Without them, a read of the
    /// item counts as that of a setting, which can only withhold a proof.
    async fn key_schemas(&self, input: &Value) -> Vec<Vec<String>> {
        let tables = match self.operation() {
            "PutItem" => BTreeSet::from([input.text("TableName")]),
            "BatchWriteItem" => {
                let tables = input.member("RequestItems").as_object();
                tables.into_iter().flatten().map(|it| &**it.0).collect()
            }
            _ => (input.items("TransactItems").iter())
                .filter_map(|it| it.pointer("/Put/TableName")?.as_str())
                .collect(),
        };
        let mut schemas = Vec::new();
        for table in tables {
            let input = json!({ "TableName": resource_name("dynamodb", table) });
            if let Ok(output) = self.context.fetch_json("DescribeTable", input).await {
                let keys = output.member("Table").items("KeySchema").iter();
                schemas.push(keys.map(|it| it.text("AttributeName").into()).collect());
            }
        }
        schemas
    }
}

fn of_json(service: &str, operation: &str, input: &Value, schemas: &[Vec<String>]) -> ItemDigests {
    let mut values = Vec::new();
    if service == "dynamodb" {
        attributes("", input, schemas, &mut values);
    } else if let Some(names) = input.get("Names").or(input.get("SecretIdList")) {
        let names = names.as_array().into_iter().flatten();
        let names = names.filter_map(Value::as_str);
        values.extend(names.map(|it| digest(resource_name(service, it))));
    }
    // A batch of statements only reads or only writes.
    let places = [
        "/Statement",
        "/Statements/0/Statement",
        "/TransactStatements/0/Statement",
    ];
    let statement = places.iter().find_map(|it| input.pointer(it)?.as_str());
    let verb = statement.and_then(|it| it.split_whitespace().next());
    let is_write = verb.is_some_and(|it| !it.eq_ignore_ascii_case("select"))
        || ["Put", "Update", "Write"]
            .iter()
            .any(|it| operation.contains(it));
    let (read, written) = match is_write {
        true => (Vec::new(), values.into_iter().take(MAX_WRITTEN).collect()),
        false => (values, Vec::new()),
    };
    ItemDigests { read, written }
}

fn attributes(name: &str, value: &Value, schemas: &[Vec<String>], found: &mut Vec<u64>) {
    // Both halves of a setting's key may occur in other items, so a key has one digest.
    let key = |is_part: &dyn Fn(&String) -> bool| {
        let members = value.as_object().into_iter().flatten();
        let parts = members.filter(|it| is_part(it.0));
        let parts = parts.filter_map(|(name, it)| Some(digest((name, scalar(it)?))));
        parts.reduce(|all, it| all ^ it)
    };
    match (scalar(value), value) {
        (Some(text), _) => found.push(digest((name, text))),
        (None, Value::Array(all)) => {
            all.iter()
                .for_each(|it| attributes(name, it, schemas, found));
        }
        (None, Value::Object(_)) if matches!(name, "Key" | "Keys") => found.extend(key(&|_| true)),
        (None, Value::Object(all)) => {
            if name == "Item" {
                let keys = schemas.iter().map(|names| key(&|it| names.contains(it)));
                found.extend(keys.flatten());
            }
            for (name, member) in all {
                match name.as_str() {
                    "ExpressionAttributeValues" => found.extend(equalities(value)),
                    // No key is nested.
                    "M" | "L" | "ExclusiveStartKey" => {}
                    _ => attributes(name, member, schemas, found),
                }
            }
        }
        _ => {}
    }
}

/// Returns the attributes that a request compares with, or sets to, a value. The bounds of a range
/// are left out, because they are often the present time.
fn equalities(request: &Value) -> Vec<u64> {
    let names = ["KeyCondition", "Update", "Filter"].map(|it| format!("{it}Expression"));
    let expression = names.iter().find_map(|it| request.get(it)?.as_str());
    let text = expression.unwrap_or_default().replace('=', " = ");
    let words = text.split(|it: char| it.is_whitespace() || "(),".contains(it));
    let words = Vec::from_iter(words.filter(|it| !it.is_empty()));
    let pair = |words: &[&str]| {
        let (&[name, "=", value] | &["begins_with", name, value]) = words else {
            return None;
        };
        let aliases = request.get("ExpressionAttributeNames");
        let name = aliases
            .and_then(|it| it.get(name)?.as_str())
            .unwrap_or(name);
        let value = scalar(request.get("ExpressionAttributeValues")?.get(value)?)?;
        (!name.ends_with(['<', '>'])).then(|| digest((name, value)))
    };
    words.windows(3).filter_map(pair).collect()
}

fn scalar(value: &Value) -> Option<&str> {
    ["S", "N", "B"]
        .iter()
        .find_map(|kind| value.get(kind)?.as_str())
}

fn digest(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_write_covers_the_reads_of_its_item_and_no_other() {
        let item = json!({ "id": { "S": "7" }, "tenant": { "S": "acme" } });
        let batch = json!({ "RequestItems": { "t": [{ "PutRequest": { "Item": item } }] } });
        let written = of_json("dynamodb", "BatchWriteItem", &batch, &[vec!["id".into()]]).written;
        let key = |id| json!({ "id": { "S": id } });
        let query = |condition, id| {
            json!({
                "KeyConditionExpression": condition,
                "ExpressionAttributeNames": { "#n": "id" },
                "ExpressionAttributeValues": { ":v": { "S": id }, ":t": { "N": "1" } },
            })
        };
        let keys = json!({ "RequestItems": { "t": { "Keys": [key("7"), key("config")] } } });
        for (operation, input, is_own) in [
            ("GetItem", json!({ "Key": key("7") }), true),
            ("GetItem", json!({ "Key": key("acme") }), false),
            ("Query", query("(#n = :v AND at >= :t)", "7"), true),
            ("Query", query("id=:v and at<=:t", "7"), true),
            ("Query", query("id = :v", "acme"), false),
            ("Query", query("id = :v AND begins_with(a, :t)", "7"), false),
            ("BatchGetItem", keys, false),
        ] {
            let read = of_json("dynamodb", operation, &input, &[]).read;
            assert!(!read.is_empty());
            let is_covered = read.iter().all(|it| written.contains(it));
            assert_eq!(is_covered, is_own, "{input}");
        }
    }

    #[test]
    fn the_halves_of_a_key_in_two_items_do_not_cover_it() {
        let key = |pk, sk| json!({ "pk": { "S": pk }, "sk": { "S": sk } });
        let put = |item| {
            let names = [vec!["sk".into(), "pk".into()]];
            of_json("dynamodb", "PutItem", &json!({ "Item": item }), &names).written
        };
        let written = [put(key("acme", "order")), put(key("order", "meta"))].concat();
        for (sk, is_own) in [("order", true), ("meta", false)] {
            let input = json!({ "Key": key("acme", sk) });
            let read = of_json("dynamodb", "GetItem", &input, &[]).read;
            assert_eq!(written.contains(&read[0]), is_own);
        }
    }

    #[test]
    fn a_statement_reads_or_writes_its_parameters() {
        let [insert, select] = ["INSERT INTO t", "select * from t"].map(|it| {
            let input = json!({ "Statement": it, "Parameters": [{ "S": "7" }] });
            of_json("dynamodb", "ExecuteStatement", &input, &[])
        });
        assert!(insert.read.is_empty() && select.written.is_empty());
        assert!(insert.written == select.read && select.read.len() == 1);
    }

    #[test]
    fn no_read_is_dropped() {
        let values = Vec::from_iter((0..2 * MAX_WRITTEN).map(|it| json!({ "N": it.to_string() })));
        let input = json!({ "Statement": "SELECT * FROM t", "Parameters": values });
        let read = of_json("dynamodb", "ExecuteStatement", &input, &[]).read;
        assert_eq!(read.len(), values.len());
    }

    #[test]
    fn a_parameter_is_the_same_in_each_region() {
        let of = |name| of_json("ssm", "GetParameters", &json!({ "Names": [name] }), &[]);
        assert_eq!(of("a"), of("arn:aws:ssm:eu-west-1:0:parameter/a"));
        assert_ne!(of("a"), of("b"));
    }
}
