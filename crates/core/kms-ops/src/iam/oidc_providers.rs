//! OpenID Connect providers: whose tokens the roles of an account may trust [IAM:API].
//!
//! Deliberately absent: the keys of a provider. They are in the configuration of the nodes, so that
//! nobody who may call IAM makes a node fetch anything.

use kms_policy::Context;
use kms_state::{IdentityKey, IdentityRecord, iam::OidcProvider};
use std::collections::BTreeSet;

use super::{
    IamError, Tree,
    authorize::add_tags,
    call::{Decided, IamContext},
    page::page,
    params::{MOST_TAGS, Rule, too_many_tags},
    tags,
    write::Change,
};
use crate::authorization::principals::{is_same_key, replace_tags};

/// Most providers of an account, audiences of a provider, and fingerprints [IAM:limits].
const MOST_PROVIDERS: usize = 100;
const MOST_CLIENT_IDS: usize = 100;
const MOST_THUMBPRINTS: usize = 5;

const URL: Rule = Rule {
    pattern: r"[\u0021-\u007E]+",
    allowed: |c| c.is_ascii_graphic(),
    length: (1, 255),
};

/// The name in the API and in error messages.
const ARN_PARAMETER: &str = "OpenIDConnectProviderArn";

fn arn_of(context: &IamContext<'_>, url: &str) -> String {
    format!("arn:aws:iam::{}:oidc-provider/{url}", context.account())
}

pub(super) fn create(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let params = context.params();
    let given = params.required("Url", &URL)?;
    // A query or fragment would make two providers of one issuer [OIDC:discovery].
    let url = given
        .strip_prefix("https://")
        .filter(|url| !url.is_empty() && !url.starts_with('/') && !url.contains(['?', '#', '@']));
    let url = url.ok_or_else(|| {
        IamError::Validation(
            "Invalid Open ID Connect Provider URL: it must begin with https:// and have no query."
                .into(),
        )
    })?;
    let client_ids = client_ids(context)?;
    let thumbprints = thumbprints(context)?;
    let tags = params.tags("Tags")?;
    let arn = arn_of(context, url);
    context.authorize_creation("OpenIDConnectProvider", &arn, &tags, None)?;
    let account = context.account();
    let identity = context.view.identity();
    if identity.oidc_provider(account, url).is_some() {
        return Err(IamError::EntityAlreadyExists(format!(
            "Provider with url {given} already exists."
        )));
    }
    let first = IdentityKey::OidcProvider(account, String::new());
    if identity.from(&first).count() >= MOST_PROVIDERS {
        return Err(IamError::LimitExceeded(format!(
            "Cannot exceed quota for OpenIdConnectProvidersPerAccount: {MOST_PROVIDERS}"
        )));
    }
    let provider = OidcProvider {
        account,
        url: url.into(),
        client_ids,
        thumbprints,
        created_at: context.now(),
        tags,
    };
    let mut answer = vec![(ARN_PARAMETER, arn.into())];
    answer.extend((!provider.tags.is_empty()).then(|| ("Tags", tags::shown(&provider.tags))));
    Ok(put(context, provider, Some(Tree::Struct(answer))))
}

fn client_ids(context: &IamContext<'_>) -> Result<BTreeSet<String>, IamError> {
    let given = context.params().list("ClientIDList", "");
    let ids: BTreeSet<String> = given.into_iter().map(str::to_owned).collect();
    ids.iter().try_for_each(|id| check_client_id(id))?;
    match ids.len() > MOST_CLIENT_IDS {
        true => Err(too_many_client_ids()),
        false => Ok(ids),
    }
}

fn check_client_id(id: &str) -> Result<(), IamError> {
    match (1..=255).contains(&id.chars().count()) {
        true => Ok(()),
        false => Err(IamError::Validation(
            "A client ID must have 1 to 255 characters.".into(),
        )),
    }
}

fn too_many_client_ids() -> IamError {
    IamError::LimitExceeded(format!(
        "Cannot exceed quota for ClientIdsPerOpenIdConnectProvider: {MOST_CLIENT_IDS}"
    ))
}

fn thumbprints(context: &IamContext<'_>) -> Result<Vec<String>, IamError> {
    let given = context.params().list("ThumbprintList", "");
    let is_sha1 = |text: &&str| text.len() == 40 && text.bytes().all(|b| b.is_ascii_hexdigit());
    if given.len() > MOST_THUMBPRINTS || !given.iter().all(is_sha1) {
        return Err(IamError::Validation(format!(
            "Specify at most {MOST_THUMBPRINTS} thumbprints, each of 40 hexadecimal digits."
        )));
    }
    Ok(given.into_iter().map(str::to_owned).collect())
}

fn put(context: &IamContext<'_>, provider: OidcProvider, answer: Option<Tree>) -> Decided {
    let mut change = Change::new();
    change.put(context.view, IdentityRecord::OidcProvider(provider));
    Decided::Change(change, answer)
}

