//! What the policies and grants of an account can tell apart. Calls that differ in nothing else are
//! one call to a twin, and what nothing tests need not be kept in the clear.

use kms_policy::{ConditionTest, Context, TestedOperand};
use kms_types::{Network, Region};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap, HashSet};
use wildmatch::WildMatch;

use crate::{
    account::{Account, IamName, Identity, Key, grantee},
    document,
    json::Lenient,
    traffic::Call,
};

const CONTEXT_PREFIX: &str = "kms:encryptioncontext:";
/// Hashing a part of a value takes time by the square of its length. No ARN is longer.
const MOST_VALUE_BYTES: usize = 2_048;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Tested {
    regions: Vec<Region>,
    /// Condition keys, in lower case.
    keys: HashSet<String>,
    /// By the name in an encryption context, in lower case.
    contexts: HashMap<String, Patterns>,
    /// For `aws:SourceArn`, which is taken from the encryption context.
    source_arns: Patterns,
    sessions: Patterns,
    #[serde(serialize_with = "serialize_networks")]
    networks: BTreeMap<String, Network>,
}

impl Eq for Tested {}

fn serialize_networks<S: Serializer>(
    networks: &BTreeMap<String, Network>,
    output: S,
) -> Result<S::Ok, S::Error> {
    output.collect_map(networks.keys().map(|text| (text, text)))
}

/// Equal for calls that no policy or grant tells apart.
#[derive(PartialEq, Eq, Hash, Serialize)]
pub struct CallClass(Call, Option<Vec<bool>>);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Patterns {
    /// Set if a policy compares the value as something other than text, so that any two may differ.
    is_typed: bool,
    /// In lower case: some operators ignore it.
    literals: HashSet<String>,
    /// Each with the text before its first wildcard, which rules most values out at once.
    wildcards: BTreeMap<String, (String, WildMatch)>,
}

impl Tested {
    pub fn by(account: &Account) -> Self {
        let regions = account.regions.keys().cloned().collect();
        Self::new(
            regions,
            &account.identities,
            account.documents(),
            account.keys(),
        )
    }

    pub(crate) fn new<'a>(
        regions: Vec<Region>,
        identities: &BTreeMap<String, Identity>,
        documents: impl Iterator<Item = &'a Value>,
        keys: impl Iterator<Item = &'a Key>,
    ) -> Self {
        let mut tested = Self {
            regions,
            ..Self::default()
        };
        let variables = variable_values(identities);
        for document in documents {
            let statements = document::statements(document).iter();
            for statement in statements.filter_map(|it| document::narrowed(it, &["kms"])) {
                document::principals(&statement, "AWS").for_each(|arn| tested.add_principal(arn));
                // No request is judged by a policy that the engine refuses.
                let block = statement.get("Condition");
                let version = document.text("Version");
                let policy = block.and_then(|it| document::policy_with_conditions(version, it));
                let tests = policy.iter().flat_map(|it| it.tests(0));
                tests.for_each(|it| tested.add_condition(it, &variables));
            }
        }
        keys.flat_map(|key| &key.grants)
            .for_each(|grant| tested.add_grant(grant));
        tested
    }

    fn add_principal(&mut self, arn: &str) {
        if let Some((_, session)) = arn
            .rsplit_once(['/', ':'])
            .filter(|_| arn.contains(":assumed-role/") || arn.contains(":aws:ec2-infrastructure:"))
        {
            self.sessions.add_pattern(session);
        }
    }

    fn add_condition(&mut self, test: ConditionTest<'_>, variables: &[Context]) {
        // No pattern tells which values match one that varies with the request.
        if test.variables().any(varies_with_request) {
            for input in document::inputs(test) {
                let patterns = match (input.strip_prefix(CONTEXT_PREFIX), input) {
                    (Some(name), _) => self.contexts.entry(name.to_owned()).or_default(),
                    (_, "aws:userid") => &mut self.sessions,
                    (_, "aws:sourcearn") => &mut self.source_arns,
                    _ => continue,
                };
                patterns.is_typed = true;
            }
        }
        // A value that matches by a variable without a known value is hashed, so that its call is
        // not reproduced and not judged.
        let none = Context::default();
        let variables = variables
            .iter()
            .filter(|_| test.variables().next().is_some());
        for operand in variables.chain([&none]).flat_map(|it| test.operands(it)) {
            match (test.key().strip_prefix(CONTEXT_PREFIX), test.key(), operand) {
                (Some(name), _, operand) => {
                    self.contexts
                        .entry(name.to_owned())
                        .or_default()
                        .add(operand);
                }
                (_, "aws:sourcearn", operand) => self.source_arns.add(operand),
                (_, "aws:userid", TestedOperand::Text(id) | TestedOperand::Pattern(id)) => {
                    let names = id.split(':').skip(1).filter(|name| *name != "*");
                    names.for_each(|name| self.sessions.add_pattern(name));
                }
                (_, _, TestedOperand::Network(network)) => {
                    self.networks.insert(network.to_string(), network);
                }
                (_, _, TestedOperand::Text(text)) => {
                    self.networks
                        .extend(text.parse().ok().map(|network| (text, network)));
                }
                (_, _, TestedOperand::Pattern(_) | TestedOperand::Typed) => {}
            }
        }
        self.keys
            .extend(test.variables().chain([test.key()]).map(str::to_owned));
    }

    fn add_grant(&mut self, grant: &Value) {
        self.add_principal(grantee(grant));
        let constraints = grant.at("Constraints");
        constraints
            .at("SourceArn")
            .texts()
            .for_each(|arn| self.source_arns.add_pattern(arn));
        for (name, value) in constraints.members().flat_map(|(_, pairs)| pairs.pairs()) {
            let patterns = self.contexts.entry(name.to_lowercase()).or_default();
            patterns.literals.insert(value.to_lowercase());
        }
    }

    /// Returns `true` if some policy tests the condition key, which is in lower case.
    pub(crate) fn tests(&self, key: &str) -> bool {
        self.keys.contains(key)
    }

    /// Equal only for values of an encryption context that have the same class in every Region.
    pub(crate) fn stand_in(&self, name: &str, value: &str) -> String {
        let mut stand_in = String::new();
        for patterns in self.patterns_for(name, value) {
            // Its class depends on the Region of the key.
            if self.regions.iter().any(|it| value.contains(it.as_str())) {
                return format!("={value}");
            }
            stand_in.push('+');
            stand_in.extend(patterns.matching(value).flat_map(|it| ["\0", it]));
        }
        stand_in
    }

    /// What policies and grants compare a value of an encryption context with.
    fn patterns_for(&self, name: &str, value: &str) -> impl Iterator<Item = &Patterns> {
        let is_source_arn = value.starts_with("arn:") && self.source_arns != Patterns::default();
        let by_name = self.contexts.get(&name.to_lowercase()).into_iter();
        by_name.chain(is_source_arn.then_some(&self.source_arns))
    }

    /// Removes the session name and the condition values that nothing tests.
    pub fn reduce(&self, call: &mut Call) {
        call.session
            .take_if(|name| self.sessions.matching(name).next().is_none());
        call.conditions.retain(|key, _| self.keys.contains(key));
    }

    /// Returns the class of a reduced call. With `keeps_values`, each encryption context has its
    /// own.
    pub fn class(&self, call: &Call, keeps_values: bool) -> CallClass {
        let mut class = call.clone();
        let in_networks = |address| {
            self.networks
                .values()
                .map(|network| network.contains(address))
                .collect()
        };
        let networks = class.source_ip.take().map(in_networks);
        for (name, value) in class.context.iter_mut().filter(|_| !keeps_values) {
            *value = self.class_of_value(name, value, &call.key.region);
        }
        CallClass(class, networks)
    }

    /// Equal for values of an encryption context that match the same, in `region` and in any other
    /// that a service may name in its place. Empty if they match nothing.
    fn class_of_value(&self, name: &str, value: &str, region: &Region) -> String {
        let mut class = String::new();
        for patterns in self.patterns_for(name, value) {
            for other in &self.regions {
                let moved = value.replace(region.as_str(), other.as_str());
                for pattern in patterns.matching(&moved) {
                    class.extend([other.as_str(), "\0", pattern, "\0"]);
                }
            }
        }
        class
    }

    /// A value of the same class, with digits of a hash for all characters that the class does not
    /// need.
    pub fn hashed(&self, name: &str, value: &str, region: &Region, salt: &[u8]) -> String {
        let digest = Sha256::new()
            .chain_update(salt)
            .chain_update(value)
            .finalize();
        let digits = hex::encode(digest);
        let class = self.class_of_value(name, value, region);
        let is_alike = |other: &str| self.class_of_value(name, other, region) == class;
        let whole = format!("#{digits:.12}");
        if is_alike(&whole) || value.len() > MOST_VALUE_BYTES {
            return whole;
        }
        // From the end, where what is particular to a value mostly stands.
        let mut hashed = value.to_owned();
        for ((at, character), digit) in value.char_indices().rev().zip(digits.chars().cycle()) {
            let mut tried = hashed.clone();
            tried.replace_range(at..at + character.len_utf8(), &digit.to_string());
            if is_alike(&tried) {
                hashed = tried;
            }
        }
        hashed
    }
}

