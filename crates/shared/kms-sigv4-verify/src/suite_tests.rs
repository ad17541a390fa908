//! SigV4 test vectors in header and query form: canonical request, string to sign and signature of
//! every case.
//!
//! The cases in `botocore_cases.json` always run; `tests/tools/sigv4_cases.py` writes them with
//! botocore's signer. AWS's published suite is not part of the repository. The build script looks
//! for it, and its tests are reported as ignored when it is absent.

use kms_sigv4::{
    PathForm, SigningContext,
    canonical::{Canonical, string_to_sign},
    sha256_hex,
    sign::{authorization, request_key},
};
use std::{collections::BTreeMap, fs, path::Path};

use kms_types::Timestamp;
use serde::Deserialize;

use super::{
    authorization::Authorization,
    claim::{Claim, Form},
};

/// The directory of the published suite, from `MERIDIAN_SIGV4_SUITE`.
const SUITE: &str = env!("SIGV4_SUITE");
const MIN_SUITE_CASES: usize = 38;
const MIN_BOTOCORE_CASES: usize = 16;

/// A request of the suite: raw text, because some targets are not legal in HTTP.
struct Raw {
    method: String,
    path: String,
    query: String,
    headers: Vec<(String, String)>,
    body: String,
}

impl Raw {
    fn parse(text: &str) -> Self {
        let (head, body) = text.split_once("\n\n").unwrap_or((text, ""));
        let mut lines = head.lines();
        let first = lines.next().unwrap();
        let (method, rest) = first.split_once(' ').unwrap();
        let (target, _) = rest.rsplit_once(" HTTP/1.1").unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut headers: Vec<(String, String)> = Vec::new();
        for line in lines.filter(|line| !line.is_empty()) {
            if line.starts_with(' ') {
                headers.last_mut().unwrap().1.push_str(&format!("\n{line}"));
            } else {
                let (name, value) = line.split_once(':').unwrap();
                headers.push((name.to_ascii_lowercase(), value.into()));
            }
        }
        Self {
            method: method.into(),
            path: path.into(),
            query: query.into(),
            headers,
            body: body.into(),
        }
    }

    fn canonical(&self, path_form: PathForm) -> Canonical<'_> {
        let listed = self
            .headers
            .iter()
            .filter(|(name, _)| name != "authorization");
        let headers = listed
            .map(|(name, value)| (name.as_str(), value.as_bytes()))
            .collect();
        Canonical {
            method: &self.method,
            path: &self.path,
            query: &self.query,
            headers,
            path_form,
        }
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(other, _)| other == name)
            .map(|(_, value)| value.as_str())
    }
}

/// A case in the layout of the published suite.
#[derive(Deserialize)]
struct Case {
    name: String,
    context: serde_json::Value,
    files: BTreeMap<String, String>,
}

impl Case {
    fn read(dir: &Path) -> Self {
        let name = |path: &Path| path.file_name().unwrap().to_string_lossy().into_owned();
        let files: BTreeMap<String, String> = fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .map(|path| (name(&path), fs::read_to_string(&path).unwrap()))
            .collect();
        Self {
            name: name(dir),
            context: serde_json::from_str(&files["context.json"]).unwrap(),
            files,
        }
    }

    fn file(&self, name: &str) -> String {
        self.files[name].replace("\r\n", "\n")
    }

    fn text(&self, pointer: &str) -> &str {
        self.context
            .pointer(pointer)
            .and_then(|v| v.as_str())
            .unwrap_or_default()
    }

    fn flag(&self, name: &str) -> bool {
        self.context
            .get(name)
            .and_then(|v| v.as_bool())
            .unwrap_or(false)
    }

    fn signing(&self) -> SigningContext {
        SigningContext {
            region: self.text("/region").into(),
            service: self.text("/service").into(),
            time: Timestamp::parse_iso(self.text("/timestamp")).unwrap(),
            path_form: if self.flag("normalize") {
                PathForm::Normalized
            } else {
                PathForm::AsSent
            },
        }
    }
}

fn suite_cases() -> Vec<Case> {
    let entries = fs::read_dir(SUITE).unwrap_or_else(|error| panic!("{SUITE}: {error}"));
    let cases: Vec<Case> = entries
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.join("context.json").is_file())
        .map(|dir| Case::read(&dir))
        .collect();
    assert!(
        cases.len() >= MIN_SUITE_CASES,
        "{SUITE} has only {} cases",
        cases.len()
    );
    cases
}

fn botocore_cases() -> Vec<Case> {
    let cases: Vec<Case> = serde_json::from_str(include_str!("botocore_cases.json")).unwrap();
    assert!(
        cases.len() >= MIN_BOTOCORE_CASES,
        "only {} cases",
        cases.len()
    );
    cases
}

#[test]
#[cfg_attr(not(sigv4_suite), ignore = "set MERIDIAN_SIGV4_SUITE to AWS's suite")]
fn signed_requests_of_the_suite_verify() {
    check_signed(suite_cases());
}

#[test]
fn signed_requests_of_botocore_verify() {
    check_signed(botocore_cases());
}

#[test]
#[cfg_attr(not(sigv4_suite), ignore = "set MERIDIAN_SIGV4_SUITE to AWS's suite")]
fn bare_requests_of_the_suite_are_signed_alike() {
    check_signer(suite_cases());
}

#[test]
fn bare_requests_of_botocore_are_signed_alike() {
    check_signer(botocore_cases());
}

