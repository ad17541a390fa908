//! Lists IAM entities and keys, as the requests that would create and delete them.

use kms_client::KeyMetadata;
use kms_types::percent;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::{access_keys, iam, keys::STAND_IN};
use crate::{
    context::Context,
    error::{Error, Result, ResultExt},
    fixing_tags::EMULATOR_ID_TAG,
    json::JsonExt,
    xml::Element,
};

/// Names start with a digit, so that an entry follows those that it needs.
pub(super) type Inventory = BTreeMap<String, Entry>;

/// One entity or setting. An action is empty if there is nothing to do.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) create: String,
    /// Used if `create` finds that it exists.
    pub(super) update: String,
    pub(super) delete: String,
    /// The parameters of all three actions, each of which ignores the others'.
    pub(super) input: Value,
}

impl Entry {
    /// Replaces `_` in the actions with `kind`.
    fn new(kind: &str, actions: [&str; 3], input: Value) -> Self {
        let [create, update, delete] = actions.map(|action| action.replace('_', kind));
        Self {
            create,
            update,
            delete,
            input,
        }
    }
}

pub(super) async fn of_iam(context: &Context) -> Result<Inventory> {
    let mut all = Inventory::new();
    for page in pages(context, "ListPolicies", &[("Scope", "Local")], "Marker").await? {
        for policy in page.items("ListPoliciesResult/Policies") {
            let arn = policy.text("Arn");
            add_policy(&mut all, policy, &policy_document(context, arn).await?);
        }
    }
    for kind in ["Group", "Role", "User"] {
        let list = format!("GetAccountAuthorizationDetailsResult/{kind}DetailList");
        let entities = match pages(
            context,
            "GetAccountAuthorizationDetails",
            &[("Filter.member.1", kind)],
            "Marker",
        )
        .await
        {
            // moto fails here once a template has given a role an inline policy.
            Err(Error::Emulator(_)) if kind == "Role" => roles_one_by_one(context).await?,
            pages => pages?
                .iter()
                .flat_map(|page| page.items(&list))
                .cloned()
                .collect(),
        };
        for entity in &entities {
            add_entity(&mut all, kind, entity);
            if kind == "User" {
                access_keys::note_keys_of(context, entity.text("UserName")).await?;
            }
        }
    }
    Ok(all)
}

/// Lists the cluster's IAM as clients see it.
pub(super) async fn of_cluster(context: &Context) -> Result<Inventory> {
    const ACTION: &str = "GetAccountAuthorizationDetails";
    let mut all = Inventory::new();
    let mut input = json!({});
    loop {
        let page = context.call_as_root(ACTION, &input).await?;
        let page = Element::parse(iam::shown(context, ACTION, &page)?.as_bytes())?;
        let list = |name: &str| page.items(&format!("{ACTION}Result/{name}"));
        for kind in ["Group", "Role", "User"] {
            for entity in list(&format!("{kind}DetailList")) {
                add_entity(&mut all, kind, entity);
            }
        }
        for policy in list("Policies") {
            let mut versions = policy.items("PolicyVersionList").iter();
            let default = versions.find(|it| it.text("IsDefaultVersion") == "true");
            if let Some(version) = default.filter(|_| !policy.text("Arn").contains(iam::AWS_POLICY))
            {
                add_policy(&mut all, policy, &decoded(version.text("Document")));
            }
        }
        match page.find_text("Marker") {
            "" => return Ok(all),
            marker => input.set("Marker", marker),
        }
    }
}

fn add_policy(all: &mut Inventory, policy: &Element, document: &str) {
    let arn = policy.text("Arn");
    let input = json!({
        "PolicyArn": arn,
        "PolicyName": policy.text("PolicyName"),
        "Path": path(policy),
        "PolicyDocument": document,
        "SetAsDefault": "true",
    });
    all.insert(
        format!("1 {arn}"),
        Entry::new("Policy", ["Create_", "Create_Version", "Delete_"], input),
    );
}

/// Returns the roles in the form of GetAccountAuthorizationDetails.
async fn roles_one_by_one(context: &Context) -> Result<Vec<Element>> {
    let mut roles = Vec::new();
    for page in pages(context, "ListRoles", &[], "Marker").await? {
        for name in page.find_all("RoleName") {
            let name = [("RoleName", &*name.content)];
            let get = |action| context.fetch_xml(action, &name);
            let mut role = get("GetRole")
                .await?
                .at("GetRoleResult/Role")
                .cloned()
                .unwrap_or_default();
            let mut inline = Element::new("RolePolicyList", &[]);
            for policy in get("ListRolePolicies").await?.find_all("member") {
                let names = [name, [("PolicyName", &policy.content)]].concat();
                inline.children.extend(
                    context
                        .fetch_xml("GetRolePolicy", &names)
                        .await?
                        .at("GetRolePolicyResult")
                        .cloned(),
                );
            }
            let mut attached = Element::new("AttachedManagedPolicies", &[]);
            attached.children.extend(
                get("ListAttachedRolePolicies")
                    .await?
                    .find_all("member")
                    .into_iter()
                    .cloned(),
            );
            role.children.extend([inline, attached]);
            roles.push(role);
        }
    }
    Ok(roles)
}

