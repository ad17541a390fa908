//! The canonical request and the string to sign.

use kms_types::percent;
use std::{
    borrow::{Borrow, Cow},
    fmt::Write,
};

use super::{ALGORITHM, scope::Scope, sha256_hex};

/// How the canonical path is made from the path on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathForm {
    /// Dot segments and repeated slashes are removed first: every service but S3.
    Normalized,
    /// The path as it is.
    AsSent,
}

/// Names in lower case, with their values in the order of arrival.
pub type Headers<'a> = [(&'a str, &'a [u8])];

/// Returns the values of the header `name`.
pub fn values<'a>(headers: &Headers<'a>, name: &str) -> impl Iterator<Item = &'a [u8]> {
    let named = headers.iter().filter(move |(other, _)| *other == name);
    named.map(|(_, value)| *value)
}

/// The parts of a request that a signature covers, borrowed from wherever they live.
///
/// `headers` holds lower-case names, each with its values in the order of arrival.
pub struct Canonical<'a> {
    /// The HTTP method.
    pub method: &'a str,
    /// The path as it is sent.
    pub path: &'a str,
    /// The query as it is sent, without the `?`.
    pub query: &'a str,
    /// All headers, with their names in lower case.
    pub headers: Vec<(&'a str, &'a [u8])>,
    /// How the path is canonicalized.
    pub path_form: PathForm,
}

impl Canonical<'_> {
    /// The canonical request [SIGV4]; bytes, because header values need not be UTF-8.
    pub fn request(&self, signed_headers: &[impl Borrow<str>], payload_sha256: &str) -> Vec<u8> {
        let mut out = Vec::with_capacity(512);
        for line in [
            self.method,
            &canonical_path(self.path, self.path_form),
            &canonical_query(self.query),
        ] {
            out.extend_from_slice(line.as_bytes());
            out.push(b'\n');
        }
        // In ascending order already: signers sort them, and the verifier refuses any other order.
        for name in signed_headers {
            self.push_header(name.borrow(), &mut out);
        }
        out.push(b'\n');
        out.extend_from_slice(signed_headers.join(";").as_bytes());
        out.push(b'\n');
        out.extend_from_slice(payload_sha256.as_bytes());
        out
    }

    fn push_header(&self, name: &str, out: &mut Vec<u8>) {
        out.extend_from_slice(name.as_bytes());
        for (index, value) in values(&self.headers, name).enumerate() {
            out.push(if index == 0 { b':' } else { b',' });
            push_collapsed(value, out);
        }
        out.push(b'\n');
    }
}

/// The string that is signed: algorithm, time, scope and the hash of the canonical request.
pub fn string_to_sign(time_iso_basic: &str, scope: &Scope<'_>, canonical_request: &[u8]) -> String {
    let hash = sha256_hex(canonical_request);
    let mut text = String::with_capacity(160);
    // A string takes everything.
    let _ = write!(text, "{ALGORITHM}\n{time_iso_basic}\n{scope}\n{hash}");
    text
}

/// Trims the value and turns each inner run of white space into one space.
fn push_collapsed(value: &[u8], out: &mut Vec<u8>) {
    let words = value
        .split(u8::is_ascii_whitespace)
        .filter(|word| !word.is_empty());
    for (index, word) in words.enumerate() {
        if index > 0 {
            out.push(b' ');
        }
        out.extend_from_slice(word);
    }
}

fn canonical_path(path: &str, form: PathForm) -> Cow<'static, str> {
    // That of every call of KMS.
    if path == "/" {
        return "/".into();
    }
    let path = match form {
        PathForm::Normalized => normalize_path(path),
        PathForm::AsSent => path.to_owned(),
    };
    // The path on the wire is encoded; the signature covers it encoded once more [SIGV4].
    let out = percent::encode_path(&path);
    if out.is_empty() {
        "/".into()
    } else {
        out.into()
    }
}

fn normalize_path(path: &str) -> String {
    let mut kept: Vec<&str> = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(kept.pop()),
            other => kept.push(other),
        }
    }
    let ends_open = !kept.is_empty() && ["/", "/.", "/.."].iter().any(|end| path.ends_with(end));
    format!("/{}{}", kept.join("/"), if ends_open { "/" } else { "" })
}

/// Pairs decoded, encoded again in one way, and sorted by name and then value.
fn canonical_query(query: &str) -> String {
    // That of every call that is not presigned.
    if query.is_empty() {
        return String::new();
    }
    let mut pairs: Vec<(String, String)> = query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .map(|(name, value)| (reencode(name), reencode(value)))
        .collect();
    pairs.sort();
    let joined: Vec<String> = pairs
        .into_iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    joined.join("&")
}

fn reencode(text: &str) -> String {
    // `~`, `%7e` and `%7E` are one character and must give one signature.
    percent::encode(percent::decode(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_trimmed_and_collapsed() {
        let mut out = Vec::new();
        push_collapsed(b"  a   b\t c ", &mut out);
        assert_eq!(out, b"a b c");
    }

    #[test]
    fn queries_have_one_spelling() {
        assert_eq!(canonical_query("b=%7e&a=1&a=%20&c"), "a=%20&a=1&b=~&c=");
        assert_eq!(canonical_query("x=%zz&y=%4"), "x=%25zz&y=%254");
    }

    #[test]
    fn dot_segments_are_removed_only_when_asked() {
        assert_eq!(
            canonical_path("/a/./b/../c//", PathForm::Normalized),
            "/a/c/"
        );
        assert_eq!(canonical_path("/a/./b", PathForm::AsSent), "/a/./b");
        assert_eq!(canonical_path("/../..", PathForm::Normalized), "/");
    }
}
