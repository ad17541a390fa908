//! Translates a seed file of local-kms. What cannot be obeyed is an error.

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_config::yaml::{self, Dialect, YamlError, items};
use kms_crypto::KeyMaterial;
use kms_types::{AliasName, KeyId, KeySpec};
use serde_json::Value;
use std::path::Path;

use super::{Seed, SeedKey, ignored};
use crate::conventions::key_ids::fixed_id;

/// Each list under `Keys`, and how the names of its specs begin.
const LISTS: [(&str, &str, &str); 4] = [
    ("symmetric", "aes", "SYMMETRIC"),
    ("symmetric", "hmac", "HMAC"),
    ("asymmetric", "rsa", "RSA"),
    ("asymmetric", "ecc", "ECC"),
];

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum LocalKmsError {
    #[error(transparent)]
    Yaml(#[from] YamlError),
    #[error(
        "expected `Keys` with a list of keys, or with the lists Symmetric.Aes, Symmetric.Hmac, \
         Asymmetric.Rsa and Asymmetric.Ecc; check the names and the indentation"
    )]
    Layout,
    #[error("key `{id:.40}`: {1}", id = .0.escape_debug().to_string())]
    Key(String, KeyProblem),
    #[error(
        "alias number {0} needs an AliasName that begins with `alias/`, and a TargetKeyId that is a \
         KeyId in this file"
    )]
    Alias(usize),
    #[error(
        "the field `{0}` would have no effect; correct its name or its indentation, or remove it"
    )]
    Field(String),
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum KeyProblem {
    #[error(
        "KeyId must be a UUID, or `mrk-` and 32 hex digits, because ciphertexts hold it in 16 \
         bytes; take one from `uuidgen`, and give the key its name under `Aliases`, or use \
         `meridian local emulate`, which translates words"
    )]
    Id,
    #[error("the KeyId is repeated; give each key its own")]
    Repeated,
    #[error("the KeySpec is unknown or belongs in another list; correct it or leave it out")]
    Spec,
    #[error(
        "BackingKeys must be hex strings of 32 bytes, or for HMAC of 28, 32, 48 or 64 to match \
         the KeySpec; `openssl rand -hex 32` makes one"
    )]
    BackingKeys,
    #[error(
        "PrivateKeyPem must be an unencrypted key in PKCS#8, PKCS#1 or SEC1, of a size or curve \
         that KMS has and that matches its list and KeySpec; write it after `PrivateKeyPem: |`"
    )]
    PrivateKey,
    #[error("set Metadata.KeyUsage to a usage of {0}")]
    Usage(KeySpec),
    #[error("Origin must be AWS_KMS, or EXTERNAL for a symmetric key with at most one backing key")]
    Origin,
    #[error("only AES keys of the origin AWS_KMS rotate automatically; remove NextKeyRotation")]
    Rotation,
    #[error("Enabled must be true or false, and KeyState must be Enabled or Disabled to match it")]
    State,
}

pub(super) fn is_yaml(path: &Path, text: &str) -> bool {
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    let begins_keys = |line: &str| {
        line.get(..5)
            .is_some_and(|it| it.eq_ignore_ascii_case("keys:"))
    };
    matches!(extension.to_str(), Some("yaml" | "yml" | "json")) || text.lines().any(begins_keys)
}

/// With `is_lenient`, an id may be any word.
pub(super) fn parse(source: &str, is_lenient: bool) -> Result<Seed, LocalKmsError> {
    let document = yaml::parse(source, Dialect::Seed)?;
    let entries = entries(&document).ok_or(LocalKmsError::Layout)?;
    if let Some(name) = ignored::field(source, &document, entries.iter().map(|it| it.1)) {
        return Err(LocalKmsError::Field(name));
    }
    let parse_id = |name: &str| match is_lenient && !name.is_empty() {
        true => Some(fixed_id(name)),
        false => name.to_lowercase().parse().ok(),
    };
    let mut keys: Vec<SeedKey> = Vec::new();
    for (family, entry) in entries {
        let name = text(entry, "keyid").unwrap_or_default();
        let refused = |problem| LocalKmsError::Key(name.to_owned(), problem);
        let id = parse_id(name).ok_or_else(|| refused(KeyProblem::Id))?;
        let key = key(id, family, entry).map_err(refused)?;
        match keys.iter().any(|it| it.id == key.id) {
            true => return Err(refused(KeyProblem::Repeated)),
            false => keys.push(key),
        }
    }
    for (number, alias) in (1..).zip(items(field(&document, "aliases"))) {
        // The target may be an ARN.
        let target = text(alias, "targetkeyid").and_then(|it| it.rsplit(":key/").next());
        let target = target.and_then(parse_id).map(|it| it.to_string());
        let name = text(alias, "aliasname").filter(|it| it.parse::<AliasName>().is_ok());
        match keys.iter_mut().find(|it| it.id == target).zip(name) {
            Some((key, name)) => key.aliases.push(name.to_owned()),
            None => return Err(LocalKmsError::Alias(number)),
        }
    }
    Ok(Seed {
        keys,
        is_local_kms: true,
        ..Seed::default()
    })
}