fn add_entity(all: &mut Inventory, kind: &str, entity: &Element) {
    let member = format!("{kind}Name");
    let name = entity.text(&member);
    for policy in entity.items("AttachedManagedPolicies") {
        add_attachment(all, kind, name, policy.text("PolicyArn"));
    }
    let mut add = |rank: u8, part: &str, actions, mut input: Value| {
        input.set(&member, name);
        all.insert(
            format!("{rank} {kind} {name} {part}"),
            Entry::new(kind, actions, input),
        );
    };
    let trust = decoded(entity.text("AssumeRolePolicyDocument"));
    let input = json!({
        "Path": path(entity),
        "UniqueId": entity.text(&format!("{kind}Id")),
        "AssumeRolePolicyDocument": trust,
        "PolicyDocument": trust,
    });
    let update = if kind == "Role" {
        "UpdateAssumeRolePolicy"
    } else {
        ""
    };
    add(2, "", ["Create_", update, "Delete_"], input);
    for policy in entity.items(&format!("{kind}PolicyList")) {
        let name = policy.text("PolicyName");
        let input =
            json!({ "PolicyName": name, "PolicyDocument": decoded(policy.text("PolicyDocument")) });
        add(3, name, ["Put_Policy", "", "Delete_Policy"], input);
    }
    for Element { content, .. } in entity.items("GroupList") {
        add(
            5,
            content,
            ["Add_ToGroup", "", "Remove_FromGroup"],
            json!({ "GroupName": content }),
        );
    }
    for tag in entity.items("Tags") {
        let key = tag.text("Key");
        let input = json!({ "Tags.member.1.Key": key, "Tags.member.1.Value": tag.text("Value"), "TagKeys.member.1": key });
        if !key.starts_with("aws:") {
            add(6, key, ["Tag_", "", "Untag_"], input);
        }
    }
    let boundary = entity.text("PermissionsBoundary/PermissionsBoundaryArn");
    if !boundary.is_empty() {
        add(
            7,
            "",
            ["Put_PermissionsBoundary", "", "Delete_PermissionsBoundary"],
            json!({ "PermissionsBoundary": boundary }),
        );
    }
}

pub(super) fn add_attachment(all: &mut Inventory, kind: &str, name: &str, arn: &str) {
    let input = json!({ format!("{kind}Name"): name, "PolicyArn": arn });
    all.insert(
        format!("4 {kind} {name} {arn}"),
        Entry::new(kind, ["Attach_Policy", "", "Detach_Policy"], input),
    );
}

/// Adds the state and the policy from a key's template, to replace those that the emulator reports.
pub(super) fn add_key_update(all: &mut Inventory, id: &str, properties: &Value) {
    let enabled = properties.member("Enabled");
    let action = if enabled == false || enabled == "false" {
        "Disable_"
    } else {
        "Enable_"
    };
    all.insert(
        format!("5 {id}"),
        Entry::new("Key", [action, "", ""], json!({ "KeyId": id })),
    );
    add_key_policy(all, id, properties.member("KeyPolicy"));
}

/// It comes last, because it may not allow the other requests.
fn add_key_policy(all: &mut Inventory, id: &str, policy: &Value) {
    let input = json!({ "KeyId": id, "Policy": policy_text(policy), "BypassPolicyLockoutSafetyCheck": true });
    all.insert(
        format!("6 {id}"),
        Entry::new("Key", ["Put_Policy", "", ""], input),
    );
}

fn policy_text(policy: &Value) -> String {
    policy.as_str().map_or_else(|| policy.to_string(), decoded)
}

pub(super) async fn of_kms(context: &Context) -> Result<Inventory> {
    let mut all = Inventory::new();
    let aliases = list(context, "ListAliases", "Aliases").await?;
    for key in list(context, "ListKeys", "Keys").await? {
        let id = key.text("KeyId");
        let names = aliases
            .iter()
            .filter(|it| it.text("TargetKeyId").ends_with(id));
        let names: Vec<_> = names.map(|it| it.text("AliasName")).collect();
        // The cluster has its own AWS managed keys.
        if !names.iter().any(|name| name.starts_with("alias/aws/")) {
            // A running stack may have deleted the key meanwhile.
            add_key(&mut all, context, id, &names).await.optional()?;
        }
    }
    Ok(all)
}

