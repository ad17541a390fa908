//! Accepts the made-up credentials and Region names of programs that were written for an emulator,
//! by signing their requests again. Nodes verify every signature, and have no such mode.

use bytes::Bytes;
use http::{HeaderMap, Request, request::Parts};
use kms_os::system::now;
use kms_sigv4::{PathForm, SigningContext, sha256_hex, sign_request};
use kms_sigv4_verify::delegated::{self, SignatureClaim, Verification};
use kms_types::{AccountId, LOCAL_KEY_MARK, Region, percent};

use crate::{
    call::remove_query_signature,
    context::parse_json,
    error::{Error, Result},
    headers::HeadersExt,
    json::JsonExt,
    protocol::{Credential, is_kms, target},
    services::lambda::role::FunctionToken,
};

/// Access key id and secret of a second account, for calls between accounts.
pub const SECOND_ACCESS_KEY: &str = "second";

/// Says what stands in for placeholders.
#[derive(Clone)]
pub struct Placeholders {
    /// The development access key of a caller whose own is made up or absent.
    pub key_id: String,
    /// The secret of the development access keys.
    pub secret: &'static str,
    /// The Region of a request whose own is absent, or not named like a Region.
    pub region: Region,
    /// The requests that are signed again.
    pub leniency: Leniency,
    /// If `false`, any id that looks like an access key may be one that was issued and deleted.
    pub are_issued_keys_marked: bool,
}

/// The requests that [`Placeholders`] applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leniency {
    /// Those that are signed for a Region.
    Signed,
    /// Those without a credential. An emulator's front gives the others their caller.
    Unsigned,
    /// All of them.
    All,
    /// All of them, whatever account they name.
    OneAccount,
    /// All of them, whatever account and Region they name, as local-kms does.
    Pinned,
}

/// The meaning of an access key id, as far as its text shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyKind {
    /// A local cluster has issued it. It may have been deleted since.
    Issued,
    /// It may come from AWS, an emulator or an earlier release, or be made up.
    Unmarked,
    /// A development credential with an identity of its own, such as that of a service.
    Named,
    Account(AccountId),
    Placeholder,
}

impl KeyKind {
    pub(crate) fn of(id: &str) -> Self {
        let random_part = id.strip_prefix("AKIA").or(id.strip_prefix("ASIA"));
        match random_part.filter(|it| it.len() == 16) {
            Some(it) if it.starts_with(LOCAL_KEY_MARK) => Self::Issued,
            Some(it) if !it.ends_with("EXAMPLE") => Self::Unmarked,
            _ if id.ends_with(".amazonaws.com")
                || [SECOND_ACCESS_KEY, "meridian-data-check"].contains(&id) =>
            {
                Self::Named
            }
            _ => id.parse().map_or(Self::Placeholder, Self::Account),
        }
    }
}

impl Placeholders {
    /// Signs a request for KMS, IAM, STS or CloudTrail again, unless its credential was issued.
    pub fn replace(&self, mut head: Parts, body: Bytes) -> Result<Request<Bytes>> {
        let Some(credential) = self.substitute(&head) else {
            return Ok(Request::from_parts(head, body));
        };
        // Hand-written requests, such as health checks with curl or nc, get these two wrong.
        if is_kms(&head) {
            head.headers
                .set("content-type", "application/x-amz-json-1.1")?;
        }
        if !head.headers.contains_key("host") {
            head.headers.set("host", "localhost")?;
        }
        let mut request = Request::from_parts(head, body);
        self.sign(
            &mut request,
            &credential.id,
            &credential.region,
            &credential.service,
        )?;
        Ok(request)
    }

    /// Replaces the signature of a request with that of a development credential.
    pub fn sign(
        &self,
        request: &mut Request<Bytes>,
        id: &str,
        region: &str,
        service: &str,
    ) -> Result<()> {
        let secret = if id == SECOND_ACCESS_KEY {
            SECOND_ACCESS_KEY
        } else {
            self.secret
        };
        sign_again(request, (id, secret, None), region, service)
    }

    /// Returns the request that asks a node who has signed this KMS request. See
    /// [`signer_account`].
    pub fn signature_check(&self, head: &Parts, body: &[u8]) -> Option<Request<Bytes>> {
        // A node verifies the claim for whichever service it names.
        Credential::of(head).filter(|it| it.service == "kms")?;
        let claim = SignatureClaim::read(head, &sha256_hex(body), now()).ok()?;
        let check = Request::post(delegated::PATH).header("host", "localhost");
        let mut check = check.body(serde_json::to_vec(&claim).ok()?.into()).ok()?;
        self.sign(&mut check, "iam.amazonaws.com", &claim.region, "kms")
            .ok()?;
        Some(check)
    }