/// Returns each key with the prefix of its list's specs, which is empty in a flat list.
fn entries(document: &Value) -> Option<Vec<(&'static str, &Value)>> {
    let mut entries = Vec::new();
    match document.get("keys") {
        Some(Value::Object(groups)) => {
            for (group, lists) in groups.iter().filter(|it| !it.1.is_null()) {
                for (name, list) in lists.as_object()? {
                    let (.., family) = LISTS.iter().find(|it| it.0 == group && it.1 == name)?;
                    entries.extend(items(list).iter().map(|it| (*family, it)));
                }
            }
        }
        Some(flat) => entries.extend(items(flat).iter().map(|it| ("", it))),
        None => document.as_null()?,
    }
    Some(entries)
}

fn key(id: KeyId, family: &str, entry: &Value) -> Result<SeedKey, KeyProblem> {
    let constant = |name| text(entry, name).map(str::to_uppercase);
    let pem = text(entry, "privatekeypem");
    let named = constant("keyspec").or(constant("customermasterkeyspec"));
    let family = match (family, &named, pem) {
        ("", None, None) => "SYMMETRIC",
        _ => family,
    };
    let mut specs = KeySpec::ALL.iter().copied().filter(|spec| {
        spec.as_str().starts_with(family) && named.iter().all(|it| it == spec.as_str())
    });
    let first = specs.clone().next().ok_or(KeyProblem::Spec)?;
    let is_hmac = first.as_str().starts_with("HMAC");
    let is_symmetric = pem.is_none() && (is_hmac || first == KeySpec::SymmetricDefault);
    let backing = items(field(entry, "backingkeys"));
    let is_external = match constant("origin").as_deref() {
        None | Some("AWS_KMS") => false,
        Some("EXTERNAL") if is_symmetric && backing.len() <= 1 => true,
        Some(_) => return Err(KeyProblem::Origin),
    };
    // The other backing keys only decrypt the ciphertexts of local-kms, which have another format.
    let current = if is_hmac {
        backing.first()
    } else {
        backing.last()
    };
    let (material, problem) = match is_symmetric {
        true => (
            current.and_then(|it| hex::decode(it.as_str()?.trim()).ok()),
            KeyProblem::BackingKeys,
        ),
        false => (
            pem.filter(|it| it.contains("-----END ")).map(Vec::from),
            KeyProblem::PrivateKey,
        ),
    };
    let spec = match &material {
        Some(bytes) => specs.find(|it| KeyMaterial::import_any_format(*it, bytes).is_ok()),
        None => (is_external && backing.is_empty()).then_some(first),
    };
    let spec = spec.ok_or(problem)?;
    let usage = constant("keyusage").or(spec
        .as_str()
        .starts_with("ECC")
        .then(|| "SIGN_VERIFY".into()));
    let usage = match (usage, spec.usages()) {
        (None, [only]) => Some(only),
        (named, all) => all.iter().find(|it| Some(it.as_str()) == named.as_deref()),
    };
    let rotates = text(entry, "nextkeyrotation").is_some();
    if rotates && (is_external || spec != KeySpec::SymmetricDefault) {
        return Err(KeyProblem::Rotation);
    }
    let is_enabled = match (
        constant("enabled").as_deref(),
        constant("keystate").as_deref(),
    ) {
        (None, None) => None,
        (None | Some("TRUE"), None | Some("ENABLED")) => Some(true),
        (None | Some("FALSE"), None | Some("DISABLED")) => Some(false),
        _ => return Err(KeyProblem::State),
    };
    Ok(SeedKey {
        is_enabled,
        id: Some(id.to_string()),
        material: material.map(|it| STANDARD.encode(it)),
        spec: Some(spec.to_string()),
        usage: Some(usage.ok_or(KeyProblem::Usage(spec))?.to_string()),
        description: text(entry, "description").map(str::to_owned),
        is_external,
        rotates,
        ..SeedKey::default()
    })
}

