pub mod delegated;

use http::{HeaderMap, header, request::Parts};
use kms_crypto::sigv4::SigningSecret;
use kms_sigv4::{
    PathForm,
    canonical::{Canonical, Headers, string_to_sign, values},
    scope::Scope,
    sha256_hex,
    sign::{header_list, request_key},
};
use kms_types::{Region, Timestamp, limits::SIGNATURE_WINDOW_MS};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::{
    Api, Authenticated, Credential, Credentials, SignatureError,
    claim::{Claim, Form},
    credential::Validity,
    service_caller,
    signing_key::SigningKeyCache,
};

/// The one verifier of requests of one Region; nothing else makes an [`Authenticated`].
pub struct Authenticator {
    region: Region,
    iam_scopes: IamScopes,
    keys: SigningKeyCache,
    /// Stands in for the secret of an unknown access key, so that the refusal costs what a mismatch
    /// costs.
    nobody: SigningSecret,
}

/// For which Regions IAM requests may be signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IamScopes {
    /// This one, and the one that AWS's programs name wherever they are.
    Usual,
    /// Any: programs that are given an endpoint name the Region that they work in. Only for local
    /// clusters, because every Region has the keys that sign for itself (docs/adr/0033).
    Any,
}

/// A request that is well-formed as far as its signature goes, and not verified yet.
#[derive(Debug)]
pub struct Unverified<'a, A = Api> {
    head: &'a Parts,
    claim: Claim<'a>,
    api: A,
    time: RequestTime,
    token: Option<String>,
    string_to_sign: String,
}

/// What HTTP/2 has for `host`. No header can have this name, so that it means nothing else in a
/// list of signed headers.
const AUTHORITY: &str = ":authority";

/// Headers that must be signed when they are sent; `host` always, and everything that a service
/// says about itself.
const SIGNED_IF_SENT: [&str; 5] = [
    "date",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-security-token",
    "x-amz-target",
];

impl Authenticator {
    /// A verifier for requests signed for `region`.
    pub fn new(region: Region) -> Self {
        let nobody = Zeroizing::new("no credential has this access key id".to_owned());
        Self {
            region,
            iam_scopes: IamScopes::Usual,
            keys: SigningKeyCache::default(),
            nobody: SigningSecret::whole(nobody),
        }
    }

    /// The same with other rules for IAM requests.
    pub fn with_iam_scopes(self, iam_scopes: IamScopes) -> Self {
        Self { iam_scopes, ..self }
    }

    /// Checks the signature over head and body against `now`, which is Region time (invariant B5).
    pub fn verify(
        &self,
        head: &Parts,
        body: &[u8],
        now: Timestamp,
        credentials: &dyn Credentials,
    ) -> Result<Authenticated<()>, SignatureError> {
        self.conclude(self.read(head, body)?, now, credentials)
    }

    /// Everything that needs neither the time nor a credential.
    pub fn read<'a>(&self, head: &'a Parts, body: &[u8]) -> Result<Unverified<'a>, SignatureError> {
        Unverified::read(head, body, |scope| self.check_scope(scope))
    }

    /// The rest: time, credential, signature, and what a service says about itself.
    pub fn conclude(
        &self,
        request: Unverified<'_>,
        now: Timestamp,
        credentials: &dyn Credentials,
    ) -> Result<Authenticated<()>, SignatureError> {
        // Before the signature, so that signing keys are derived and kept for the days of the
        // window only.
        request.check_window(now)?;
        let known = self.check_signature(&request, credentials)?;
        // Only who could sign learns that the session is over.
        if known.validity == Validity::Over {
            return Err(SignatureError::ExpiredToken);
        }
        let signed_by = request.claim.access_key_id.into_owned();
        let headers = &request.head.headers;
        let caller = service_caller::complete(known, signed_by, headers, credentials)?;
        Ok(Authenticated::new(caller, request.api))
    }

    fn check_scope(&self, scope: &Scope<'_>) -> Result<Api, SignatureError> {
        let api = Api::named(&scope.service).ok_or(SignatureError::Service)?;
        let own = scope.region == self.region.as_str();
        let usual = scope.region == Api::GLOBAL_REGION || self.iam_scopes == IamScopes::Any;
        if !(own || api == Api::Iam && usual) {
            return Err(SignatureError::Region);
        }
        Ok(api)
    }

    /// An unknown access key costs what a known one costs, but for the lookup itself.
    fn check_signature(
        &self,
        request: &Unverified<'_>,
        credentials: &dyn Credentials,
    ) -> Result<Credential, SignatureError> {
        let claim = &request.claim;
        let known = credentials.credential(&claim.access_key_id, request.token.as_deref());
        let (id, secret) = match &known {
            Some(Credential {
                access_key_id,
                secret,
                ..
            }) => (access_key_id.as_str(), secret),
            None => ("", &self.nobody),
        };
        let expected = self
            .keys
            .key(id, secret, &claim.scope, request.time.stamp)
            .ok_or(SignatureError::NotCheckedHere)?
            .sign(&request.string_to_sign);
        let equal = bool::from(expected.ct_eq(&claim.signature));
        match known {
            None => Err(SignatureError::UnknownCredential),
            Some(_) if !equal => Err(SignatureError::Mismatch),
            Some(credential) => Ok(credential),
        }
    }
}

