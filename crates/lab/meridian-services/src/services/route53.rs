//! Route 53's DNSSEC operations, which no emulator has. The zones are the emulator's.

mod zone;

use base64::{Engine, engine::general_purpose::STANDARD};
use http::{Request, StatusCode};
use kms_types::{Timestamp, percent};
use serde_json::json;

use crate::{
    Call,
    call::Reply,
    context::{Context, arn_region},
    error::{Error, KmsError, Result, ResultExt},
    headers::HeadersExt,
    json::JsonExt,
    kms::Kms,
    xml::Element,
};
use zone::{KeyStatus, SigningKey, Zone};

const PATH: &str = "/2013-04-01";
const KEY_REGION: &str = "us-east-1";
const PRINCIPAL: &str = "dnssec-route53.amazonaws.com";
/// The id of a change is this, and its time in milliseconds.
const CHANGE_PREFIX: &str = "CMRDN";
/// A P-256 public key ends in its two coordinates.
const POINT_BYTES: usize = 64;

/// A hosted zone of the emulator.
struct HostedZone {
    /// In the Region of the keys.
    context: Context,
    name: String,
    arn: String,
    is_private: bool,
}

pub(super) fn route(call: &mut Call) {
    let operation = match (call.head.method.as_str(), segments(call).as_slice()) {
        ("POST", ["keysigningkey"]) => "CreateKeySigningKey",
        ("POST", ["keysigningkey", _, _, "activate"]) => "ActivateKeySigningKey",
        ("POST", ["keysigningkey", _, _, "deactivate"]) => "DeactivateKeySigningKey",
        ("DELETE", ["keysigningkey", _, _]) => "DeleteKeySigningKey",
        ("POST", ["hostedzone", _, "enable-dnssec"]) => "EnableHostedZoneDNSSEC",
        ("POST", ["hostedzone", _, "disable-dnssec"]) => "DisableHostedZoneDNSSEC",
        ("GET", ["hostedzone", _, "dnssec"]) => "GetDNSSEC",
        ("DELETE", ["hostedzone", _]) => "DeleteHostedZone",
        ("GET", ["change", _]) => "GetChange",
        (method, _) => method,
    };
    call.operation = operation.to_owned();
}

pub(super) async fn handle(call: &Call) -> Reply {
    let segment = |at: usize| percent::decode_lossy(segments(call).get(at).unwrap_or(&""));
    let id = segment(1);
    let name = segment(2);
    let id = id.rsplit('/').next().unwrap_or_default();
    match call.operation() {
        "GetChange" => match id
            .strip_prefix(CHANGE_PREFIX)
            .and_then(|it| it.parse().ok())
        {
            Some(ms) => respond(call, vec![change_info(Timestamp::from_millis(ms))]),
            None => call.forward().await,
        },
        "DeleteHostedZone" => match load(&call.context, &zone_arn(id))?.keys.is_empty() {
            true => call.forward().await,
            false => Err(Error::client(
                "HostedZoneNotEmpty",
                "Delete the zone's key-signing keys first.",
            )),
        },
        "CreateKeySigningKey" => create(call).await,
        operation if operation.ends_with("DNSSEC") || operation.ends_with("SigningKey") => {
            let _lock = call.context.front.signing_zones.lock().await;
            let hosted = HostedZone::find(call, id).await?;
            respond(call, hosted.serve(operation, &name).await?)
        }
        _ => call.forward().await,
    }
}

async fn create(call: &Call) -> Reply {
    let input = Element::parse(&call.body)
        .map_err(|_| Error::client("InvalidInput", "The body is not valid XML."))?;
    let id = input
        .text("HostedZoneId")
        .rsplit('/')
        .next()
        .unwrap_or_default();
    let name = input.text("Name");
    let reference = input.text("CallerReference");
    let _lock = call.context.front.signing_zones.lock().await;
    let hosted = HostedZone::find(call, id).await?;
    let mut zone = load(&hosted.context, &hosted.arn)?;
    let is_retry = zone
        .keys
        .iter()
        .any(|it| it.name == name && it.caller_reference == reference);
    if !is_retry {
        let key = hosted.new_key(&zone, &input).await?;
        hosted.check_keys(&mut zone).await?;
        zone.keys.push(key);
        hosted.save(&zone).await?;
    }
    let described = zone.key(name)?.describe("KeySigningKey", &hosted.name);
    let mut response = respond(call, vec![change_info(hosted.context.now), described])?;
    *response.status_mut() = StatusCode::CREATED;
    response
        .headers_mut()
        .set("location", &format!("{PATH}/keysigningkey/{id}/{name}"))?;
    Ok(response)
}