/// The layouts differ in which fields are under `Metadata` or `Material`.
fn field<'a>(entry: &'a Value, name: &str) -> &'a Value {
    let places = [Some(entry), entry.get("metadata"), entry.get("material")];
    places
        .into_iter()
        .find_map(|it| it?.get(name))
        .unwrap_or(&Value::Null)
}

fn text<'a>(entry: &'a Value, name: &str) -> Option<&'a str> {
    field(entry, name)
        .as_str()
        .map(str::trim)
        .filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "2e9d4c70-81ab-4f35-9c6e-d07a3b5f1e48";
    const NESTED: &str = "\
Keys:
  Symmetric:
    Aes:
      - Metadata:
          KeyId: @id
        BackingKeys:
          - @hex
";

    fn filled(text: &str) -> String {
        text.replace("@id", ID)
            .replace("@hex", &"01".repeat(32))
            .replace("@old", &"ab".repeat(32))
    }

    fn one(fields: &str) -> Result<SeedKey, LocalKmsError> {
        Ok(
            parse(&filled(&format!("Keys: [{{KeyId: @id, {fields}}}]")), false)?
                .keys
                .remove(0),
        )
    }

    #[test]
    fn every_layout_and_spelling_gives_the_same_key() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let expected = [SeedKey {
            id: Some(ID.into()),
            aliases: vec!["alias/a".into()],
            material: Some(STANDARD.encode([1; 32])),
            spec: Some("SYMMETRIC_DEFAULT".into()),
            usage: Some("ENCRYPT_DECRYPT".into()),
            ..SeedKey::default()
        }];
        for keys in [
            NESTED,
            "Keys: [{Metadata: {KeyId: '@id', KeyManager: CUSTOMER}, BackingKeys: [@old, @hex]}]",
            "Version: 1\nKeys: [{KeyId: @id, Material: {BackingKeys: [@hex]}}]",
            "x-base: &x {KeyId: no, BackingKeys: [@hex]}\nKeys: [{<<: *x, KeyId: @id}]",
        ] {
            let text = filled(&format!(
                "{keys}\nAliases: [{{AliasName: alias/a, TargetKeyId: @id}}]\n"
            ));
            for text in [
                format!("\u{feff}{}", text.replace('\n', "\r\n")),
                format!("---\n{text}---\n"),
                text.to_lowercase(),
                text.to_uppercase().replace("ALIAS/A", "alias/a"),
                text,
            ] {
                std::fs::write(&file, &text).unwrap();
                assert_eq!(Seed::read(file.path()).unwrap().keys, expected, "{text}");
            }
        }
    }

    #[test]
    fn an_hmac_key_takes_its_first_backing_key() {
        let key = one("KeySpec: HMAC_256, BackingKeys: [@hex, @old]").unwrap();
        assert_eq!(key.material, Some(STANDARD.encode([1; 32])));
    }

    #[test]
    fn what_cannot_be_honored_is_refused() {
        for (fields, problem) in [
            ("BackingKeys: [abcd]", KeyProblem::BackingKeys),
            (
                "Origin: EXTERNAL, BackingKeys: [x]",
                KeyProblem::BackingKeys,
            ),
            (
                "Origin: EXTERNAL, BackingKeys: [@old, @hex]",
                KeyProblem::Origin,
            ),
            (
                "Origin: EXTERNAL, NextKeyRotation: 2030-01-01",
                KeyProblem::Rotation,
            ),
            (
                "BackingKeys: @hex, KeyState: PendingDeletion",
                KeyProblem::State,
            ),
            ("BackingKeys: @hex, Enabled: 0", KeyProblem::State),
            ("KeySpec: RSA_1024", KeyProblem::Spec),
            ("PrivateKeyPem: x", KeyProblem::PrivateKey),
            ("PrivateKeyPem: @hex", KeyProblem::PrivateKey),
            (
                "BackingKeys: @hex}, {KeyId: @id, BackingKeys: @old",
                KeyProblem::Repeated,
            ),
        ] {
            assert_eq!(one(fields), Err(LocalKmsError::Key(ID.into(), problem)));
        }
        for (text, error) in [
            (
                "Keys: [{KeyId: word}]",
                LocalKmsError::Key("word".into(), KeyProblem::Id),
            ),
            ("Keys: {Symetric: {Aes: []}}", LocalKmsError::Layout),
            ("services: {}", LocalKmsError::Layout),
            ("Keys:\nAliases: [{AliasName: a}]", LocalKmsError::Alias(1)),
            ("Keys:\nkeys:", YamlError::FieldName(2).into()),
            ("Keys:\n---\nx", YamlError::SecondDocument(3).into()),
        ] {
            assert_eq!(parse(text, false), Err(error));
        }
    }

    fn read(text: &str) -> Result<Seed, crate::error::Error> {
        let file = tempfile::Builder::new().suffix(".yaml").tempfile().unwrap();
        std::fs::write(&file, filled(text)).unwrap();
        Seed::read(file.path())
    }

    #[test]
    fn a_field_at_any_place_is_obeyed_or_refused() {
        let text = format!("{NESTED}Aliases:\n  - AliasName: alias/a\n    TargetKeyId: @id\n");
        assert_eq!(read(&text).unwrap().warnings, Vec::<String>::new());
        let lines = Vec::from_iter(text.lines());
        let mut accepted = 0;
        for at in 0..=lines.len() {
            for indent in 0..12 {
                for name in ["Alias", "Enabled", "Asymmetric"] {
                    let added = format!("{}{name}: false", " ".repeat(indent));
                    let changed = [&lines[..at], &[added.as_str()], &lines[at..]]
                        .concat()
                        .join("\n");
                    let Ok(seed) = read(&changed) else { continue };
                    assert!(name == "Enabled" && seed.keys[0].is_disabled(), "{changed}");
                    accepted += 1;
                }
            }
        }
        assert!(accepted > 2, "{accepted}");
    }

    #[test]
    fn a_no_break_space_and_a_file_without_keys_are_named() {
        for (at, _) in NESTED.match_indices(' ') {
            let text = format!("{}\u{a0}{}", &NESTED[..at], &NESTED[at + 1..]);
            let said = match read(&text) {
                Ok(seed) if seed.keys == read(NESTED).unwrap().keys => continue,
                Ok(seed) => seed.warnings.concat(),
                Err(error) => error.to_string(),
            };
            assert!(said.contains("no-break space"), "{text}: {said}");
        }
        for text in ["", "# none\n", "Keys:\n"] {
            assert!(read(text).unwrap().warnings[0].ends_with("has no keys"));
        }
    }

    #[test]
    fn an_emulator_takes_words_and_the_aliases_of_aws() {
        let text = "Keys: [{KeyId: a/b, BackingKeys: [@hex]}]\n\
            Aliases: [{AliasName: alias/aws/ssm, TargetKeyId: a/b}]";
        let seed = parse(&filled(text), true).unwrap();
        assert_eq!(seed.keys[0].id, Some(fixed_id("a/b").to_string()));
        assert_eq!(seed.keys[0].aliases, ["alias/aws/ssm"]);
    }

    #[test]
    fn size_nesting_and_aliases_are_limited() {
        let chain = |copies| {
            let link = |n| format!("&a{} [{}],", n + 1, format!("*a{n} ,").repeat(copies));
            format!("[&a0 x, {}]", String::from_iter((0..99).map(link)))
        };
        for (text, error) in [
            ("#".repeat(2 << 20), YamlError::TooLarge),
            ("- ".repeat(400_000), YamlError::TooDeep(1, 32)),
            (chain(1), YamlError::TooDeep(1, 32)),
            (chain(9), YamlError::TooManyValues(1)),
            ("&a [*a]".into(), YamlError::Alias(1)),
        ] {
            assert_eq!(yaml::parse(&text, Dialect::Seed), Err(error));
        }
        assert!(yaml::parse(&"[".repeat(900_000), Dialect::Seed).is_err());
    }
}