    /// Returns `true` for the conventions of local-kms.
    pub fn has_one_account(&self) -> bool {
        matches!(self.leniency, Leniency::OneAccount | Leniency::Pinned)
    }

    fn substitute(&self, head: &Parts) -> Option<Credential> {
        // A link or a form can set neither header, and not every browser says where it came from.
        let is_from_program = is_kms(head) || head.headers.contains_key("authorization");
        if !is_from_program || self.names_issued_key(head) {
            return None;
        }
        let given = Credential::of(head);
        // The front gives a function its role.
        if given
            .as_ref()
            .is_some_and(|it| FunctionToken::of(&it.id, it.token.as_deref()).is_some())
        {
            return None;
        }
        let region = given
            .as_ref()
            .and_then(|it| it.region.parse::<Region>().ok());
        let applies = match self.leniency {
            Leniency::Signed => region.is_some(),
            Leniency::Unsigned => given.is_none(),
            Leniency::All | Leniency::OneAccount | Leniency::Pinned => true,
        };
        let id = given.as_ref().map_or("", |it| &it.id);
        let is_pinned = self.leniency == Leniency::Pinned;
        let keeps_id = match KeyKind::of(id) {
            KeyKind::Named => true,
            KeyKind::Account(_) => !self.has_one_account(),
            _ => id == "test" && !self.has_one_account(),
        };
        applies.then_some(Credential {
            id: if keeps_id { id } else { &self.key_id }.to_owned(),
            region: region
                .as_ref()
                .filter(|_| !is_pinned)
                .unwrap_or(&self.region)
                .to_string(),
            service: if is_kms(head) {
                "kms".to_owned()
            } else {
                given?.service
            },
            token: None,
        })
    }

    fn names_issued_key(&self, head: &Parts) -> bool {
        credential_words(head).any(|word| match KeyKind::of(&word) {
            KeyKind::Unmarked => !self.are_issued_keys_marked,
            kind => kind == KeyKind::Issued,
        })
    }
}

/// Returns every word that may be an issued access key, so that a signature of another version does
/// not make a user the root.
pub(crate) fn credential_words(head: &Parts) -> impl Iterator<Item = String> {
    let headers = head.headers.get_all("authorization").into_iter();
    let texts = headers
        .map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
        .chain(head.uri.query().map(percent::decode_lossy));
    texts.flat_map(|text| {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric());
        Vec::from_iter(words.filter(|it| !it.is_empty()).map(str::to_owned))
    })
}

/// Returns whether a local cluster has issued the access key, so that only nodes know its secret.
pub fn is_issued_key(id: &str) -> bool {
    KeyKind::of(id) == KeyKind::Issued
}

/// Reads the response to [`Placeholders::signature_check`]. `None` if the signature is not valid.
pub fn signer_account(response: &[u8]) -> Option<AccountId> {
    serde_json::from_slice::<Verification>(response)
        .ok()?
        .signer?
        .ok()
}

/// Returns whether a browser has sent the request.
pub fn is_from_web_page(headers: &HeaderMap) -> bool {
    headers.contains_key("origin") || headers.contains_key("sec-fetch-site")
}

/// Refuses the requests for the cluster's own services that a drop-in must not pass on. Only a
/// seed may give a key of its own the alias of an AWS managed key.
pub fn check_drop_in(head: &Parts, body: &[u8], is_seed: bool) -> Result<()> {
    if is_from_web_page(&head.headers) && (is_kms(head) || Credential::of(head).is_some()) {
        let message = "A drop-in accepts no requests from web pages. Send no Origin or Sec-Fetch-Site header.";
        return Err(Error::api(403, "AccessDeniedException", message));
    }
    // Its nodes would accept this name, as those of a twin do.
    if !is_seed
        && target(head) == "TrentService.CreateAlias"
        && parse_json(body).is_ok_and(|it| it.text("AliasName").starts_with("alias/aws/"))
    {
        return Err(Error::client("NotAuthorizedException", ""));
    }
    Ok(())
}