impl HostedZone {
    async fn find(call: &Call, id: &str) -> Result<Self> {
        let request = Request::get(format!("{PATH}/hostedzone/{}", percent::encode(id)));
        let found = call
            .context
            .fetch(request, String::new())
            .await
            .optional()?;
        let found = found
            .map(|it| Element::parse(it.body()))
            .transpose()?
            .unwrap_or_default();
        let Some(name) = found.at("HostedZone/Name") else {
            return Err(Error::api(
                404,
                "NoSuchHostedZone",
                format!("No hosted zone found with ID: {id}"),
            ));
        };
        Ok(Self {
            context: call.context.in_region(KEY_REGION).await?,
            name: name.content.clone(),
            arn: zone_arn(id),
            is_private: found
                .text("HostedZone/Config/PrivateZone")
                .eq_ignore_ascii_case("true"),
        })
    }

    /// Returns the members of the response.
    async fn serve(&self, operation: &str, name: &str) -> Result<Vec<Element>> {
        let mut zone = load(&self.context, &self.arn)?;
        let had_active_key = zone.has_active_key();
        // This is stored first, because a lost key needs action even if the request is refused.
        self.check_keys(&mut zone).await?;
        self.save(&zone).await?;
        match operation {
            "GetDNSSEC" => {
                let mut keys = Element::new("KeySigningKeys", &[]);
                keys.children
                    .extend(zone.keys.iter().map(|it| it.describe("member", &self.name)));
                return Ok(vec![zone.status(), keys]);
            }
            "ActivateKeySigningKey" => {
                let key = zone.key(name)?;
                self.sign_with(key).await.map_kms(invalid_key)?;
                key.status = KeyStatus::Active;
            }
            "DeactivateKeySigningKey" => zone.deactivate(name)?,
            "DeleteKeySigningKey" => zone.delete(name)?,
            "EnableHostedZoneDNSSEC" if had_active_key && !zone.has_active_key() => {
                let why = zone.keys.iter().find_map(|it| it.status.problem());
                return Err(Error::client("InvalidKMSArn", why.unwrap_or_default()));
            }
            _ => zone.set_signing(operation == "EnableHostedZoneDNSSEC")?,
        }
        if let Ok(key) = zone.key(name) {
            key.modified = self.context.now.to_rfc3339();
        }
        self.save(&zone).await?;
        Ok(vec![change_info(self.context.now)])
    }

    async fn new_key(&self, zone: &Zone, input: &Element) -> Result<SigningKey> {
        let name = input.text("Name");
        let arn = input.text("KeyManagementServiceArn");
        let status = match input.text("Status") {
            "ACTIVE" => KeyStatus::Active,
            "INACTIVE" => KeyStatus::Inactive,
            _ => {
                return Err(Error::client(
                    "InvalidKeySigningKeyStatus",
                    "The status must be ACTIVE or INACTIVE.",
                ));
            }
        };
        if self.is_private {
            return Err(Error::client(
                "InvalidArgument",
                "A private hosted zone cannot be signed.",
            ));
        }
        zone.check_addition(name, arn)?;
        if arn_region(arn) != KEY_REGION {
            return Err(Error::client(
                "InvalidKMSArn",
                format!("Name a key in {KEY_REGION} by its ARN."),
            ));
        }
        let metadata = self
            .context
            .kms()
            .describe(arn)
            .await
            .map_kms(invalid_key)?;
        if metadata.key_spec.as_deref() != Some("ECC_NIST_P256")
            || metadata.key_usage.as_deref() != Some("SIGN_VERIFY")
        {
            return Err(Error::client(
                "InvalidKMSArn",
                "The key must have the spec ECC_NIST_P256 and the usage SIGN_VERIFY.",
            ));
        }
        // The request may have named it by an alias.
        zone.check_addition(name, &metadata.arn)?;
        let now = self.context.now.to_rfc3339();
        let mut key = SigningKey {
            name: name.to_owned(),
            caller_reference: input.text("CallerReference").to_owned(),
            key_arn: metadata.arn,
            public_key: Vec::new(),
            status,
            created: now.clone(),
            modified: now,
        };
        key.public_key = sign(&self.context.kms(), &key).await.map_kms(invalid_key)?;
        self.sign_with(&key).await.map_kms(invalid_key)?;
        Ok(key)
    }

