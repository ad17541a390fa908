//! Generates the replicas of a key.

use proptest::{collection::vec, option, prelude::*, sample::select};
use serde_json::{Value, json};

use crate::judge::{KEY, OPERATIONS, REGIONS, ROLES, Replica, SERVICE, TABLE};

/// Replicas that mostly share their settings, verbatim or with the first Region replaced.
pub(crate) fn replicas() -> impl Strategy<Value = Vec<Replica>> {
    let drift = (any::<bool>(), vec(prop::bool::weighted(0.85), 8));
    let parts = (
        vec(statement(), 1..4),
        vec(grant(), 0..3),
        name(TABLE),
        vec(drift, 2..=3),
        option::weighted(0.3, select(&REGIONS)),
    );
    parts.prop_map(|(mut statements, grants, tag, drifts, repeated)| {
        // A policy for several Regions repeats a statement.
        statements.extend(repeated.map(|region| {
            statements[0]
                .to_string()
                .replace(REGIONS[0], region)
                .parse()
                .unwrap()
        }));
        let replica = |(region, (is_verbatim, kept)): (&'static str, (bool, Vec<bool>))| {
            let mut kept = kept.into_iter();
            let own = if is_verbatim { REGIONS[0] } else { region };
            let mut copy = |all: &[Value]| -> Vec<Value> {
                let some = all.iter().filter(|_| kept.next().unwrap());
                some.map(|it| it.to_string().replace(REGIONS[0], own).parse().unwrap())
                    .collect()
            };
            let tag = copy(&[json!(tag)])
                .pop()
                .map(|it| it.as_str().unwrap().to_owned());
            let mut replica = Replica {
                region,
                statements: copy(&statements),
                grants: Vec::new(),
                tag,
            };
            copy(&grants)
                .iter()
                .for_each(|grant| replica.apply("CreateGrant", grant));
            replica
        };
        REGIONS.into_iter().zip(drifts).map(replica).collect()
    })
}

/// Two replicas whose policies test their Region or key type, and have drifted apart. They have no
/// values that a sync substitutes, so a plain copy is the source's text.
pub(crate) fn scoped_replicas() -> impl Strategy<Value = Vec<Replica>> {
    let equals = || {
        select(&[
            "StringEquals",
            "StringNotEquals",
            "StringEqualsIgnoreCase",
            "ForAnyValue:StringEquals",
            "StringNotEqualsIfExists",
        ])
    };
    let like = || select(&["StringLike", "StringNotLike"]);
    let scope = prop_oneof![
    5 => (equals(), Just("aws:RequestedRegion"), name("@").prop_map(Value::from)),
    2 => (like(), Just("aws:RequestedRegion"), patterns("@")),
    1 => (equals(), Just("kms:MultiRegionKeyType"), Just(json!("PRIMARY"))),
    1 => (like(), Just("kms:ViaService"), Just(json!(SERVICE.replace('@', "us-*")))),
    ];
    let body = || {
        (
            select(&["Allow", "Allow", "Deny"]),
            vec(select(&ROLES), 1..3),
            select(&["kms:*", "kms:Encrypt", "kms:Decrypt"]),
        )
    };
    let pair = (
        body(),
        option::weighted(0.25, body()),
        option::weighted(0.6, scope),
        prop::bool::weighted(0.8),
    );
    vec(pair, 1..5).prop_map(|pairs| {
        let mut replicas = crate::empty_replicas()[..2].to_vec();
        for (body, drifted, scope, is_mirrored) in pairs {
            let [source, mut target] =
                [body.clone(), drifted.unwrap_or(body)].map(|(effect, roles, action)| {
                    let mut it =
                        json!({"Effect": effect, "Principal": {"AWS": roles}, "Action": action});
                    it["Resource"] = "*".into();
                    if let Some((operator, key, values)) = &scope {
                        it["Condition"][operator][key] = values.clone();
                    }
                    it.to_string()
                });
            if is_mirrored {
                target = target
                    .replace(REGIONS[0], REGIONS[1])
                    .replace("us-*", "eu-*")
                    .replace("PRIMARY", "REPLICA");
            }
            replicas[0].statements.push(source.parse().unwrap());
            replicas[1].statements.push(target.parse().unwrap());
        }
        replicas
    })
}

fn name(template: &'static str) -> impl Strategy<Value = String> {
    select(&[0, 0, 0, 0, 1, 2]).prop_map(|index| template.replace('@', REGIONS[index]))
}

fn patterns(template: &'static str) -> impl Strategy<Value = Value> {
    let wildcard =
        select(&["*", "us-*", "*-1", "us-east-?"]).prop_map(|it| template.replace('@', it));
    let pattern = prop_oneof![20 => name(template), 3 => wildcard, 1 => name("*@*")];
    vec(pattern, 1..3).prop_map(Value::from)
}

fn statement() -> impl Strategy<Value = Value> {
    let principal = prop_oneof![
        Just(json!("*")),
        vec(select(&ROLES), 1..3).prop_map(|roles| json!({"AWS": roles})),
        vec(name(SERVICE), 1..3).prop_map(|names| json!({"Service": names})),
    ];
    let resource = prop_oneof![
        3 => Just(("Resource", json!("*"))),
        1 => (select(&["Resource", "NotResource"]), patterns(KEY)),
    ];
    let of_arns = &[
        "kms:EncryptionContext:table",
        "aws:SourceArn",
        "aws:ResourceTag/table",
        "aws:PrincipalTag/table",
        "lambda:SourceFunctionArn",
    ];
    let test = prop_oneof![
        5 => (select(of_arns), patterns(TABLE)),
        4 => (select(&["kms:ViaService", "kms:EncryptionContext:service"]), patterns(SERVICE)),
        1 => (Just("aws:RequestedRegion"), patterns("@")),
    ];
    let conditions = vec(
        (select(&["StringLike", "StringLike", "StringNotLike"]), test),
        0..3,
    );
    let actions = vec(select(&["kms:*", "kms:Encrypt", "kms:Decrypt"]), 1..3);
    let parts = (
        select(&["Allow", "Allow", "Deny"]),
        principal,
        actions,
        resource,
        conditions,
    );
    parts.prop_map(
        |(effect, principal, actions, (element, resource), conditions)| {
            let mut statement =
                json!({"Effect": effect, "Principal": principal, "Action": actions});
            statement[element] = resource;
            for (operator, (key, values)) in conditions {
                statement["Condition"][operator][key] = values;
            }
            statement
        },
    )
}

pub(crate) fn grant() -> impl Strategy<Value = Value> {
    let grantee = prop_oneof![name(ROLES[0]), name(ROLES[1]), name(SERVICE)];
    let parts = (
        grantee,
        select(&OPERATIONS),
        option::of(name(TABLE)),
        option::weighted(0.2, name(TABLE)),
    );
    parts.prop_map(|(grantee, operation, table, source)| {
        let mut grant =
            json!({"Name": "own", "GranteePrincipal": grantee, "Operations": [operation]});
        if let Some(table) = table {
            grant["Constraints"]["EncryptionContextSubset"]["table"] = table.into();
        }
        if let Some(source) = source {
            grant["Constraints"]["SourceArn"] = source.into();
        }
        grant
    })
}