async fn add_key(
    all: &mut Inventory,
    context: &Context,
    theirs: &str,
    aliases: &[&str],
) -> Result<()> {
    let get = |operation| {
        context.fetch_json(
            operation,
            json!({ "KeyId": theirs, "PolicyName": "default" }),
        )
    };
    let stored = get("GetKeyPolicy")
        .await?
        .remove("Policy")
        .unwrap_or_default();
    let described = match get("DescribeKey").await {
        // moto stores a template's policy in a form that it cannot evaluate.
        Err(Error::Emulator(response)) if response.status().is_server_error() => {
            let input =
                json!({ "KeyId": theirs, "PolicyName": "default", "Policy": policy_text(&stored) });
            context.fetch_json("PutKeyPolicy", input).await?;
            get("DescribeKey").await
        }
        described => described,
    };
    // moto ignores the conditions of a Deny. Its stacks make only symmetric keys.
    let described = described.optional()?.map(|it| KeyMetadata::parse(&it));
    let key = described.transpose().map_err(Error::internal)?;
    let key = key.unwrap_or_default();
    if key.key_state.ends_with("Deletion") {
        return Ok(());
    }
    let id = context.front.translate(theirs.as_bytes(), false)?;
    let mut add = |name: String, actions, mut input: Value| {
        input.set("KeyId", id.as_str());
        all.insert(name, Entry::new("Key", actions, input));
    };
    for name in aliases {
        add(
            format!("2 {name}"),
            ["CreateAlias", "UpdateAlias", "DeleteAlias"],
            json!({ "AliasName": name, "TargetKeyId": id }),
        );
    }
    for tag in get("ListResourceTags").await?.items("Tags") {
        let name = tag.text("TagKey");
        if !name.is_empty() && !name.starts_with("aws:") {
            add(
                format!("3 {id} {name}"),
                ["TagResource", "", "UntagResource"],
                json!({ "Tags": [tag], "TagKeys": [name] }),
            );
        }
    }
    let description = key.description.as_deref().unwrap_or_default();
    if description == STAND_IN {
        return Ok(());
    }
    let primary = key.primary_region().filter(|it| !it.is_empty());
    let (create, mut input) = match primary.filter(|it| *it != context.region.as_str()) {
        Some(primary) => (
            "Replicate_",
            json!({ "PrimaryRegion": primary, "ReplicaRegion": context.region }),
        ),
        None => (
            "Create_",
            json!({ "Tags": [{ "TagKey": EMULATOR_ID_TAG, "TagValue": id }], "MultiRegion": key.multi_region == Some(true) }),
        ),
    };
    input.set("Description", description);
    for (name, value) in [
        ("KeySpec", &key.key_spec),
        ("KeyUsage", &key.key_usage),
        ("Origin", &key.origin),
    ] {
        if let Some(value) = value.as_deref().filter(|it| !it.is_empty()) {
            input.set(name, value);
        }
    }
    add(
        format!("1 {id}"),
        [create, "Update_Description", "Schedule_Deletion"],
        input,
    );
    let rotation = get("GetKeyRotationStatus").await.optional()?;
    if rotation.is_some_and(|it| it.is_true("KeyRotationEnabled")) {
        add(
            format!("4 {id}"),
            ["Enable_Rotation", "", "Disable_Rotation"],
            json!({}),
        );
    }
    if key.key_state != "PendingImport" {
        let action = if key.enabled == Some(false) {
            "Disable_"
        } else {
            "Enable_"
        };
        add(format!("5 {id}"), [action, "", ""], json!({}));
    }
    add_key_policy(all, &id, &stored);
    Ok(())
}

pub(super) async fn policy_document(context: &Context, arn: &str) -> Result<String> {
    let policy = context
        .fetch_xml("GetPolicy", &[("PolicyArn", arn)])
        .await?;
    let parameters = [
        ("PolicyArn", arn),
        ("VersionId", policy.find_text("DefaultVersionId")),
    ];
    Ok(decoded(
        context
            .fetch_xml("GetPolicyVersion", &parameters)
            .await?
            .find_text("Document"),
    ))
}

/// Returns all pages of a list in a Query service.
pub(super) async fn pages(
    context: &Context,
    action: &str,
    parameters: &[(&str, &str)],
    marker: &str,
) -> Result<Vec<Element>> {
    let mut pages: Vec<Element> = Vec::new();
    loop {
        let next = pages.last().map(|page| (marker, page.find_text(marker)));
        if next.is_some_and(|(_, value)| value.is_empty()) {
            return Ok(pages);
        }
        pages.push(
            context
                .fetch_xml(action, &[parameters, next.as_slice()].concat())
                .await?,
        );
    }
}

async fn list(context: &Context, operation: &str, member: &str) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    let mut input = json!({});
    loop {
        let page = context.fetch_json(operation, input.clone()).await?;
        all.extend_from_slice(page.items(member));
        match page.non_empty("NextMarker") {
            Some(marker) => input.set("Marker", marker),
            None => return Ok(all),
        }
    }
}

fn path(entity: &Element) -> &str {
    Some(entity.text("Path"))
        .filter(|path| path.starts_with('/'))
        .unwrap_or("/")
}

/// Emulators return a policy as JSON, percent-encoded, or as a Python literal, which YAML reads.
fn decoded(document: &str) -> String {
    let text = match document.starts_with('%') {
        true => percent::decode_lossy(document),
        false => document.to_owned(),
    };
    super::template::parse(&text).map_or(text, |policy| policy.to_string())
}