    /// Lets each active key sign, and notes those that cannot.
    async fn check_keys(&self, zone: &mut Zone) -> Result<()> {
        for key in zone
            .keys
            .iter_mut()
            .filter(|it| it.status == KeyStatus::Active)
        {
            if let Err(error) = self.sign_with(key).await.split_kms()? {
                key.status = KeyStatus::ActionNeeded(invalid_key(&error).to_string());
            }
        }
        Ok(())
    }

    async fn sign_with(&self, key: &SigningKey) -> Result<()> {
        let kms = self.context.kms_as(PRINCIPAL, &self.arn);
        kms.describe(&key.key_arn).await?;
        sign(&kms, key).await.map(drop)
    }

    async fn save(&self, zone: &Zone) -> Result<()> {
        let record = (!zone.keys.is_empty()).then_some(zone);
        self.context
            .store()
            .put(&record_name(&self.context, &self.arn), &record)
            .await
    }
}

/// Signs the key's own record, which stands for those of the zone. Returns the public key's point.
async fn sign(kms: &Kms<'_>, key: &SigningKey) -> Result<Vec<u8>> {
    let output = kms
        .call("GetPublicKey", json!({ "KeyId": key.key_arn }))
        .await?;
    let input = json!({
        "KeyId": key.key_arn,
        "Message": STANDARD.encode(kms_crypto::sha256(&[&key.record_data()])),
        "MessageType": "DIGEST",
        "SigningAlgorithm": "ECDSA_SHA_256",
    });
    kms.call("Sign", input).await?;
    let mut public_key = STANDARD
        .decode(output.text("PublicKey"))
        .map_err(Error::internal)?;
    Ok(public_key.split_off(public_key.len().saturating_sub(POINT_BYTES)))
}

fn segments(call: &Call) -> Vec<&str> {
    call.head
        .uri
        .path()
        .split('/')
        .filter(|it| !it.is_empty())
        .skip(1)
        .collect()
}

fn zone_arn(id: &str) -> String {
    format!("arn:aws:route53:::hostedzone/{id}")
}

fn record_name(context: &Context, arn: &str) -> String {
    format!("{arn}/{}", context.account)
}

fn load(context: &Context, arn: &str) -> Result<Zone> {
    Ok(context
        .store()
        .get(&record_name(context, arn))?
        .unwrap_or_default())
}

/// No server has to learn of a change, so it is complete at once.
fn change_info(time: Timestamp) -> Element {
    let id = format!("/change/{CHANGE_PREFIX}{}", time.as_millis());
    Element::new(
        "ChangeInfo",
        &[
            ("Id", &id),
            ("Status", "INSYNC"),
            ("SubmittedAt", &time.to_rfc3339()),
        ],
    )
}

fn respond(call: &Call, members: Vec<Element>) -> Reply {
    let mut document = Element::new(&format!("{}Response", call.operation()), &[]);
    document.children = members;
    call.respond(document)
}

fn invalid_key(error: &KmsError) -> Error {
    let message = format!(
        "You and {PRINCIPAL} need DescribeKey, GetPublicKey and Sign on an enabled key. {}",
        error.relayed()
    );
    Error::client("InvalidKMSArn", message)
}
