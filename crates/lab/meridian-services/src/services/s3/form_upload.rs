//! PostObject: an upload from an HTML form, whose fields carry the signature and the key.

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use kms_os::system::now;
use kms_sigv4_verify::delegated::SignatureClaim;
use kms_types::Timestamp;
use serde_json::{Value, json};

use super::{
    Bucket, Encryption, Location, RECORD, SSE, replication, requested_encryption, user_context,
};
use crate::{
    Call,
    call::Reply,
    context::{Caller, Context, parse_json},
    error::{Error, Result},
    form::Form,
    headers::HeadersExt,
    json::JsonExt,
    protocol::Credential,
};

/// The limit of everything that precedes the file's content, as on AWS.
const MAX_FIELDS_BYTES: usize = 20 << 10;

/// The fields that precede the file.
struct UploadForm {
    delimiter: String,
    /// By lowercase name.
    fields: Form,
    file_name: String,
    /// The offset in the body of the delimiter before the file.
    file_offset: usize,
}

pub(super) async fn post(call: &Call, bucket: &Bucket, location: &Location) -> Reply {
    let mut rest = call.take_body().into_data_stream().fuse();
    let mut start = BytesMut::new();
    while start.len() < MAX_FIELDS_BYTES
        && let Some(data) = rest.try_next().await?
    {
        start.extend_from_slice(&data);
    }
    // If the upload is refused, the call drains the rest so that the client sees the response.
    call.restore_body(StreamBody::new(rest.map_ok(Frame::data)).boxed_unsync());
    let mut form = UploadForm::parse(&call.head.headers, &start).ok_or_else(malformed)?;
    let context = form.authenticate(call).await?;
    let location = Location {
        key: form
            .fields
            .text("key")
            .replace("${filename}", &form.file_name),
        ..location.clone()
    };
    let encryption = form.encrypt(&context, bucket, &location).await?;

    let fields = form.encode();
    let mut head = call.head.clone();
    if let Some(Ok(length)) = head.headers.text("content-length").map(str::parse::<usize>) {
        let length = length
            .saturating_sub(form.file_offset)
            .saturating_add(fields.len());
        head.headers.insert("content-length", length.into());
    }
    let data = stream::iter([Ok(fields), Ok(start.split_off(form.file_offset).freeze())])
        .chain(call.take_body().into_data_stream());
    let body = StreamBody::new(data.map_ok(Frame::data)).boxed_unsync();
    let mut response = context
        .send_as_caller(Request::from_parts(head, body))
        .await?;

    // A form can ask for a redirect on success.
    if response.status().is_success() || response.status() == http::StatusCode::SEE_OTHER {
        if let Some(encryption) = &encryption {
            encryption.show(response.headers_mut())?;
        }
        // moto's response lacks the version id.
        if bucket.replication.is_some()
            && let Some(headers) = location.head(&context.in_account(bucket.owner)).await?
        {
            replication::object_written(call, bucket, &location, &headers, encryption.is_some())
                .await?;
        }
    }
    Ok(response)
}

impl UploadForm {
    fn parse(headers: &HeaderMap, start: &[u8]) -> Option<Self> {
        let delimiter = format!(
            "--{}",
            parameter(headers.text("content-type")?, "boundary")?
        );
        let start = start.get(..MAX_FIELDS_BYTES).unwrap_or(start);
        let mut parts = start.utf8_chunks().next()?.valid().split(&delimiter);
        let mut file_offset = parts.next()?.len();
        let mut fields = Form::default();
        for part in parts {
            let (head, value) = part.split_once("\r\n\r\n")?;
            let name = parameter(head, "name")?.to_ascii_lowercase();
            if name == "file" {
                fields.remove(RECORD);
                return Some(Self {
                    delimiter: delimiter.clone(),
                    fields,
                    file_name: parameter(head, "filename").unwrap_or_default().to_owned(),
                    file_offset,
                });
            }
            fields.set(&name, value.strip_suffix("\r\n")?);
            file_offset += delimiter.len() + part.len();
        }
        None
    }

    /// Returns `context` with the signer as its caller, if the form has Signature Version 4.
    async fn authenticate(&self, call: &Call) -> Result<Context> {
        let context = &call.context;
        if self.fields.non_empty("x-amz-credential").is_none() {
            return Ok(context.clone());
        }
        let token = self
            .fields
            .non_empty("x-amz-security-token")
            .map(str::to_owned);
        if let Some(credential) = Credential::parse(self.fields.text("x-amz-credential"), token)
            && let Some(Context {
                account, caller, ..
            }) = context
                .front
                .placeholder(&credential, None, call.peer)
                .await?
        {
            return Ok(Context {
                caller,
                ..context.in_account(account)
            });
        }
        let claim = SignatureClaim::of_upload_form(|name| self.fields.non_empty(name));
        let claim = claim.ok_or_else(|| {
            Error::client(
                "InvalidArgument",
                "x-amz-credential or x-amz-date is malformed.",
            )
        })?;
        let (account, _) = context.front.verify(&claim).await?;
        if Timestamp::parse_iso(self.policy()?.text("expiration")).is_none_or(|it| it <= now()) {
            return Err(Error::api(
                403,
                "AccessDenied",
                "Invalid according to Policy: Policy expired.",
            ));
        }
        let signed = Context {
            caller: Some(Caller {
                secret: None,
                access_key_id: claim.access_key_id,
                session_token: claim.session_token,
            }),
            ..context.in_account(account)
        };
        signed.with_function_role().await
    }

    /// Adds a data key to the form if the object needs one.
    async fn encrypt(
        &mut self,
        context: &Context,
        bucket: &Bucket,
        location: &Location,
    ) -> Result<Option<Encryption>> {
        let mut headers = HeaderMap::new();
        for (name, value) in self.fields.pairs(SSE) {
            headers.set(name, value)?;
        }
        let Some(settings) = requested_encryption(&headers, bucket)? else {
            return Ok(None);
        };
        let encryption =
            Encryption::generate(context, &settings, location, user_context(&headers)?).await?;
        let record = encryption.record();
        // MiniStack refuses a field that the policy does not mention.
        let mut policy = self.policy()?;
        policy.set(
            "conditions",
            [policy.items("conditions"), &[json!({ RECORD: record })]].concat(),
        );
        self.fields
            .set("policy", &STANDARD.encode(policy.to_string()));
        self.fields.set(RECORD, &record);
        Ok(Some(encryption))
    }

    fn policy(&self) -> Result<Value> {
        let decoded = STANDARD.decode(self.fields.text("policy")).ok();
        decoded.and_then(|it| parse_json(&it).ok()).ok_or_else(|| {
            Error::client("InvalidPolicyDocument", "The policy is not JSON in base64.")
        })
    }

    fn encode(&self) -> Bytes {
        let delimiter = &self.delimiter;
        let parts = self.fields.pairs("").into_iter().map(|(name, value)| {
            format!(
                "{delimiter}\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n"
            )
        });
        parts.collect::<String>().into()
    }
}

/// Returns a parameter of a header, such as `name` in `form-data; name="key"`.
fn parameter<'a>(header: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = header
        .split([';', '\n'])
        .filter_map(|it| it.trim().split_once('='));
    let (_, value) = pairs.find(|(it, _)| it.eq_ignore_ascii_case(name))?;
    Some(value.trim_matches('"'))
}

fn malformed() -> Error {
    Error::client(
        "MalformedPOSTRequest",
        format!(
            "The body must be multipart/form-data whose `file` field begins within \
             {MAX_FIELDS_BYTES} bytes."
        ),
    )
}
