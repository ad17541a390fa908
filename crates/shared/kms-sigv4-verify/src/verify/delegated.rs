//! Verifies requests to other AWS services, such as S3, in a local cluster (docs/adr/0080).
//!
//! The service reduces its caller's request to a [`SignatureClaim`] and posts it to [`PATH`]. The
//! node, which has the signing keys, responds with a [`Verification`]. No key leaves the node.

use http::{header::AUTHORIZATION, request::Parts};
use kms_sigv4::{
    PathForm,
    canonical::{Canonical, string_to_sign},
    scope::Scope,
    sha256_hex,
};
use kms_types::{AccountId, Timestamp, percent};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

use super::{
    Authenticator, Claim, Credentials, Form, IamScopes, SignatureError, Unverified, Validity,
    covered_headers, is_signed, request_time, session_token,
};
use crate::claim::NAMES;

/// Takes an optional [`SignatureClaim`] as JSON, in a request that a service has signed.
pub const PATH: &str = "/local/verify-signature";
/// Headers that begin like these decide which key is used, and must be signed.
const SIGNED_PREFIXES: [&str; 3] = ["x-amz-target", "x-amz-server-side-", "x-amz-copy-source"];

/// A signature that has not been verified, and the text that it covers.
#[derive(Clone, Serialize, Deserialize)]
pub struct SignatureClaim {
    /// The claimed signer.
    pub access_key_id: String,
    /// The token of temporary credentials.
    pub session_token: Option<String>,
    /// The Region of the credential scope.
    pub region: String,
    service: String,
    time: Timestamp,
    string_to_sign: String,
    signature: String,
}

/// A node's response.
#[derive(Debug, Serialize, Deserialize)]
pub struct Verification {
    /// The Region's time, including the offset of its virtual clock.
    pub time: Timestamp,
    /// The signer's account, if the request had a claim.
    pub signer: Option<Result<AccountId, Rejection>>,
}

/// The reason why a claim is not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// The access key or the token does not exist.
    UnknownCredential,
    /// The signature is wrong.
    Mismatch,
    /// The session has ended.
    ExpiredToken,
    /// The Region has no signing key for this service (docs/adr/0033).
    NoSigningKey,
}

/// Returns whether `pair`, such as `X-Amz-Date=...`, is part of a presigned URL's signature.
pub fn is_signature_parameter(pair: &str) -> bool {
    NAMES.contains(&pair.split('=').next().unwrap_or_default())
}

