//! ECR, which uses a repository's key under two grants.

use http::{Method, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    Call,
    call::{Reply, reply},
    context::Context,
    error::{Error, KeyProblem, KmsError, Result, ResultExt},
    full,
    json::JsonExt,
    kms::{DataKey, Grant},
    settings::{Settings, adopted},
};

const MANAGED_KEY: &str = "alias/aws/ecr";
const GRANTS: usize = 2;
const KEYLESS: [&str; 10] = [
    "BatchCheckLayerAvailability",
    "BatchDeleteImage",
    "DeleteLifecyclePolicy",
    "DeleteRepositoryPolicy",
    "GetAuthorizationToken",
    "GetLifecyclePolicy",
    "GetRepositoryPolicy",
    "PutImageScanningConfiguration",
    "PutLifecyclePolicy",
    "SetRepositoryPolicy",
];

/// The record of a repository with a KMS key, stored under its ARN.
#[derive(Serialize, Deserialize)]
struct Repository {
    key_arn: String,
    grants: Vec<Grant>,
    /// Stands for those of all layers and manifests.
    data_key: Option<DataKey>,
}

/// Whether an unsigned request is one of Docker's, which only MiniStack serves.
pub(super) async fn is_registry_route(call: &Call) -> Result<bool> {
    let path = call.head.uri.path();
    let is_about_image = ["/manifests/", "/blobs/"]
        .iter()
        .any(|it| path.contains(it));
    Ok(path.starts_with("/v2/") && is_about_image && call.context.front.is_ministack().await?)
}

pub(super) async fn handle(call: &Call) -> Reply {
    let context = &call.context;
    if context.caller.is_none() {
        return forward_registry_route(call).await;
    }
    let input = call.input()?;
    let name = input.text("repositoryName");
    match call.operation() {
        "CreateRepository" => create(call, name, input.clone()).await,
        "DeleteRepository" => delete(call, name).await,
        "InitiateLayerUpload" | "UploadLayerPart" | "CompleteLayerUpload" | "PutImage" => {
            if !use_key(context, name, false).await.map_kms(translate)? {
                call.count_unchecked();
            }
            call.forward().await
        }
        "BatchGetImage" | "GetDownloadUrlForLayer" => {
            if !use_key(context, name, true).await.map_kms(translate)? {
                call.unchecked_read()?;
            }
            call.forward().await
        }
        _ => call.forward_other(&KEYLESS).await,
    }
}

/// Such a request names neither its account nor its Region, so its key cannot be checked.
async fn forward_registry_route(call: &Call) -> Reply {
    let context = &call.context;
    let counter = format!("ecr:{} /v2/", call.head.method);
    let name = call
        .head
        .uri
        .path()
        .trim_start_matches("/v2/")
        .rsplitn(3, '/')
        .nth(2);
    let found = settings(context, name.unwrap_or_default()).await?;
    match call.head.method == Method::GET && found.is_none_or(|it| it.key.is_some()) {
        true => context.front.unchecked_read(&counter)?,
        false => context.front.count_unchecked(&counter),
    }
    call.forward().await
}

async fn create(call: &Call, name: &str, mut input: Value) -> Reply {
    let context = &call.context;
    let _lock = context.front.granting_repositories.lock().await;
    let mut repository = None;
    if let Some(key) = key_of(&input).map(str::to_owned) {
        let granted = grant(context, name, &key).await.map_kms(translate)?;
        for configuration in input.items_mut("encryptionConfiguration") {
            configuration.set("kmsKey", granted.key_arn.as_str());
        }
        repository = Some(granted);
    }
    let response = call.exchange_json(&input).await;
    if response.is_err() {
        retire(context, repository.as_ref()).await;
        return reply(response?);
    }
    replace(context, name, repository).await?;
    if let Some(settings) = settings(context, name).await? {
        settings
            .accept(context, own_key(context, name)?.as_deref())
            .await?;
    }
    reply(response?)
}

async fn delete(call: &Call, name: &str) -> Reply {
    let context = &call.context;
    let _lock = context.front.granting_repositories.lock().await;
    let response = call.exchange().await?;
    let repository = load(context, name)?;
    context.store().remove(&arn(context, name)).await?;
    Settings::forget(context, name).await?;
    for grant in repository.iter().flat_map(|it| &it.grants) {
        // Any other refusal means that the grant or its key is gone.
        if let Err(error) = context.kms().retire(grant).await.split_kms()?
            && error.problem() == KeyProblem::Denied
        {
            match context.kms().is_aws_managed(&grant.key_arn).await? {
                true => context.retire(grant).await,
                // As on AWS, the repository is gone nevertheless, and its grants stay.
                false => return Err(translate(&error)),
            }
        }
    }
    Ok(response.map(full))
}

