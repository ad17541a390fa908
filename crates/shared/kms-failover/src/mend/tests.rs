//! Draws accounts, applies the printed commands, and asks the policy engine before and after.

use kms_policy::{
    Caller, Context, Guarded, NamedPolicy, NoGrants, Permissions, Policy, PolicyKind, Request,
    Target,
};
use kms_types::{Principal, Region, UserPrincipal};
use proptest::{prelude::*, test_runner::TestRng};
use serde_json::{Value, json};
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Change, Step};
use crate::{
    Cause,
    account::{Identity, Key},
    callers::{Sessions, WantedChange, forecast},
    deployment::{Deployment, RegionModel},
    grouping::Grouper,
    risk::forecast::Forecast,
};

const HOME: &str = "us-east-1";
const OTHER: &str = "eu-west-1";
const ACCOUNT: &str = "111122223333";
const KEY: &str = "mrk-1234abcd12ab34cd56ef1234567890ab";
const ALIAS: &str = "alias/us-east-1-orders";
const USERS: [&str; 4] = ["ann", "bob", "us-east-1-job", "eve"];
const ACTIONS: [&str; 4] = ["Encrypt", "Decrypt", "GenerateDataKey", "DisableKey"];
const CONTEXTS: [&[(&str, &str)]; 11] = [
    &[],
    &[("class", "secret")],
    &[("class", "public")],
    &[("class", "eu/secret")],
    &[("class", "eu/open")],
    &[("tenant", "42")],
    &[("tenant", "43")],
    &[("tenant", "42"), ("class", "secret")],
    &[("table", "arn:aws:dynamodb:us-east-1:1:table/a")],
    &[("table", "arn:aws:dynamodb:eu-west-1:1:table/a")],
    &[("flag", "true")],
];

/// A user, an action and the number of a context.
type Probe = (&'static str, &'static str, usize);

#[derive(Debug, Clone)]
struct World {
    users: BTreeMap<String, BTreeMap<String, Value>>,
    /// With whether it has the alias.
    copies: BTreeMap<&'static str, (Key, bool)>,
}

fn arn(region: &str) -> String {
    format!("arn:aws:kms:{region}:{ACCOUNT}:key/{KEY}")
}

fn user_arn(name: &str) -> String {
    format!("arn:aws:iam::{ACCOUNT}:user/{name}")
}

fn pick<T: Clone>(rng: &mut TestRng, choices: &[T]) -> T {
    choices[rng.next_u32() as usize % choices.len()].clone()
}

fn one_in(rng: &mut TestRng, count: u32) -> bool {
    rng.next_u32().is_multiple_of(count)
}

fn statement(rng: &mut TestRng, effect: &str, is_iam: bool) -> Value {
    let context = |operator: &str, name: &str, value: Value| json!({ operator: { format!("kms:EncryptionContext:{name}"): value } });
    let mut conditions = vec![
        context("StringEquals", "class", json!("secret")),
        context("StringNotEquals", "class", json!(["secret", "public"])),
        context("StringLike", "class", json!("eu/*")),
        context("StringLike", "class", json!("*secret")),
        context("StringEquals", "tenant", json!(42)),
        context("NumericGreaterThan", "tenant", json!(42)),
        context("StringEquals", "flag", json!(true)),
        context("StringEquals", "table", json!(CONTEXTS[8][0].1)),
        json!({ "ForAnyValue:StringEquals": { "kms:EncryptionContextKeys": "tenant" } }),
    ];
    if is_iam {
        conditions.push(json!({ "StringEquals": { "aws:ResourceTag/data": "restricted" } }));
        conditions.push(json!({ "ForAnyValue:StringEquals": { "kms:ResourceAliases": ALIAS } }));
    }
    let actions = [
        json!("kms:*"),
        json!("kms:*crypt"),
        json!("kms:Decrypt"),
        json!(["kms:Encrypt", "kms:Gen*"]),
    ];
    let wildcard = |region| format!("arn:aws:kms:{region}:{ACCOUNT}:key/*");
    let resources = [
        "*".into(),
        "*".into(),
        arn(HOME),
        wildcard("us-*"),
        wildcard("eu-*"),
    ];
    let mut statement = json!({
        "Effect": effect,
        "Action": pick(rng, &actions),
        "Resource": if is_iam { pick(rng, &resources) } else { "*".into() },
    });
    if effect == "Deny" || one_in(rng, 2) {
        statement["Condition"] = pick(rng, &conditions);
    }
    if one_in(rng, 6) {
        statement["Condition"]["StringLike"]["aws:RequestedRegion"] =
            pick(rng, &[HOME, "us-*"]).into();
    }
    if !is_iam {
        statement["Principal"] = json!({ "AWS": user_arn(pick(rng, &USERS)) });
        if effect == "Deny" && one_in(rng, 2) {
            statement["Principal"] = "*".into();
        }
    }
    statement
}

