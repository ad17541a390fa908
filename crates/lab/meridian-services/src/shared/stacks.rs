//! Reads the properties of stacks that an emulator drops, above all in updates.

use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    inventory::{self, Inventory, pages},
    template::{Names, StackResources, is_computed, parse},
};
use crate::{
    context::Context,
    error::{Error, Result, ResultExt},
    json::JsonExt,
    services::{s3, sqs},
    settings::{DECLARED, UNKNOWN_KEY},
    xml::Element,
};

const BUCKET_KEY: &str = "/BucketEncryption/ServerSideEncryptionConfiguration/0/\
                          ServerSideEncryptionByDefault/KMSMasterKeyID";

/// The settings in the templates of one account and Region.
#[derive(Default)]
pub(super) struct Declarations {
    /// By `SERVICE/NAME`. A resource without a key has an empty one.
    keys: BTreeMap<String, String>,
    /// For each key that cannot be evaluated, a hash of what it is computed from.
    fingerprints: BTreeMap<String, String>,
    pub(super) iam: Inventory,
    pub(super) kms: Inventory,
}

pub(super) async fn list(context: &Context) -> Result<Vec<Element>> {
    let pages = pages(context, "DescribeStacks", &[], "NextToken").await?;
    let all = pages
        .iter()
        .flat_map(|page| page.items("DescribeStacksResult/Stacks"));
    Ok(all
        .filter(|it| it.text("StackStatus") != "DELETE_COMPLETE")
        .cloned()
        .collect())
}

/// Returns whether the emulator has lost its state since the last call.
pub(super) async fn has_lost_any(context: &Context, stacks: &[Element]) -> Result<bool> {
    let record = format!("stacks/{}/{}", context.account, context.region);
    let ids: Vec<&str> = stacks.iter().map(|it| it.text("StackId")).collect();
    let mut missing: Vec<String> = context.store().get(&record)?.unwrap_or_default();
    missing.retain(|id| !ids.contains(&id.as_str()));
    // Even a deleted stack stays in this list.
    if !missing.is_empty() {
        for page in pages(context, "ListStacks", &[], "NextToken").await? {
            missing.retain(|id| page.find_all("StackId").iter().all(|it| it.content != *id));
        }
    }
    context.store().put(&record, &ids).await?;
    Ok(!missing.is_empty())
}

impl Declarations {
    pub(super) async fn read(context: &Context, stacks: &[Element]) -> Result<Self> {
        // An update of a key stays in force if a later template cannot be evaluated.
        let record = format!("declared-kms/{}/{}", context.account, context.region);
        let mut all = Self {
            kms: context.store().get(&record)?.unwrap_or_default(),
            ..Self::default()
        };
        for stack in stacks {
            all.add_stack(context, stack, stacks).await.optional()?;
        }
        context.store().put(&record, &all.kms).await?;
        Ok(all)
    }

    /// Records the resources' keys. The emulator's own settings hold those of buckets and queues.
    pub(super) async fn save_keys(&self, context: &Context) -> Result<()> {
        let record = format!("{DECLARED}{}/{}", context.account, context.region);
        let before: BTreeMap<String, String> = context.store().get(&record)?.unwrap_or_default();
        let computed = format!("declared-computed/{}/{}", context.account, context.region);
        let old_fingerprints: BTreeMap<String, String> =
            context.store().get(&computed)?.unwrap_or_default();
        for (name, key) in &self.keys {
            let old_key = before.get(name);
            let is_updated =
                old_key.is_some() && old_fingerprints.get(name) != self.fingerprints.get(name);
            match name.split_once('/') {
                // The emulator may ignore an update, and reads would then obey the old key. Even a
                // resource whose template named none may have one, such as an AWS managed key.
                _ if key == UNKNOWN_KEY && is_updated => {
                    note_computed(context, "the new key of a resource")
                }
                _ if key == UNKNOWN_KEY || key == old_key.map_or("", String::as_str) => {}
                Some(("s3", bucket)) => {
                    s3::declare_key(&context.for_service("s3"), bucket, key).await?
                }
                Some(("sqs", queue)) => {
                    let url = format!("http://localhost/{}/{queue}", context.account);
                    sqs::set_key(&context.for_service("sqs"), &url, key)
                        .await
                        .optional()?;
                }
                _ => {}
            }
        }
        context.store().put(&computed, &self.fingerprints).await?;
        context.store().put(&record, &self.keys).await
    }

