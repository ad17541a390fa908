//! The published SigV4 test suite, header and query form: canonical request, string to sign and
//! signature of every case.
//!
//! The suite is not part of the repository; it is read from `../shared/vectors/sigv4` beside the
//! workspace.

use std::{fs, path::Path};

use kms_types::Timestamp;

use super::{
    PathForm, SigningContext,
    authorization::Authorization,
    canonical::{Canonical, string_to_sign},
    claim::{Claim, Form},
    sha256_hex,
    sign::{authorization, request_key},
};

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

struct Case {
    name: String,
    context: serde_json::Value,
    dir: std::path::PathBuf,
}

impl Case {
    fn file(&self, name: &str) -> String {
        fs::read_to_string(self.dir.join(name))
            .unwrap()
            .replace("\r\n", "\n")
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

fn cases() -> Vec<Case> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/vectors/sigv4");
    let Ok(entries) = fs::read_dir(&root) else {
        eprintln!("SKIPPED: no SigV4 suite at ../shared/vectors/sigv4 beside the workspace");
        return Vec::new();
    };
    let dirs = entries
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.join("context.json").is_file());
    let case = |dir: std::path::PathBuf| Case {
        name: dir.file_name().unwrap().to_string_lossy().into_owned(),
        context: serde_json::from_str(&fs::read_to_string(dir.join("context.json")).unwrap())
            .unwrap(),
        dir,
    };
    let cases: Vec<Case> = dirs.map(case).collect();
    assert!(
        cases.len() >= 38,
        "the suite is cut short: {} cases",
        cases.len()
    );
    cases
}

/// The verifier's way: from the signed request to its canonical form and signature.
#[test]
fn signed_requests_of_the_suite_verify() {
    for case in cases() {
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
#[test]
fn bare_requests_of_the_suite_are_signed_alike() {
    for case in cases() {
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
#[test]
fn presigned_requests_of_the_suite_verify() {
    for case in cases() {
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