fn policy(rng: &mut TestRng, first: Value, is_iam: bool) -> Value {
    let mut statements = vec![first];
    for effect in ["Allow", "Allow", "Deny", "Deny"] {
        if one_in(rng, if effect == "Allow" { 2 } else { 4 }) {
            statements.push(statement(rng, effect, is_iam));
        }
    }
    json!({ "Version": "2012-10-17", "Statement": statements })
}

fn copy(rng: &mut TestRng, is_home: bool) -> (Key, bool) {
    let actions = if is_home || one_in(rng, 2) {
        "kms:*"
    } else {
        "kms:Put*"
    };
    let root = json!({ "Effect": "Allow", "Principal": { "AWS": format!("arn:aws:iam::{ACCOUNT}:root") },
        "Action": actions, "Resource": "*" });
    let grant = json!({ "GranteePrincipal": user_arn(pick(rng, &USERS)), "Operations": ["Decrypt", "Encrypt"] });
    let tag = pick(
        rng,
        &[None, Some("restricted"), Some("restricted"), Some("open")],
    );
    let key = Key {
        spec: "SYMMETRIC_DEFAULT".into(),
        state: if is_home || !one_in(rng, 4) {
            "Enabled"
        } else {
            "Disabled"
        }
        .into(),
        primary: HOME.parse().ok(),
        policy: policy(rng, root, false),
        tags: BTreeMap::from_iter(tag.map(|it| ("data".into(), it.into()))),
        grants: Vec::from_iter(one_in(rng, 4).then_some(grant)),
        ..Key::default()
    };
    (key, one_in(rng, 2))
}

fn draw(mut rng: TestRng) -> World {
    let rng = &mut rng;
    let mut copies = BTreeMap::from([(HOME, copy(rng, true))]);
    if !one_in(rng, 3) {
        copies.insert(OTHER, copy(rng, false));
    }
    let users = USERS.map(|name| {
        let first = statement(rng, "Allow", true);
        (
            name.to_owned(),
            [("own".to_owned(), policy(rng, first, true))].into(),
        )
    });
    World {
        users: users.into(),
        copies,
    }
}

impl World {
    /// Returns the requests that a Region serves, and those that a Deny stops there.
    fn decide(&self, region: &str) -> [BTreeSet<Probe>; 2] {
        let [mut served, mut denied] = [(); 2].map(|()| BTreeSet::new());
        let Some((key, has_alias)) = self.copies.get(region) else {
            return [served, denied];
        };
        let parse = |kind, text: &Value| Policy::parse(kind, &text.to_string()).unwrap();
        let key_policy = parse(PolicyKind::Key, &key.policy);
        let account = ACCOUNT.parse().unwrap();
        for user in USERS {
            let named = self.users[user].iter().map(|(name, text)| NamedPolicy {
                name: name.clone(),
                policy: Arc::new(parse(PolicyKind::Identity, text)),
            });
            let mut caller = Caller::bare(Principal::User(UserPrincipal {
                account,
                path: "/".into(),
                name: user.into(),
                id: String::new(),
            }));
            caller.permissions = Permissions::Policies(named.collect());
            for (action, number) in ACTIONS
                .iter()
                .flat_map(|it| (0..CONTEXTS.len()).map(|at| (*it, at)))
            {
                let mut context = Context::default();
                caller.describe(&mut context);
                context.add("aws:RequestedRegion", region);
                context.set("kms:ResourceAliases", has_alias.then(|| ALIAS.into()));
                context.set(
                    "aws:ResourceTag/data",
                    key.tags.get("data").map(|it| it.as_str().into()),
                );
                for (name, value) in CONTEXTS[number] {
                    context.add(&format!("kms:EncryptionContext:{name}"), *value);
                    context.add("kms:EncryptionContextKeys", *name);
                }
                let request = Request {
                    caller: &caller,
                    action: &format!("kms:{action}"),
                    target: Target::Guarded(Guarded {
                        arn: &arn(region),
                        owner: account,
                        policy_name: "default",
                        policy: Some(&key_policy),
                        grants: &NoGrants,
                    }),
                    context: &context,
                };
                let decision = kms_policy::evaluate(&request);
                let has_grant = action.ends_with("crypt")
                    && key
                        .grants
                        .iter()
                        .any(|it| it["GranteePrincipal"] == user_arn(user));
                let is_usable = key.state == "Enabled" || action == "DisableKey";
                if decision.findings.deny.is_some() {
                    denied.insert((user, action, number));
                } else if (decision.is_allowed() || has_grant) && is_usable {
                    served.insert((user, action, number));
                }
            }
        }
        [served, denied]
    }