/// Returns `false` if the repository's key cannot be checked.
async fn use_key(context: &Context, name: &str, is_pull: bool) -> Result<bool> {
    if !refresh(context, name).await? {
        return Ok(false);
    }
    let Some(repository) = load(context, name)? else {
        return Ok(true);
    };
    let arn = arn(context, name);
    let kms = context.kms_as_grantee();
    let data_key = match repository.data_key.filter(|_| is_pull) {
        Some(data_key) => data_key,
        // A pull also gets here, for images that were pushed past the front.
        None => {
            let object = format!(
                "arn:aws:s3:::prod-{}-starport-layer-bucket/{name}",
                context.region
            );
            let pairs = json!({ "aws:ecr:arn": arn, "aws:s3:arn": object });
            let data_key = kms.generate(&repository.key_arn, pairs).await?;
            let remember = |it: &mut Repository| _ = it.data_key.get_or_insert(data_key.clone());
            context.store().update(&arn, remember).await?;
            data_key
        }
    };
    if is_pull {
        kms.decrypt(&data_key).await?;
    }
    Ok(true)
}

/// Adopts a repository that a stack, an earlier release or a request past the front has created.
async fn refresh(context: &Context, name: &str) -> Result<bool> {
    let _lock = context.front.granting_repositories.lock().await;
    let Some(settings) = settings(context, name).await? else {
        return replace(context, name, None).await.map(|()| true);
    };
    if settings.replaces(context, own_key(context, name)?.as_deref())? {
        let mut repository = None;
        if let Some(key) = &settings.key {
            let granted = grant(&context.as_root(), name, key).await;
            repository = adopted(context, Some(key), granted).await?;
            if repository.is_none() {
                return Ok(false);
            }
        }
        replace(context, name, repository).await?;
    }
    settings
        .accept(context, own_key(context, name)?.as_deref())
        .await
        .map(|()| true)
}

async fn settings(context: &Context, name: &str) -> Result<Option<Settings>> {
    let found = context
        .fetch_json("DescribeRepositories", json!({ "repositoryNames": [name] }))
        .await;
    let found = found.optional()?.unwrap_or_default();
    let Some(repository) = found.items("repositories").first() else {
        return Settings::forget(context, name).await.map(|()| None);
    };
    Settings::new(
        context,
        name,
        repository.member("createdAt").clone(),
        key_of(repository),
    )
    .map(Some)
}

async fn grant(context: &Context, name: &str, key: &str) -> Result<Repository> {
    let kms = context.kms();
    let mut repository = Repository {
        key_arn: kms.resolve(key).await?,
        grants: Vec::new(),
        data_key: None,
    };
    let pairs = json!({ "aws:ecr:arn": arn(context, name) });
    for _ in 0..GRANTS {
        let grant = kms
            .create_grant(&repository.key_arn, &pairs, &["GenerateDataKey", "Decrypt"])
            .await;
        let grant = context
            .retire_on_error(repository.grants.first(), grant)
            .await?;
        repository.grants.push(grant);
    }
    Ok(repository)
}

async fn replace(context: &Context, name: &str, repository: Option<Repository>) -> Result<()> {
    let previous = load(context, name)?;
    context
        .store()
        .put(&arn(context, name), &repository)
        .await?;
    retire(context, previous.as_ref()).await;
    Ok(())
}

async fn retire(context: &Context, repository: Option<&Repository>) {
    for grant in repository.iter().flat_map(|it| &it.grants) {
        context.retire(grant).await;
    }
}

/// Returns the key in a request or a description.
fn key_of(repository: &Value) -> Option<&str> {
    let configuration = repository.member("encryptionConfiguration");
    let has_key = matches!(configuration.text("encryptionType"), "KMS" | "KMS_DSSE");
    has_key.then(|| configuration.non_empty("kmsKey").unwrap_or(MANAGED_KEY))
}

fn load(context: &Context, name: &str) -> Result<Option<Repository>> {
    context.store().get(&arn(context, name))
}

fn own_key(context: &Context, name: &str) -> Result<Option<String>> {
    Ok(load(context, name)?.map(|it| it.key_arn))
}

fn arn(context: &Context, name: &str) -> String {
    context.arn("", &format!("repository/{name}"))
}

/// Unlike the other services' errors, this one has a member of its own.
fn translate(error: &KmsError) -> Error {
    let body =
        json!({ "__type": "KmsException", "message": error.relayed(), "kmsError": error.code });
    let response = Response::builder()
        .status(400)
        .header("content-type", "application/x-amz-json-1.1");
    match response.body(body.to_string().into()) {
        Ok(response) => Error::Emulator(Box::new(response)),
        Err(error) => Error::internal(error),
    }
}