impl Patterns {
    fn add(&mut self, operand: TestedOperand) {
        match operand {
            TestedOperand::Text(text) => drop(self.literals.insert(text.to_lowercase())),
            TestedOperand::Pattern(pattern) => self.add_pattern(&pattern),
            TestedOperand::Network(_) | TestedOperand::Typed => self.is_typed = true,
        }
    }

    fn add_pattern(&mut self, pattern: &str) {
        match pattern.split_once(['*', '?']) {
            None => drop(self.literals.insert(pattern.to_lowercase())),
            Some((start, _)) => drop(self.wildcards.insert(
                pattern.to_owned(),
                (start.to_owned(), WildMatch::new(pattern)),
            )),
        }
    }

    fn matching<'a>(&'a self, value: &'a str) -> impl Iterator<Item = &'a str> {
        let is_literal = self.is_typed || self.literals.contains(&value.to_lowercase());
        let literal = is_literal.then_some(value);
        let wildcards = self
            .wildcards
            .iter()
            .filter(|(_, (start, pattern))| value.starts_with(start) && pattern.matches(value));
        wildcards.map(|(text, _)| text.as_str()).chain(literal)
    }
}

/// Returns `true` for a policy variable whose value comes from the request or its key, and not from
/// the caller.
fn varies_with_request(variable: &str) -> bool {
    let of_caller = ["aws:principal", "aws:user", "aws:sourceidentity"];
    variable.starts_with("kms:")
        || variable.starts_with("aws:") && !of_caller.iter().any(|it| variable.starts_with(it))
}

/// Returns for each identity what policy variables stand for.
fn variable_values(identities: &BTreeMap<String, Identity>) -> Vec<Context> {
    let values = identities.iter().map(|(arn, identity)| {
        let mut values = Context::default();
        for (name, value) in &identity.tags {
            values.add(&format!("aws:PrincipalTag/{name}"), value.as_str());
        }
        values.add("aws:username", IamName::of(arn).name);
        values.add("aws:PrincipalArn", arn.as_str());
        values.add("aws:PrincipalAccount", IamName::of(arn).account);
        values
    });
    values.collect()
}