/// Checks a request of another protocol, with credentials of its own, that is signed in its header
/// for `service` in any Region; the access key id that has signed it.
pub fn verify_for_service<'s>(
    head: &Parts,
    body: &[u8],
    service: &str,
    now: Timestamp,
    secret_of: impl FnOnce(&str) -> Option<&'s str>,
) -> Result<String, SignatureError> {
    let is_for_service = |scope: &Scope<'_>| {
        (scope.service == service)
            .then_some(())
            .ok_or(SignatureError::Service)
    };
    let request = Unverified::read(head, body, is_for_service)?;
    let claim = &request.claim;
    let Form::Header = claim.form else {
        return Err(SignatureError::CredentialForm);
    };
    request.check_window(now)?;
    let secret = secret_of(&claim.access_key_id).ok_or(SignatureError::UnknownCredential)?;
    let expected = request_key(secret, &claim.scope).sign(&request.string_to_sign);
    match bool::from(expected.ct_eq(&claim.signature)) {
        true => Ok(request.claim.access_key_id.into_owned()),
        false => Err(SignatureError::Mismatch),
    }
}

impl<'a, A> Unverified<'a, A> {
    fn read(
        head: &'a Parts,
        body: &[u8],
        check_scope: impl FnOnce(&Scope<'_>) -> Result<A, SignatureError>,
    ) -> Result<Self, SignatureError> {
        // Of several errors the client sees the first in this order;
        // docs/reference/compatibility.md lists it.
        let claim = Claim::read(head)?;
        let headers = covered_headers(head)?;
        check_signed_headers(&claim, &headers)?;
        let time = request_time(&claim, &headers)?;
        let api = check_scope(&claim.scope)?;
        if !time.text.starts_with(&*claim.scope.date) {
            return Err(SignatureError::ScopeDate {
                scope: claim.scope.date.into_owned(),
                request: time.text,
            });
        }
        let payload = payload_sha256(&headers, body)?;
        let token = session_token(&claim, &head.headers)?;
        let query = match &claim.form {
            Form::Header => head.uri.query().unwrap_or_default(),
            Form::Query(presigned) => &presigned.covered_query,
        };
        let canonical = Canonical {
            method: head.method.as_str(),
            path: head.uri.path(),
            query,
            headers,
            path_form: PathForm::Normalized,
        };
        let string_to_sign = string_to_sign(
            &time.text,
            &claim.scope,
            &canonical.request(&claim.signed_headers, &payload),
        );
        Ok(Self {
            head,
            claim,
            api,
            time,
            token,
            string_to_sign,
        })
    }

    /// Five minutes either way; a presigned request ends when it says.
    fn check_window(&self, now: Timestamp) -> Result<(), SignatureError> {
        let request = self.time.stamp;
        let life_ms = match &self.claim.form {
            Form::Header => SIGNATURE_WINDOW_MS,
            Form::Query(presigned) => presigned.expires_s * 1000,
        };
        if now.millis_since(request) > life_ms {
            return Err(match &self.claim.form {
                Form::Header => SignatureError::Expired { request, now },
                Form::Query(_) => SignatureError::PresignedExpired { request, now },
            });
        }
        if request.millis_since(now) > SIGNATURE_WINDOW_MS {
            return Err(SignatureError::NotYetCurrent { request, now });
        }
        Ok(())
    }
}

/// The token of temporary credentials: in the query of a presigned request, otherwise a header.
fn session_token(claim: &Claim<'_>, headers: &HeaderMap) -> Result<Option<String>, SignatureError> {
    let sent = headers.get("x-amz-security-token");
    match (&claim.form, sent) {
        (Form::Query(presigned), None) => Ok(presigned.token.clone()),
        (Form::Query(_), Some(_)) => Err(SignatureError::TwoCredentials),
        (Form::Header, None) => Ok(None),
        // A token that is no text belongs to no credential.
        (Form::Header, Some(value)) => Ok(Some(value.to_str().unwrap_or_default().to_owned())),
    }
}

/// The headers as sent, with `:authority` of HTTP/2 in the place of `host`, and what is there under
/// either name: clients of HTTP/2 sign the one or the other, and a proxy that speaks HTTP/1.1 to a
/// node sends `host` for both.
fn covered_headers(head: &Parts) -> Result<Vec<(&str, &[u8])>, SignatureError> {
    let mut headers = header_list(&head.headers);
    if let Some(authority) = head.uri.authority() {
        match head.headers.get(header::HOST) {
            None => headers.push(("host", authority.as_str().as_bytes())),
            Some(host) if host.as_bytes() == authority.as_str().as_bytes() => {}
            // One of the two would be covered by the signature, and the other could say anything.
            Some(_) => return Err(SignatureError::HostConflict),
        }
    }
    let hosts: Vec<&[u8]> = values(&headers, "host").collect();
    headers.extend(hosts.into_iter().map(|host| (AUTHORITY, host)));
    Ok(headers)
}

fn check_signed_headers(claim: &Claim<'_>, sent: &Headers<'_>) -> Result<(), SignatureError> {
    let count = |name: &str| values(sent, name).count();
    let by_service = sent
        .iter()
        .map(|(name, _)| *name)
        .filter(|name| name.starts_with(service_caller::PREFIX));
    let must = SIGNED_IF_SENT
        .iter()
        .copied()
        .filter(|name| count(name) > 0)
        .chain(["host"])
        .chain(by_service);
    for name in must {
        if !is_signed(claim, name) {
            return Err(SignatureError::UnsignedHeader { name: name.into() });
        }
    }
    // The canonical form joins repeated headers, while the code that reads them takes the first.
    for name in &claim.signed_headers {
        match count(name) {
            0 => {
                return Err(SignatureError::AbsentHeader {
                    name: name.to_string(),
                });
            }
            1 => {}
            _ => {
                return Err(SignatureError::DuplicateHeader {
                    name: name.to_string(),
                });
            }
        }
    }
    Ok(())
}

fn is_signed(claim: &Claim<'_>, name: &str) -> bool {
    claim
        .signed_headers
        .iter()
        .any(|signed| signed == name || (name == "host" && signed == AUTHORITY))
}

#[derive(Debug)]
struct RequestTime {
    text: String,
    stamp: Timestamp,
}

/// `x-amz-date`, else `date`, both signed if sent; in a presigned request the parameter
/// `X-Amz-Date`.
fn request_time(claim: &Claim<'_>, headers: &Headers<'_>) -> Result<RequestTime, SignatureError> {
    match &claim.form {
        Form::Header => header_time(headers),
        Form::Query(presigned) => {
            let invalid = || SignatureError::InvalidDate {
                value: presigned.date.chars().take(64).collect(),
            };
            let stamp = parse_basic(&presigned.date).ok_or_else(invalid)?;
            Ok(RequestTime {
                text: stamp.to_iso_basic(),
                stamp,
            })
        }
    }
}

fn header_time(headers: &Headers<'_>) -> Result<RequestTime, SignatureError> {
    let find = |name: &str| values(headers, name).next();
    let value = find("x-amz-date")
        .or_else(|| find("date"))
        .ok_or(SignatureError::MissingDate)?;
    let text = String::from_utf8_lossy(value);
    let stamp = parse_basic(&text).or_else(|| {
        if find("x-amz-date").is_none() {
            parse_http_date(&text)
        } else {
            None
        }
    });
    let invalid = || SignatureError::InvalidDate {
        value: text.chars().take(64).collect(),
    };
    // The string to sign has the basic form, whichever form the header has.
    let stamp = stamp.ok_or_else(invalid)?;
    Ok(RequestTime {
        text: stamp.to_iso_basic(),
        stamp,
    })
}

fn parse_basic(text: &str) -> Option<Timestamp> {
    let shape_ok = text.len() == 16 && text.ends_with('Z');
    if shape_ok {
        Timestamp::parse_iso(text)
    } else {
        None
    }
}

/// The `date` header's own form, for example `Tue, 03 Feb 2026 08:14:09 GMT` [RFC9110 §5.6.7].
fn parse_http_date(text: &str) -> Option<Timestamp> {
    let zoned = jiff::fmt::rfc2822::parse(text).ok()?;
    u64::try_from(zoned.timestamp().as_millisecond())
        .ok()
        .map(Timestamp::from_millis)
}

/// The body's hash; `x-amz-content-sha256`, if sent, must say the same. So unsigned and streaming
/// markers fail.
fn payload_sha256(headers: &Headers<'_>, body: &[u8]) -> Result<String, SignatureError> {
    let actual = sha256_hex(body);
    let all_equal = values(headers, "x-amz-content-sha256").all(|value| value == actual.as_bytes());
    if all_equal {
        Ok(actual)
    } else {
        Err(SignatureError::PayloadHash)
    }
}

#[cfg(test)]
mod tests;
