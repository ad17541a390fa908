//! What a request looks like to conditions: names to typed values. A name that does not apply is
//! absent.

use kms_types::Timestamp;
use smallvec::SmallVec;
use std::{cell::LazyCell, collections::BTreeMap, fmt, net::IpAddr};

use crate::keys;

/// The condition keys of one request. Names are case-insensitive.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Context {
    keys: BTreeMap<Name, Values>,
    /// Prefixes of the keys that AWS could have for this request and whose values are not known.
    unevaluated: Vec<Name>,
}

/// Where a decision gets the condition keys. It asks only for a condition or a variable of a
/// statement that applies, or for a grant; without such, they need not be gathered.
pub trait ContextSource {
    /// The same every time.
    fn context(&self) -> &Context;
}

impl ContextSource for Context {
    fn context(&self) -> &Context {
        self
    }
}

impl<F: FnOnce() -> Context> ContextSource for LazyCell<Context, F> {
    fn context(&self) -> &Context {
        self
    }
}

/// In lower case, as UTF-8. Every call has some twenty, and those of AWS need no allocation.
type Name = SmallVec<u8, 32>;

fn name(key: &str) -> Name {
    if !key.is_ascii() {
        return key.to_lowercase().into_bytes().into();
    }
    let mut name = Name::from(key.as_bytes());
    name.make_ascii_lowercase();
    name
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Values {
    values: SmallVec<Value, 1>,
    assumed: bool,
}

/// One value of a condition key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// Text, also ARNs and binary data in base64.
    Text(String),
    /// A whole number.
    Number(i64),
    /// A boolean.
    Bool(bool),
    /// A point in time.
    Time(Timestamp),
    /// An address.
    Ip(IpAddr),
}

impl Context {
    /// Adds a value to a key. Two names that differ only in case give one key with two values.
    pub fn add(&mut self, key: &str, value: impl Into<Value>) {
        self.keys
            .entry(name(key))
            .or_default()
            .values
            .push(value.into());
    }

    /// Adds the default of a member that the request left out: operators compare it, and `Null`
    /// sees it absent (section 9.7).
    pub fn add_assumed(&mut self, key: &str, value: impl Into<Value>) {
        let values = Values {
            values: SmallVec::from([value.into()]),
            assumed: true,
        };
        self.keys.insert(name(key), values);
    }

    /// Replaces every value of a key.
    pub fn set(&mut self, key: &str, values: impl IntoIterator<Item = Value>) {
        let values = Values {
            values: values.into_iter().collect(),
            assumed: false,
        };
        self.keys.insert(name(key), values);
    }

    /// Declares that the keys starting with `prefix` may have values that are not known here,
    /// unless a value is added. A statement that uses such a key fails closed: an Allow does not
    /// apply and a Deny does (B3).
    pub fn mark_unevaluated(&mut self, prefix: &str) {
        self.unevaluated.push(name(prefix));
    }

    pub(crate) fn has_unevaluated_keys(&self) -> bool {
        !self.unevaluated.is_empty()
    }

    /// Returns whether a key, given in lower case, is neither known to be absent nor has a value.
    pub(crate) fn is_unevaluated(&self, key: &str) -> bool {
        let key = key.as_bytes();
        let mut prefixes = self.unevaluated.iter();
        prefixes.any(|prefix| key.starts_with(prefix)) && !self.keys.contains_key(key)
    }

    /// Every key, in lower case and in order, with its values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[Value])> {
        self.keys.iter().map(|(key, values)| {
            (
                str::from_utf8(key).unwrap_or_default(),
                values.values.as_slice(),
            )
        })
    }

    /// The values of a key given in lower case, empty when it is absent.
    pub(crate) fn values(&self, key: &str) -> &[Value] {
        self.keys
            .get(key.as_bytes())
            .map_or(&[], |values| values.values.as_slice())
    }

    /// What the `Null` operator asks: the request does not say, or says nothing.
    pub(crate) fn is_null(&self, key: &str) -> bool {
        let empty = |value: &Value| matches!(value, Value::Text(text) if text.is_empty());
        self.keys
            .get(key.as_bytes())
            .is_none_or(|values| values.assumed || values.values.iter().all(empty))
    }

    /// The value of a key, given in lower case, that has exactly one and may be a policy variable.
    pub(crate) fn single(&self, key: &str) -> Option<&Value> {
        match self.values(key) {
            [value] if !keys::is_multivalued(key) => Some(value),
            _ => None,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Number(number) => number.fmt(f),
            Self::Bool(value) => value.fmt(f),
            Self::Time(at) => f.write_str(&at.to_rfc3339()),
            Self::Ip(address) => address.fmt(f),
        }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<u32> for Value {
    fn from(number: u32) -> Self {
        Self::Number(number.into())
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<Timestamp> for Value {
    fn from(at: Timestamp) -> Self {
        Self::Time(at)
    }
}

impl From<IpAddr> for Value {
    fn from(address: IpAddr) -> Self {
        Self::Ip(address)
    }
}