impl SignatureClaim {
    /// Reads the signature of an S3 upload form, which covers the form's policy. `field` returns a
    /// field by its lowercase name. Returns `None` if the credential or the date is malformed.
    pub fn of_upload_form<'a>(field: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let mut credential = field("x-amz-credential")?.split('/');
        Some(Self {
            access_key_id: credential.next()?.to_owned(),
            session_token: field("x-amz-security-token").map(str::to_owned),
            region: credential.nth(1)?.to_owned(),
            service: "s3".to_owned(),
            time: Timestamp::parse_iso(field("x-amz-date")?)?,
            string_to_sign: field("policy").unwrap_or_default().to_owned(),
            signature: field("x-amz-signature").unwrap_or_default().to_owned(),
        })
    }

    /// Reads the signature of a request, and checks its form and date. The caller must check the
    /// body against `payload`, which is a hash or a marker such as `UNSIGNED-PAYLOAD`.
    pub fn read(head: &Parts, payload: &str, now: Timestamp) -> Result<Self, SignatureError> {
        let query = head.uri.query().unwrap_or_default();
        let select =
            |keep: fn(&&str) -> bool| query.split('&').filter(keep).collect::<Vec<_>>().join("&");
        // Unlike KMS, S3 accepts other `x-amz-` parameters in a presigned URL.
        let claim = match head.headers.contains_key(AUTHORIZATION) {
            true => Claim::read(head)?,
            false => Claim::of_query(&select(|pair| is_signature_parameter(pair)))?,
        };
        let headers = covered_headers(head)?;
        let names = headers.iter().map(|(name, _)| *name);
        let required = names.filter(|name| SIGNED_PREFIXES.iter().any(|it| name.starts_with(it)));
        if let Some(name) = required
            .chain(["host"])
            .find(|name| !is_signed(&claim, name))
        {
            return Err(SignatureError::UnsignedHeader { name: name.into() });
        }
        let time = request_time(&claim, &headers)?;
        if !time.text.starts_with(&*claim.scope.date) {
            return Err(SignatureError::ScopeDate {
                scope: claim.scope.date.into_owned(),
                request: time.text,
            });
        }
        // S3 encodes the path once, and all other services twice [SIGV4].
        let (path, path_form) = match claim.scope.service == "s3" {
            true => (percent::decode_lossy(head.uri.path()), PathForm::AsSent),
            false => (head.uri.path().to_owned(), PathForm::Normalized),
        };
        let covered = match claim.form {
            Form::Header => query.to_owned(),
            Form::Query(_) => select(|pair| !pair.starts_with("X-Amz-Signature=")),
        };
        let canonical = Canonical {
            method: head.method.as_str(),
            path: &path,
            query: &covered.replace('+', "%20"),
            headers,
            path_form,
        };
        let canonical = canonical.request(&claim.signed_headers, payload);
        let request = Unverified {
            string_to_sign: string_to_sign(&time.text, &claim.scope, &canonical),
            token: session_token(&claim, &head.headers)?,
            head,
            claim,
            api: (),
            time,
        };
        request.check_window(now)?;
        Ok(Self {
            access_key_id: request.claim.access_key_id.into_owned(),
            session_token: request.token,
            region: request.claim.scope.region.into_owned(),
            service: request.claim.scope.service.into_owned(),
            time: request.time.stamp,
            string_to_sign: request.string_to_sign,
            signature: hex::encode(request.claim.signature),
        })
    }

    /// Becomes the claim of the next chunk of an `aws-chunked` body.
    pub fn advance_to_chunk(&mut self, data: &[u8], signature: &str) {
        self.advance(
            "PAYLOAD",
            &format!("{}\n{}", sha256_hex(b""), sha256_hex(data)),
            signature,
        );
    }

    /// Becomes the claim of the trailer, whose lines each end in a line feed.
    pub fn advance_to_trailer(&mut self, trailer: &str, signature: &str) {
        self.advance("TRAILER", &sha256_hex(trailer.as_bytes()), signature);
    }

    fn advance(&mut self, kind: &str, hashes: &str, signature: &str) {
        let time = self.time.to_iso_basic();
        let scope = self.scope();
        let previous = &self.signature;
        self.string_to_sign =
            format!("AWS4-HMAC-SHA256-{kind}\n{time}\n{scope}\n{previous}\n{hashes}");
        self.signature = signature.to_owned();
    }

    fn scope(&self) -> Scope<'_> {
        Scope {
            date: self.time.format("%Y%m%d").into(),
            region: self.region.as_str().into(),
            service: self.service.as_str().into(),
        }
    }
}

impl Authenticator {
    /// Returns whether this node belongs to a local cluster.
    pub fn is_local(&self) -> bool {
        self.iam_scopes == IamScopes::Any
    }

    /// Returns the account of the signer.
    pub fn verify_claim(
        &self,
        claim: &SignatureClaim,
        credentials: &dyn Credentials,
    ) -> Result<AccountId, Rejection> {
        let known = credentials.credential(&claim.access_key_id, claim.session_token.as_deref());
        let known = known.ok_or(Rejection::UnknownCredential)?;
        let key = self.keys.key(
            &known.access_key_id,
            &known.secret,
            &claim.scope(),
            claim.time,
        );
        let expected = hex::encode(
            key.ok_or(Rejection::NoSigningKey)?
                .sign(&claim.string_to_sign),
        );
        if !bool::from(expected.as_bytes().ct_eq(claim.signature.as_bytes())) {
            return Err(Rejection::Mismatch);
        }
        match known.validity {
            Validity::Current => Ok(known.principal.account()),
            Validity::Over => Err(Rejection::ExpiredToken),
        }
    }
}