#[test]
#[cfg_attr(not(sigv4_suite), ignore = "set MERIDIAN_SIGV4_SUITE to AWS's suite")]
fn presigned_requests_of_the_suite_verify() {
    check_presigned(suite_cases());
}

#[test]
fn presigned_requests_of_botocore_verify() {
    check_presigned(botocore_cases());
}

/// Cargo cannot watch a missing directory without compiling this crate on every run, so it does not
/// notice a suite that appears after the build.
#[test]
fn the_suite_is_ignored_only_while_it_is_absent() {
    assert_eq!(
        cfg!(sigv4_suite),
        Path::new(SUITE).is_dir(),
        "{SUITE} appeared after the build: run `touch crates/shared/kms-sigv4-verify/build.rs`"
    );
}

/// The verifier's way: from the signed request to its canonical form and signature.
fn check_signed(cases: Vec<Case>) {
    for case in cases {
        let raw = Raw::parse(&case.file("header-signed-request.txt"));
        let claim = Authorization::parse(raw.header("authorization").unwrap()).unwrap();
        let signing = case.signing();
        let request = raw
            .canonical(signing.path_form)
            .request(&claim.signed_headers, &sha256_hex(raw.body.as_bytes()));
        assert_eq!(
            String::from_utf8_lossy(&request),
            case.file("header-canonical-request.txt"),
            "{}",
            case.name
        );
        let text = string_to_sign(raw.header("x-amz-date").unwrap(), &claim.scope, &request);
        assert_eq!(
            text,
            case.file("header-string-to-sign.txt"),
            "{}",
            case.name
        );
        let signature =
            request_key(case.text("/credentials/secret_access_key"), &claim.scope).sign(&text);
        assert_eq!(
            hex::encode(signature),
            case.file("header-signature.txt").trim(),
            "{}",
            case.name
        );
        assert_eq!(signature, claim.signature, "{}", case.name);
    }
}

/// The signer's way: from the bare request to the suite's `Authorization` header.
fn check_signer(cases: Vec<Case>) {
    for case in cases {
        let mut raw = Raw::parse(&case.file("request.txt"));
        let signing = case.signing();
        let payload = sha256_hex(raw.body.as_bytes());
        raw.headers
            .push(("x-amz-date".into(), signing.time.to_iso_basic()));
        if case.flag("sign_body") {
            raw.headers
                .push(("x-amz-content-sha256".into(), payload.clone()));
        }
        let token = case.text("/credentials/token");
        if !token.is_empty() && !case.flag("omit_session_token") {
            raw.headers
                .push(("x-amz-security-token".into(), token.into()));
        }
        let id = case.text("/credentials/access_key_id");
        let secret = case.text("/credentials/secret_access_key");
        let made = authorization(
            &raw.canonical(signing.path_form),
            &payload,
            id,
            secret,
            &signing,
        );
        let expected = Raw::parse(&case.file("header-signed-request.txt"));
        assert_eq!(
            Some(made.as_str()),
            expected.header("authorization"),
            "{}",
            case.name
        );
    }
}

/// The presigned form: what is claimed, what of the query the signature covers, and the signature.
fn check_presigned(cases: Vec<Case>) {
    for case in cases {
        let raw = Raw::parse(&case.file("query-signed-request.txt"));
        let claim =
            Claim::of_query(&raw.query).unwrap_or_else(|error| panic!("{}: {error}", case.name));
        let Form::Query(presigned) = &claim.form else {
            panic!("{}", case.name)
        };
        let expires = case.context["expiration_in_seconds"].as_u64().unwrap();
        assert_eq!(presigned.expires_s, expires, "{}", case.name);
        assert_eq!(
            presigned.date,
            case.signing().time.to_iso_basic(),
            "{}",
            case.name
        );
        let token = case.text("/credentials/token");
        assert_eq!(
            presigned.token.as_deref().unwrap_or_default(),
            token,
            "{}",
            case.name
        );
        assert_eq!(
            claim.access_key_id,
            case.text("/credentials/access_key_id"),
            "{}",
            case.name
        );
        // Two cases add the token after signing, as some services want it. Here a token is always
        // covered, so such a request is a mismatch; the suite's form of it is made by leaving the
        // token out.
        let covered: Vec<&str> = presigned.covered_query.split('&').collect();
        let is_token = |pair: &&str| {
            case.flag("omit_session_token") && pair.starts_with("X-Amz-Security-Token=")
        };
        let query = covered
            .into_iter()
            .filter(|pair| !is_token(pair))
            .collect::<Vec<_>>()
            .join("&");
        let signed = Raw { query, ..raw };
        let names: Vec<&str> = claim.signed_headers.iter().map(AsRef::as_ref).collect();
        let payload = sha256_hex(signed.body.as_bytes());
        let request = signed
            .canonical(case.signing().path_form)
            .request(&names, &payload);
        let expected = case.file("query-canonical-request.txt");
        assert_eq!(String::from_utf8_lossy(&request), expected, "{}", case.name);
        let text = string_to_sign(&presigned.date, &claim.scope, &request);
        assert_eq!(text, case.file("query-string-to-sign.txt"), "{}", case.name);
        let signature =
            request_key(case.text("/credentials/secret_access_key"), &claim.scope).sign(&text);
        assert_eq!(
            hex::encode(signature),
            case.file("query-signature.txt").trim(),
            "{}",
            case.name
        );
        assert_eq!(signature, claim.signature, "{}", case.name);
    }
}
