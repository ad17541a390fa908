//! Which Region a request is signed for. Looks at the credential scope and at nothing else.

use http::{
    HeaderMap, Request, Uri,
    header::{AUTHORIZATION, CONTENT_TYPE},
};
use kms_types::Region;

/// A request without a Region to send it to.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unroutable {
    /// Neither an Authorization header nor a signed query.
    #[error(
        "this endpoint routes by the Region in the SigV4 credential scope, and the request is not \
         signed"
    )]
    NotSigned,
    /// A signature in no known form.
    #[error(
        "the Authorization header has no `Credential=<key id>/<date>/<region>/kms/aws4_request`"
    )]
    NoScope,
    /// A scope that names no Region of this cluster.
    #[error("the request is signed for `{region}`; this cluster has {}", list(.known))]
    UnknownRegion {
        /// The Region of the scope.
        region: Region,
        /// The Regions there are.
        known: Vec<Region>,
    },
}

fn list(regions: &[Region]) -> String {
    regions
        .iter()
        .map(|r| format!("`{r}`"))
        .collect::<Vec<_>>()
        .join(", ")
}

/// The Region of the request's credential scope.
pub(super) fn region<B>(request: &Request<B>) -> Result<Region, Unroutable> {
    let header = request.headers().get(AUTHORIZATION);
    let query = request.uri().query().and_then(signed_query);
    match (header, query) {
        (Some(header), _) => header
            .to_str()
            .ok()
            .and_then(header_scope)
            .ok_or(Unroutable::NoScope),
        (None, Some(credential)) => scope_region(&credential).ok_or(Unroutable::NoScope),
        (None, None) => Err(Unroutable::NotSigned),
    }
}

/// True for a request that is signed for IAM: it is for the identity home, whatever Region it is
/// signed for. So is a form that nobody signs: AssumeRoleWithWebIdentity names no Region, and every
/// one can answer it.
pub(super) fn is_identity<B>(request: &Request<B>) -> bool {
    match credential(request.headers(), request.uri()) {
        Some(credential) => credential.rsplit('/').nth(1) == Some("iam"),
        None => {
            let kind = request.headers().get(CONTENT_TYPE);
            let form = b"application/x-www-form-urlencoded";
            !request.headers().contains_key(AUTHORIZATION)
                && kind.is_some_and(|kind| kind.as_bytes().starts_with(form))
        }
    }
}

/// Returns the service of a request for STS or IAM.
pub(super) fn query_service<B>(request: &Request<B>) -> Option<&'static str> {
    // The front verifies the signatures of other services at other paths.
    if operation(request.headers()).is_some() || request.uri().path() != "/" {
        return None;
    }
    match credential(request.headers(), request.uri()) {
        Some(credential) => ["sts", "iam"]
            .into_iter()
            .find(|name| credential.rsplit('/').nth(1) == Some(name)),
        None => is_identity(request).then_some("sts"),
    }
}

/// The access key id that a request claims to be signed with.
pub(super) fn caller(headers: &HeaderMap, uri: &Uri) -> Option<String> {
    let credential = credential(headers, uri)?;
    // Counted from the right, as `scope_region` does.
    let mut parts = credential.rsplitn(5, '/');
    parts.nth(4).map(str::to_owned)
}

fn credential(headers: &HeaderMap, uri: &Uri) -> Option<String> {
    let header = headers
        .get(AUTHORIZATION)
        .and_then(|header| header.to_str().ok());
    match header {
        Some(header) => header_credential(header).map(str::to_owned),
        None => uri.query().and_then(signed_query),
    }
}

fn header_credential(header: &str) -> Option<&str> {
    let parameters = header.strip_prefix("AWS4-HMAC-SHA256")?;
    parameters
        .split(',')
        .find_map(|p| p.trim().strip_prefix("Credential="))
}

fn header_scope(header: &str) -> Option<Region> {
    scope_region(header_credential(header)?)
}

/// `<key id>/<date>/<region>/<service>/aws4_request`; counted from the right, as a key id might
/// hold a slash.
fn scope_region(credential: &str) -> Option<Region> {
    let mut parts = credential.rsplit('/');
    let terminator = parts.next()?;
    let _service = parts.next()?;
    let region = parts.next()?;
    (terminator == "aws4_request").then(|| region.parse().ok())?
}

fn signed_query(query: &str) -> Option<String> {
    let value = query
        .split('&')
        .find_map(|pair| pair.strip_prefix("X-Amz-Credential="))?;
    // Only Region and service are wanted, and nothing in them is escaped but the slashes around
    // them.
    Some(value.replace("%2F", "/").replace("%2f", "/"))
}