/// Replaces the signature of a request.
pub(crate) fn sign_again(
    request: &mut Request<Bytes>,
    (id, secret, token): (&str, &str, Option<&str>),
    region: &str,
    service: &str,
) -> Result<()> {
    let context = SigningContext {
        region: region.to_owned(),
        service: service.to_owned(),
        time: now(),
        path_form: PathForm::Normalized,
    };
    let mut headers = std::mem::take(request.headers_mut());
    if let Some(host) = request.uri().authority() {
        headers.set("host", host.as_str())?;
    }
    remove_query_signature(request.uri_mut())?;
    headers.extract(|name| matches!(name, "x-amz-security-token" | "x-amz-content-sha256"));
    if let Some(token) = token {
        headers.set("x-amz-security-token", token)?;
    }
    // Other headers may change on the way to a node.
    let signed: HeaderMap = headers.extract(|name| {
        matches!(name, "host" | "content-type")
            || name.starts_with("x-amz-")
            || name.starts_with("x-meridian-")
    });
    *request.headers_mut() = signed;
    let result = sign_request(request, id, secret, &context);
    headers.extend(std::mem::take(request.headers_mut()));
    *request.headers_mut() = headers;
    result.map_err(Error::internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ISSUED: &str = "AKIAMRDNABCDEFGHIJKL";
    const FOREIGN: &str = "AKIAABCDEFGHIJKLMNOP";

    fn scope(id: &str, region: &str) -> String {
        format!("AWS4-HMAC-SHA256 Credential={id}/20270101/{region}/kms/aws4_request, Signature=0")
    }

    fn signer(
        leniency: Leniency,
        is_marked: bool,
        request: http::request::Builder,
    ) -> Option<String> {
        let placeholders = Placeholders {
            key_id: "root".into(),
            secret: "test",
            region: "eu-west-2".parse().unwrap(),
            leniency,
            are_issued_keys_marked: is_marked,
        };
        let credential = placeholders.substitute(&request.body(()).unwrap().into_parts().0)?;
        Some(format!("{} {}", credential.id, credential.region))
    }

    fn kms() -> http::request::Builder {
        Request::post("/").header("x-amz-target", "TrentService.ListKeys")
    }

    #[test]
    fn each_id_has_the_kind_that_the_shared_table_gives() {
        for line in include_str!("placeholders/cases.txt")
            .lines()
            .filter(|it| !it.starts_with('#'))
        {
            let words = Vec::from_iter(line.split(' '));
            let kind = format!("{:?}", KeyKind::of(words[0]));
            assert_eq!(kind.split('(').next(), Some(words[1]), "{line}");
        }
    }

    #[test]
    fn each_leniency_gives_its_caller_and_region() {
        use Leniency::{All, OneAccount, Pinned, Signed, Unsigned};
        let default = Some("root eu-west-2");
        for (leniency, id, region, expected) in [
            (All, "dummy", "us-west-1", Some("root us-west-1")),
            (All, "", "", default),
            (All, FOREIGN, "local", default),
            (All, "test", "local", Some("test eu-west-2")),
            (All, "second", "us-west-1", Some("second us-west-1")),
            (
                All,
                "444455556666",
                "us-west-1",
                Some("444455556666 us-west-1"),
            ),
            (Pinned, "444455556666", "us-west-1", default),
            (Pinned, "test", "us-west-1", default),
            (
                OneAccount,
                "444455556666",
                "us-west-1",
                Some("root us-west-1"),
            ),
            (OneAccount, "test", "local", default),
            (Signed, "dummy", "eu-west-2", default),
            (Signed, "dummy", "local", None),
            (Unsigned, "dummy", "us-west-1", None),
        ] {
            let request = kms().header("authorization", scope(id, region));
            assert_eq!(
                signer(leniency, true, request).as_deref(),
                expected,
                "{leniency:?} {id}"
            );
            assert_eq!(signer(leniency, true, kms()).is_none(), leniency == Signed);
        }
    }

    #[test]
    fn a_key_that_may_have_been_issued_is_never_replaced() {
        for leniency in [
            Leniency::Signed,
            Leniency::Unsigned,
            Leniency::All,
            Leniency::Pinned,
        ] {
            for (id, is_marked) in [(ISSUED, true), (ISSUED, false), (FOREIGN, false)] {
                for request in [
                    kms().header("authorization", scope(id, "us-east-1")),
                    kms().header("authorization", scope(id, "local")),
                    kms().header("authorization", format!("AWS {id}:c2ln")),
                    kms()
                        .header("authorization", scope("dummy", "us-east-1"))
                        .header("authorization", scope(id, "us-east-1")),
                    kms().uri(format!(
                        "/?X-Amz-Credential={id}%2F20270101%2Fkms%2Faws4_request"
                    )),
                ] {
                    assert_eq!(signer(leniency, is_marked, request), None);
                }
            }
        }
    }

    #[test]
    fn a_web_page_gets_no_request_signed() {
        for header in ["origin", "sec-fetch-site"] {
            let (head, ()) = kms().header(header, "null").body(()).unwrap().into_parts();
            assert!(check_drop_in(&head, b"", false).is_err());
        }
        let link =
            Request::get("/?Action=CreateUser&X-Amz-Credential=a/1/us-east-1/iam/aws4_request");
        assert_eq!(signer(Leniency::All, true, link), None);
    }
}
