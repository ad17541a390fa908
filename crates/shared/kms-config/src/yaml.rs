//! Reads YAML within limits.

use granit_parser::{Event, Parser, ScalarStyle, ScanError, StrInput};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const MAX_FILE_BYTES: usize = 1 << 20;
/// The limit for the values in memory, including the copies for anchors and aliases.
const MAX_EXPANDED_BYTES: usize = 8 << 20;
const BYTES_PER_VALUE: usize = 64;

/// How names, scalars and tags are read.
#[derive(Clone, Copy, PartialEq)]
pub enum Dialect {
    /// Scalars stay text, because hex digits can look like a number. Names become lower case.
    Seed,
    /// Scalars have types, and a short form such as `!Ref Key` becomes `{"!Ref": "Key"}`.
    CloudFormation,
}

/// No variant quotes the file, which has key material.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum YamlError {
    #[error("a YAML file may have at most 1 MiB")]
    TooLarge,
    #[error("line {0}: the nesting exceeds {1} levels")]
    TooDeep(usize, usize),
    #[error("line {0}: the values and YAML aliases expand to over 8 MiB; use fewer")]
    TooManyValues(usize),
    #[error("line {0}: a field's name is repeated or is no text; check the indentation")]
    FieldName(usize),
    #[error("line {0}: a YAML alias or merge needs a complete value; write the fields out")]
    Alias(usize),
    #[error("line {0}: the file has a second YAML document; merge them")]
    SecondDocument(usize),
    #[error("line {}: invalid YAML: {}", .0.marker().line(), .0.info().escape_debug())]
    Syntax(#[from] ScanError),
}

/// Parses a file that has one document.
pub fn parse(text: &str, dialect: Dialect) -> Result<Value, YamlError> {
    if text.len() > MAX_FILE_BYTES {
        return Err(YamlError::TooLarge);
    }
    let mut reader = YamlReader {
        parser: Parser::new_from_str(text),
        dialect,
        anchors: BTreeMap::new(),
        bytes: 0,
        line: 1,
    };
    let document = reader.next_value(0)?;
    while let Some(further) = reader.next_value(0)? {
        if !further.is_null() {
            return Err(YamlError::SecondDocument(reader.line));
        }
    }
    Ok(document.unwrap_or_default())
}

struct YamlReader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    dialect: Dialect,
    anchors: BTreeMap<usize, Value>,
    bytes: usize,
    line: usize,
}

impl YamlReader<'_> {
    /// Returns `None` at the end of a list, a mapping or the file.
    fn next_value(&mut self, depth: usize) -> Result<Option<Value>, YamlError> {
        let Some((event, span)) = self.parser.next_event().transpose()? else {
            return Ok(None);
        };
        self.line = span.start.line();
        self.count(&Value::Null, depth)?;
        let mut value = match &event {
            Event::StreamEnd { .. } | Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                return Ok(None);
            }
            Event::Scalar {
                value: text,
                style,
                tag,
                ..
            } => {
                let is_typed = self.dialect == Dialect::CloudFormation;
                let text: &str = text;
                match text {
                    _ if !matches!(style, ScalarStyle::Plain { .. }) => text.into(),
                    "" | "~" | "null" | "Null" | "NULL" => Value::Null,
                    _ if !is_typed || tag.as_ref().is_some_and(|it| it.suffix() == "str") => {
                        text.into()
                    }
                    "true" | "True" | "TRUE" => true.into(),
                    "false" | "False" | "FALSE" => false.into(),
                    _ => text.parse().map_or_else(|_| text.into(), Value::Number),
                }
            }
            Event::SequenceStart { .. } => {
                let items = std::iter::from_fn(|| self.next_value(depth + 1).transpose());
                items.collect::<Result<_, _>>()?
            }
            Event::MappingStart { .. } => self.mapping(depth + 1)?,
            Event::Alias { anchor_id, .. } => {
                let value = self.anchors.get(anchor_id).cloned();
                let value = value.ok_or(YamlError::Alias(self.line))?;
                self.count(&value, depth)?;
                return Ok(Some(value));
            }
            _ => return self.next_value(depth),
        };
        let short_form = event.tag().filter(|it| it.handle() == "!");
        if let Some(tag) = short_form.filter(|_| self.dialect == Dialect::CloudFormation) {
            value = json!({ format!("!{}", tag.suffix()): value });
        }
        if let Some(anchor) = event.anchor_id() {
            self.count(&value, depth)?;
            self.anchors.insert(anchor, value.clone());
        }
        Ok(Some(value))
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, YamlError> {
        let mut fields = Map::new();
        while let Some(name) = self.next_value(depth)? {
            let name = match name {
                Value::String(name) if self.dialect == Dialect::Seed => Some(name.to_lowercase()),
                Value::String(name) => Some(name),
                Value::Number(_) | Value::Bool(_) => Some(name.to_string()),
                _ => None,
            };
            let name = name.filter(|it| !fields.contains_key(it));
            let name = name.ok_or(YamlError::FieldName(self.line))?;
            fields.insert(name, self.next_value(depth)?.unwrap_or_default());
        }
        for merged in items(&fields.remove("<<").unwrap_or_default()) {
            for (name, value) in merged.as_object().ok_or(YamlError::Alias(self.line))? {
                fields.entry(name).or_insert_with(|| value.clone());
            }
        }
        Ok(fields.into())
    }

    fn count(&mut self, value: &Value, depth: usize) -> Result<(), YamlError> {
        self.bytes += BYTES_PER_VALUE + value.as_str().map_or(0, str::len);
        let max_depth = match self.dialect {
            Dialect::Seed => 32,
            Dialect::CloudFormation => 128,
        };
        match value {
            _ if depth > max_depth => Err(YamlError::TooDeep(self.line, max_depth)),
            _ if self.bytes > MAX_EXPANDED_BYTES => Err(YamlError::TooManyValues(self.line)),
            Value::Array(items) => items.iter().try_for_each(|it| self.count(it, depth + 1)),
            Value::Object(fields) => fields.iter().try_for_each(|(name, value)| {
                self.bytes += name.len();
                self.count(value, depth + 1)
            }),
            _ => Ok(()),
        }
    }
}

/// Returns the items of a list. A single value counts as a list of one.
pub fn items(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        single => std::slice::from_ref(single),
    }
}