/// The provider that the call names, for a caller who may do `action` with it.
fn authorized<'a>(context: &IamContext<'a>, action: &str) -> Result<&'a OidcProvider, IamError> {
    authorized_with(context, action, |_| {})
}

fn authorized_with<'a>(
    context: &IamContext<'a>,
    action: &str,
    extra: impl FnOnce(&mut Context),
) -> Result<&'a OidcProvider, IamError> {
    let arn = context.params().arn(ARN_PARAMETER)?;
    context.authorize(action, arn, extra)?;
    let own = arn_of(context, "");
    let url = arn.strip_prefix(&own);
    let found = url.and_then(|url| {
        context
            .view
            .identity()
            .oidc_provider(context.account(), url)
    });
    found.ok_or_else(|| {
        IamError::NoSuchEntity(format!("OpenIDConnect Provider not found for arn {arn}"))
    })
}

pub(super) fn get(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let provider = authorized(context, "iam:GetOpenIDConnectProvider")?;
    let texts = |texts: &mut dyn Iterator<Item = &String>| {
        Tree::List(texts.map(|text| text.as_str().into()).collect())
    };
    let mut members = vec![
        ("Url", provider.url.as_str().into()),
        ("ClientIDList", texts(&mut provider.client_ids.iter())),
        ("ThumbprintList", texts(&mut provider.thumbprints.iter())),
        ("CreateDate", provider.created_at.into()),
    ];
    members.extend((!provider.tags.is_empty()).then(|| ("Tags", tags::shown(&provider.tags))));
    Ok(Decided::Answer(Some(Tree::Struct(members))))
}

pub(super) fn list(context: &IamContext<'_>) -> Result<Decided, IamError> {
    context.authorize("iam:ListOpenIDConnectProviders", "*", |_| {})?;
    let first = IdentityKey::OidcProvider(context.account(), String::new());
    let providers = context.view.identity().from(&first);
    let shown = providers.filter_map(|record| match record {
        IdentityRecord::OidcProvider(provider) => {
            Some(Tree::Struct(vec![("Arn", provider.arn().into())]))
        }
        _ => None,
    });
    Ok(Decided::Answer(Some(Tree::Struct(vec![(
        "OpenIDConnectProviderList",
        Tree::List(shown.collect()),
    )]))))
}

pub(super) fn delete(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let provider = authorized(context, "iam:DeleteOpenIDConnectProvider")?;
    let key = IdentityKey::OidcProvider(provider.account, provider.url.clone());
    let mut change = Change::new();
    change.delete(context.view, key);
    Ok(Decided::Change(change, None))
}

pub(super) fn add_client_id(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let provider = authorized(context, "iam:AddClientIDToOpenIDConnectProvider")?;
    let id = context.params().get("ClientID").unwrap_or_default();
    check_client_id(id)?;
    let mut provider = provider.clone();
    provider.client_ids.insert(id.into());
    match provider.client_ids.len() > MOST_CLIENT_IDS {
        true => Err(too_many_client_ids()),
        false => Ok(put(context, provider, None)),
    }
}

/// One that is not there is no error [IAM:API].
pub(super) fn remove_client_id(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let provider = authorized(context, "iam:RemoveClientIDFromOpenIDConnectProvider")?;
    let mut provider = provider.clone();
    let id = context.params().get("ClientID").unwrap_or_default();
    provider.client_ids.remove(id);
    Ok(put(context, provider, None))
}

pub(super) fn update_thumbprint(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let provider = authorized(context, "iam:UpdateOpenIDConnectProviderThumbprint")?;
    let thumbprints = thumbprints(context)?;
    let provider = OidcProvider {
        thumbprints,
        ..provider.clone()
    };
    Ok(put(context, provider, None))
}

pub(super) fn tag(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let new = context.params().tags("Tags")?;
    let provider = authorized_with(context, "iam:TagOpenIDConnectProvider", |conditions| {
        add_tags(conditions, &new)
    })?;
    let mut provider = provider.clone();
    replace_tags(&mut provider.tags, new);
    match provider.tags.len() > MOST_TAGS {
        true => Err(too_many_tags()),
        false => Ok(put(context, provider, None)),
    }
}

pub(super) fn untag(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let keys = context.params().list("TagKeys", "");
    let provider = authorized_with(context, "iam:UntagOpenIDConnectProvider", |conditions| {
        keys.iter()
            .for_each(|key| conditions.add("aws:TagKeys", *key));
    })?;
    let mut provider = provider.clone();
    provider
        .tags
        .retain(|key, _| !keys.iter().any(|gone| is_same_key(gone, key)));
    Ok(put(context, provider, None))
}

pub(super) fn list_tags(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let provider = authorized(context, "iam:ListOpenIDConnectProviderTags")?;
    let shown = provider
        .tags
        .iter()
        .map(|(key, value)| (key.clone(), tags::one(key, value)));
    Ok(Decided::Answer(Some(page(context, "Tags", shown)?)))
}