    fn deployment(&self) -> Deployment {
        let model = |region: &str| {
            let mut model = RegionModel {
                identity_sequence: Some(1),
                ..RegionModel::default()
            };
            let regional = model.accounts.entry(ACCOUNT.parse().unwrap()).or_default();
            if let Some((key, has_alias)) = self.copies.get(region) {
                regional.keys.insert(KEY.parse().unwrap(), key.clone());
                regional
                    .aliases
                    .extend(has_alias.then(|| (ALIAS.into(), KEY.parse().unwrap())));
            }
            for (name, policies) in self.users.clone() {
                let identity = Identity {
                    inline_policies: policies,
                    ..Identity::default()
                };
                model.identities.insert(user_arn(&name), identity);
            }
            (region.parse().unwrap(), model)
        };
        Deployment([HOME, OTHER].map(model).into())
    }

    /// Returns the steps that `status --if-lost` prints.
    fn plan(&self, recorded: &BTreeSet<Probe>) -> Vec<Step> {
        let deployment = self.deployment();
        let lost: Region = HOME.parse().unwrap();
        let mut found = Forecast::default();
        found.add_replica_gaps(&deployment, &lost, "");
        let key = KEY.parse().unwrap();
        let change = match self.copies.get(OTHER) {
            None => Some(Change::Replica { key }),
            Some((it, _)) => (it.state != "Enabled").then(|| Change::Enable {
                key,
                state: it.state.clone(),
            }),
        };
        let mut wanted = found.wanted();
        wanted.extend(change.map(|change| WantedChange {
            key: arn(OTHER).parse().unwrap(),
            cause: Cause::KeyState,
            change,
        }));
        let tested = deployment.tested();
        let mut grouper = Grouper::new(&tested, usize::MAX);
        for (user, action, number) in recorded {
            let context = BTreeMap::from_iter(CONTEXTS[*number].iter().copied());
            let record = json!({
                "eventSource": "kms.amazonaws.com",
                "eventName": action,
                "userIdentity": { "type": "IAMUser", "arn": user_arn(user) },
                "requestParameters": { "keyId": KEY, "encryptionContext": context },
                "resources": [{ "ARN": arn(HOME) }],
            });
            grouper.add_line(record.to_string().as_bytes());
        }
        let planned = forecast(
            &deployment,
            &lost,
            &grouper.finish(),
            &Sessions::default(),
            &wanted,
        );
        assert_eq!(planned.counts.not_judged, 0, "{:?}", planned.not_judged);
        let of_callers = planned.fixes.into_iter().map(|it| it.step);
        planned
            .wanted
            .into_iter()
            .flatten()
            .chain(of_callers)
            .collect()
    }