/// Returns the operation of a KMS request.
pub(super) fn operation(headers: &http::HeaderMap) -> Option<&str> {
    let target = headers.get("x-amz-target")?.to_str().ok()?;
    target.strip_prefix("TrentService.")
}

/// Whether a request comes from a drill, a benchmark or the console.
pub(super) fn is_own_client(headers: &HeaderMap) -> bool {
    let user_agent = headers.get(http::header::USER_AGENT);
    [crate::client::USER_AGENT, "meridian-console/"]
        .iter()
        .any(|start| user_agent.is_some_and(|it| it.as_bytes().starts_with(start.as_bytes())))
}

/// Returns the access key id and the Region that a request claims to be signed with.
pub fn signed_by<B>(request: &Request<B>) -> Option<(String, Region)> {
    caller(request.headers(), request.uri()).zip(region(request).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_header(value: &str) -> Request<()> {
        Request::builder()
            .uri("/")
            .header(AUTHORIZATION, value)
            .body(())
            .unwrap()
    }

    #[test]
    fn region_is_the_third_part_of_the_scope() {
        for header in [
            "AWS4-HMAC-SHA256 Credential=test/20260203/eu-west-1/kms/aws4_request, \
             SignedHeaders=host, Signature=00",
            "AWS4-HMAC-SHA256 SignedHeaders=host,Credential=test/20260203/eu-west-1/kms/aws4_request,Signature=00",
            "AWS4-HMAC-SHA256 Credential=te/st/20260203/eu-west-1/kms/aws4_request, Signature=00",
        ] {
            assert_eq!(
                region(&with_header(header)),
                Ok("eu-west-1".parse().unwrap()),
                "{header}"
            );
        }
    }

    #[test]
    fn iam_is_told_apart_by_the_service_of_the_scope() {
        let iam =
            "AWS4-HMAC-SHA256 Credential=test/20260203/us-east-1/iam/aws4_request, Signature=00";
        let sts =
            "AWS4-HMAC-SHA256 Credential=test/20260203/us-east-1/sts/aws4_request, Signature=00";
        assert!(is_identity(&with_header(iam)));
        assert!(!is_identity(&with_header(sts)));
        let uri =
            "/?X-Amz-Credential=test%2F20260203%2Fus-east-1%2Fiam%2Faws4_request&X-Amz-Signature=0";
        assert!(is_identity(&Request::builder().uri(uri).body(()).unwrap()));
        assert!(!is_identity(&Request::builder().uri("/").body(()).unwrap()));
    }

    #[test]
    fn a_form_without_a_signature_is_for_sts() {
        let form = Request::builder().header("content-type", "application/x-www-form-urlencoded");
        assert!(is_identity(&form.body(()).unwrap()));
    }

    #[test]
    fn the_caller_is_what_stands_before_the_scope() {
        let header =
            "AWS4-HMAC-SHA256 Credential=te/st/20260203/eu-west-1/kms/aws4_request, Signature=00";
        let request = with_header(header);
        let found = caller(request.headers(), request.uri());
        assert_eq!(found.as_deref(), Some("te/st"));
        assert_eq!(caller(&HeaderMap::new(), &Uri::from_static("/")), None);
    }

    #[test]
    fn presigned_query_is_understood() {
        let uri = "/?Action=x&X-Amz-Credential=test%2F20260203%2Feu-west-1%2Fkms%2Faws4_request&X-Amz-Signature=0";
        let request = Request::builder().uri(uri).body(()).unwrap();
        assert_eq!(region(&request), Ok("eu-west-1".parse().unwrap()));
    }

    #[test]
    fn missing_and_malformed_scopes_are_told_apart() {
        assert_eq!(
            region(&Request::builder().uri("/").body(()).unwrap()),
            Err(Unroutable::NotSigned)
        );
        for header in [
            "Bearer abc",
            "AWS4-HMAC-SHA256 SignedHeaders=host",
            "AWS4-HMAC-SHA256 Credential=test/20260203/eu-west-1/kms/aws3_request",
            "AWS4-HMAC-SHA256 Credential=test/20260203/Nowhere!/kms/aws4_request",
            "AWS4-HMAC-SHA256 Credential=",
        ] {
            assert_eq!(
                region(&with_header(header)),
                Err(Unroutable::NoScope),
                "{header}"
            );
        }
    }
}