    async fn add_stack(
        &mut self,
        context: &Context,
        stack: &Element,
        stacks: &[Element],
    ) -> Result<()> {
        let template = context
            .fetch_xml("GetTemplate", &[("StackName", stack.text("StackName"))])
            .await
            .ok();
        let template = match template.map(|it| parse(it.find_text("TemplateBody"))) {
            Some(Ok(template)) => template,
            Some(Err(error)) => {
                let error = Error::Internal(format!("cannot read its template: {error}"));
                context.front.note_unshared("a stack", &error);
                Value::Null
            }
            None => Value::Null,
        };
        let templates = template.member("Resources");
        let (resources, forgotten) = resources(context, stack, templates).await?;
        let names = Names::new(context, stack, stacks, &resources);
        for (logical_id, (kind, id)) in &resources {
            let properties = templates.member(logical_id).member("Properties");
            if kind == "AWS::IAM::Role" {
                if names
                    .resolve_all(properties.member("ManagedPolicyArns"))
                    .is_none()
                {
                    note_computed(context, "a managed policy of a role");
                }
                let arns = properties.items("ManagedPolicyArns").iter();
                for arn in arns
                    .filter_map(|it| names.resolve(it))
                    .filter(|it| !it.is_empty())
                {
                    inventory::add_attachment(&mut self.iam, "Role", id, &arn);
                }
            } else if kind == "AWS::KMS::Key" && forgotten.contains(logical_id) {
                match names.resolve_all(properties).filter(Value::is_object) {
                    Some(properties) => inventory::add_key_update(&mut self.kms, id, &properties),
                    None => note_computed(context, "an update of a key"),
                }
            } else if let Some((service, name, pointer)) = key_property(kind) {
                let name = names
                    .resolve(properties.member(name))
                    .filter(|it| !it.is_empty())
                    .unwrap_or(id.clone());
                // A queue's id is its URL.
                let name = name
                    .rsplit('/')
                    .next()
                    .filter(|_| service == "sqs")
                    .unwrap_or(&name);
                let key = match properties.pointer(pointer) {
                    Some(key) => dereference(context, names.resolve(key)).await?,
                    None if template.is_null() || is_computed(properties, pointer) => None,
                    None => Some(String::new()),
                };
                let name = format!("{service}/{name}");
                if key.is_none() {
                    let fingerprint = fingerprint(stack, &template, properties, pointer);
                    self.fingerprints.insert(name.clone(), fingerprint);
                }
                self.keys
                    .insert(name, key.unwrap_or(UNKNOWN_KEY.to_owned()));
            }
        }
        Ok(())
    }
}

/// Hashes the property that holds a key, and the parts of the stack that can change its value.
fn fingerprint(stack: &Element, template: &Value, properties: &Value, pointer: &str) -> String {
    let property = pointer.split('/').nth(1).and_then(|it| properties.get(it));
    let parameters = stack.items("Parameters").iter().map(Element::to_string);
    let inputs = json!([
        property.unwrap_or(properties),
        template.member("Conditions"),
        template.member("Mappings"),
        BTreeSet::from_iter(parameters),
    ]);
    kms_sigv4::sha256_hex(inputs.to_string().as_bytes())
}

fn note_computed(context: &Context, what: &str) {
    let error = Error::Internal("cannot evaluate its template".into());
    context.front.note_unshared(what, &error);
}

/// Returns the service of a resource type, and the properties for its name and its key.
fn key_property(kind: &str) -> Option<(&str, &str, &str)> {
    Some(match kind {
        "AWS::DynamoDB::Table" => ("dynamodb", "TableName", "/SSESpecification/KMSMasterKeyId"),
        "AWS::ECR::Repository" => ("ecr", "RepositoryName", "/EncryptionConfiguration/KmsKey"),
        "AWS::Lambda::Function" => ("lambda", "FunctionName", "/KmsKeyArn"),
        "AWS::Logs::LogGroup" => ("logs", "LogGroupName", "/KmsKeyId"),
        "AWS::S3::Bucket" => ("s3", "BucketName", BUCKET_KEY),
        "AWS::SQS::Queue" => ("sqs", "QueueName", "/KmsMasterKeyId"),
        _ => return None,
    })
}

/// Also returns the logical ids of those that moto no longer lists, because it cannot update them.
async fn resources(
    context: &Context,
    stack: &Element,
    templates: &Value,
) -> Result<(StackResources, Vec<String>)> {
    let record = format!("stack/{}", stack.text("StackId"));
    let mut all: StackResources = context.store().get(&record)?.unwrap_or_default();
    all.retain(|logical_id, _| templates.is_null() || !templates.member(logical_id).is_null());
    let mut forgotten: Vec<_> = all.keys().cloned().collect();
    for page in pages(
        context,
        "ListStackResources",
        &[("StackName", stack.text("StackName"))],
        "NextToken",
    )
    .await?
    {
        for resource in page.find_all("member") {
            let [logical_id, kind, id] =
                ["LogicalResourceId", "ResourceType", "PhysicalResourceId"]
                    .map(|it| resource.text(it).to_owned());
            forgotten.retain(|it| *it != logical_id);
            match resource.text("ResourceStatus") {
                "CREATE_IN_PROGRESS" | "CREATE_FAILED" | "DELETE_COMPLETE" => {
                    all.remove(&logical_id)
                }
                _ => all.insert(logical_id, (kind, id)),
            };
        }
    }
    context.store().put(&record, &all).await?;
    Ok((all, forgotten))
}

/// Follows a dynamic reference to Parameter Store. Returns `None` for any other.
async fn dereference(context: &Context, key: Option<String>) -> Result<Option<String>> {
    let Some(name) = key
        .as_ref()
        .and_then(|it| it.strip_prefix("{{resolve:ssm:")?.strip_suffix("}}"))
    else {
        return Ok(key.filter(|it| !it.contains("{{")));
    };
    let found = context
        .for_service("ssm")
        .fetch_json("GetParameter", json!({ "Name": name }))
        .await;
    Ok(found
        .optional()?
        .map(|it| it.member("Parameter").text("Value").to_owned()))
}