    fn run(&mut self, step: &Step) {
        let words = shell_words::split(&step.commands.join(" ").replace("; }", " }")).unwrap();
        let has = |word: &str| words.iter().any(|it| it == word);
        let after = |flag: &str| {
            words
                .iter()
                .rposition(|it| it == flag)
                .map(|at| words[at + 1].as_str())
        };
        let json = |text: &str| serde_json::from_str::<Value>(text).unwrap();
        let policies = words.iter().filter_map(|it| it.strip_prefix("policy="));
        let mut policies = Vec::from_iter(policies.map(json));
        let puts_policy = ["replicate-key", "put-key-policy", "put-user-policy"]
            .into_iter()
            .any(has);
        let policy = policies.pop_if(|_| puts_policy);
        if policies.iter().any(|required| {
            self.copies
                .get(OTHER)
                .is_none_or(|it| it.0.policy != *required)
        }) {
            return;
        }
        let tags = after("--tags").map(json).unwrap_or(json!([]));
        let tags = tags.as_array().unwrap().iter();
        let tags = tags.map(|it| {
            ["TagKey", "TagValue"]
                .map(|name| it[name].as_str().unwrap().to_owned())
                .into()
        });
        if has("replicate-key") {
            let key = Key {
                policy: policy.unwrap(),
                tags: tags.collect(),
                grants: Vec::new(),
                ..self.copies[HOME].0.clone()
            };
            self.copies.entry(OTHER).or_insert((key, false));
        } else if has("put-user-policy") {
            let policies = self.users.get_mut(after("--user-name").unwrap()).unwrap();
            policies.insert(after("--policy-name").unwrap().into(), policy.unwrap());
        } else if let Some((key, has_alias)) =
            self.copies.get_mut(OTHER).filter(|_| !words.is_empty())
        {
            match () {
                () if has("put-key-policy") => key.policy = policy.unwrap(),
                () if has("enable-key") => key.state = "Enabled".into(),
                () if has("tag-resource") => key.tags.extend::<BTreeMap<_, _>>(tags.collect()),
                () if has("create-alias") => *has_alias = true,
                () => key.grants.push(json(after("--cli-input-json").unwrap())),
            }
        }
    }
}

#[test]
fn no_step_opens_or_closes_anything_else_and_most_callers_get_a_fix() {
    // Failing callers, those who get a fix, and the kinds of command.
    let seen = RefCell::new((0, 0, BTreeSet::new()));
    let cases = Just(()).prop_perturb(|(), mut rng| {
        let chosen = Vec::from_iter((0..6).map(|_| rng.next_u32() as usize));
        (draw(rng), chosen)
    });
    proptest!(ProptestConfig::with_cases(600), |((mut world, chosen) in cases)| {
        let [at_home, _] = world.decide(HOME);
        let [before, denied] = world.decide(OTHER);
        let usual = Vec::from_iter(at_home.iter().filter(|it| it.1 != "DisableKey"));
        let recorded = chosen.iter().filter_map(|it| Some(**usual.get(it.checked_rem(usual.len())?)?));
        let recorded = BTreeSet::from_iter(recorded);
        let steps = world.plan(&recorded);
        let mut after = before.clone();
        // A person may run only some steps, in any order, and a script may stop after any.
        let first = world.clone();
        let alone = steps.iter().map(|it| (true, it));
        let reversed = steps.iter().rev().enumerate().map(|(at, it)| (at == 0, it));
        let in_order = steps.iter().enumerate().map(|(at, it)| (at == 0, it));
        for (starts_anew, step) in alone.chain(reversed).chain(in_order) {
            if starts_anew {
                world = first.clone();
            }
            world.run(step);
            [after, _] = world.decide(OTHER);
            let closed = Vec::from_iter(before.difference(&after));
            let opened = Vec::from_iter(after.difference(&before).filter(|it| !at_home.contains(it)));
            prop_assert!(closed.is_empty() && opened.is_empty(), "closed {closed:?}, opened {opened:?} by {step:?}");
        }
        prop_assert_eq!(&world.decide(HOME)[0], &at_home);
        let is_withheld = steps.iter().any(|it| it.commands.is_empty());
        prop_assert!(is_withheld || recorded.is_subset(&after), "{:?} still fail: {steps:?}", &recorded - &after);

        let (failing, fixed, kinds) = &mut *seen.borrow_mut();
        let [_, denied_now] = world.decide(OTHER);
        for user in USERS {
            let own = BTreeSet::from_iter(recorded.iter().filter(|it| it.0 == user && !before.contains(it)).copied());
            let is_denied = !own.is_disjoint(&denied) || denied.is_empty() && !own.is_disjoint(&denied_now);
            if !own.is_empty() && !is_denied {
                *failing += 1;
                *fixed += u32::from(own.is_subset(&after));
            }
        }
        let commands = String::from_iter(steps.iter().flat_map(|it| it.commands.clone()));
        let all = ["replicate-key", "put-key-policy", "put-user-policy", "enable-key", "tag-resource", "create-alias", "create-grant"];
        kinds.extend(all.into_iter().filter(|it| commands.contains(it)));
    });
    let (failing, fixed, kinds) = seen.into_inner();
    assert_eq!(kinds.len(), 7, "{kinds:?}");
    assert!(
        failing > 500 && fixed * 10 >= failing * 9,
        "{fixed} of {failing}"
    );
}
