//! One key: what it does and where, who used it, its materials, who may use it, and what can be
//! done.

use kms_types::{Region, Timestamp};
use maud::{Markup, html};

use crate::{
    details::{Details, Grant, Material},
    events::Event,
    form::address,
    keys::{Key, Place},
    pages::{
        keys::{short, state, what},
        layout::{Life, Page, Tab, short_name},
        times::{ago, date},
    },
    watch::Now,
};

/// Everything that the page shows.
pub(crate) struct Shown<'a> {
    pub(crate) now: &'a Now,
    pub(crate) key: &'a Key,
    pub(crate) place: &'a Place,
    pub(crate) details: &'a Details,
    pub(crate) time: Timestamp,
}

/// The page.
pub(crate) fn page(shown: &Shown<'_>) -> Page {
    let Shown {
        now,
        key,
        place,
        details,
        time,
    } = shown;
    let (says, mood) = what(key, now);
    let region = &details.region;
    let main = html! {
        header.story {
            div {
                h1 { (key.name()) }
                p {
                    "Status: "
                    span.(mood) { (says) }
                    @if key.members.len() > 1 && mood == "ok" {
                        " in "
                        (key.members.len())
                        " Regions"
                    }
                    "."
                    @if let Err(refusal) = &details.last_usage {
                        " Its last use is unknown: " (refusal.to_string())
                    }
                    @if let Ok(Some(usage)) = &details.last_usage {
                        " Last used "
                        (ago(*time, (usage.timestamp * 1_000.0) as u64))
                        " in "
                        (region)
                        ": "
                        (usage.operation)
                        "."
                    }
                }
                p {
                    code { (place.arn) }
                }
                p { small { (place.key_spec) " " (place.key_usage) } }
            }
            (first_step(key, place, region))
        }
        (regions(now, key))
        @if key.places.len() > 1 {
            nav.tabs aria-label="Region" {
                @for name in in_order(now, key).filter(|name| key.places.contains_key(*name)) {
                    a   href=({
                            address(
                                &format!("/keys/{}", key.id),
                                &[("in", name.as_str())],
                            )
                        })
                        aria-current=[(name == region).then_some("true")]
                    { (name) }
                }
            }
        }
        (used(details, *time))
        (materials(key, details))
        (allowed(key, details))
        (names(key, place, details))
        (deletion(key, place, region))
    };
    Page {
        title: key.name().to_owned(),
        tab: Tab::Keys,
        main,
        life: Life::Lives,
    }
}

/// Its Regions as all pages have them.
fn in_order<'a>(now: &'a Now, key: &'a Key) -> impl Iterator<Item = &'a Region> {
    let all = now.view.data_regions().map(|region| &region.name);
    all.filter(|name| key.members.contains(*name))
}

/// The fields that every form about this key has.
fn about(call: &str, region: &Region, id: &str) -> Markup {
    html! {
        input type="hidden" name="call" value=(call);
        input type="hidden" name="region" value=(region);
        input type="hidden" name="KeyId" value=(id);
    }
}

/// A call without anything to fill in.
fn call(label: &str, call: &str, region: &Region, id: &str, class: &str) -> Markup {
    html! {
        form method="post" {
            (about(call, region, id))
            button class=[(!class.is_empty()).then_some(class)] { (label) }
        }
    }
}

fn first_step(key: &Key, place: &Place, region: &Region) -> Markup {
    let id = &key.id;
    match place.key_state.as_str() {
        "PendingDeletion" | "PendingReplicaDeletion" => {
            call("Cancel key deletion", "CancelKeyDeletion", region, id, "go")
        }
        "Disabled" => call(
            &format!("Enable in {region}"),
            "EnableKey",
            region,
            id,
            "go",
        ),
        _ => html! {},
    }
}

fn regions(now: &Now, key: &Key) -> Markup {
    let id = &key.id;
    let is_shared = key.is_multi_region();
    let free: Vec<&Region> = now
        .view
        .data_regions()
        .map(|region| &region.name)
        .filter(|name| !key.members.contains(*name))
        .collect();
    let primary = key.primary.as_ref();
    html! {
        section #regions {
            h2 { "Regions" }
            div.card {
                table.list {
                    tbody {
                        @for name in in_order(now, key) {
                            @let here = key
                                .places
                                .get(name)
                                .map_or("", |place| place.key_state.as_str());
                            @let shown = key.places.get(name).map_or("", Place::effective_state);
                            @let leads = is_shared && primary == Some(name);
                            tr id={ "in-" (name) } {
                                td {
                                    b { (name) }
                                    @if leads {
                                        " "
                                        span.tag.accent { "primary" }
                                    }
                                }
                                @let is_lost = now.lost.contains_key(name);
                                td  .({
                                    if is_lost {
                                        "bad"
                                    } else if shown == "Enabled" {
                                        "ok"
                                    } else {
                                        "warn"
                                    }
                                })
                                {
                                    @if is_lost { "unavailable" } @else if here.is_empty() {
                                        "unknown"
                                    } @else { (state(shown)) }
                                }
                                td.do {
                                    @if here == "Enabled" && !is_lost {
                                        (call("Disable", "DisableKey", name, id, ""))
                                    }
                                    @if here == "Disabled" && !is_lost {
                                        (call("Enable", "EnableKey", name, id, ""))
                                    }
                                    @if let Some(primary) = primary.filter(|_| is_shared && !leads && !is_lost) {
                                        form method="post" {
                                            (about("UpdatePrimaryRegion", primary, id))
                                            input type="hidden" name="PrimaryRegion" value=(name);
                                            button { "Make primary" }
                                        }
                                    }
                                }
                            }
                        }
                    }
                }
                @if let (true, Some(primary), false) = (is_shared, primary, free.is_empty()) {
                    form.line method="post" {
                        (about("ReplicateKey", primary, id))
                        label {
                            "New replica in "
                            select name="ReplicaRegion" {
                                @for region in &free {
                                    option { (region) }
                                }
                            }
                        }
                        button { "Replicate" }
                    }
                }
                @if !is_shared {
                    p.hint {
                        "A single-Region key cannot be replicated."
                    }
                }
            }
        }
    }
}

/// Where a refusal is explained.
pub(crate) fn why(event: &Event) -> String {
    let mut pairs = vec![("who", event.who.as_str()), ("in", event.region.as_str())];
    let action = format!("kms:{}", event.operation);
    pairs.push(("what", &action));
    pairs.extend(event.key.as_deref().map(|key| ("key", key)));
    let context: Vec<String> = event
        .context
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let context = context.join("\n");
    if !context.is_empty() {
        pairs.push(("context", &context));
    }
    address("/access", &pairs)
}

/// Calls on record.
pub(crate) fn calls(events: &[Event], time: Timestamp, has_key: bool) -> Markup {
    html! {
        table.list {
            thead {
                tr {
                    @for name in ["Time", "Principal", "Operation", "Result"] {
                        th scope="col" { (name) }
                    }
                    th.wide-only scope="col" { "Source address" }
                }
            }
            tbody {
                @for event in events {
                    tr {
                        td { (ago(time, event.at_ms)) }
                        td {
                            code title=(event.who) { (short_name(&event.who)) }
                        }
                        td {
                            (event.operation)
                            @if has_key {
                                @if let Some(key) = &event.key {
                                    br;
                                    code { (short(key.rsplit('/').next().unwrap_or(key))) }
                                }
                            }
                        }
                        td.bad[event.refusal.is_some()] {
                            @match &event.refusal {
                                Some(_) if event.is_denied() => {
                                    "denied "
                                    a href=(why(event)) { "Why?" }
                                }
                                Some((code, message)) => span title=(message) { (code) },
                                None => "succeeded",
                            }
                        }
                        td.wide-only {
                            small { (event.from) }
                        }
                    }
                }
            }
        }
    }
}

/// Names the records that a search could not read.
pub(crate) fn search_warnings(search: Option<&crate::events::Search>) -> Markup {
    html! {
        @for warning in search.iter().flat_map(|search| &search.warnings) {
            p.trouble { "This list may be incomplete. " (warning) }
        }
    }
}

fn used(details: &Details, time: Timestamp) -> Markup {
    html! {
        section #used {
            h2 {
                "Event history"
                small { "in " (details.region) }
            }
            (search_warnings(details.calls.as_ref().ok()))
            div.card {
                @match &details.calls {
                    Ok(found) if !found.events.is_empty() => (calls(&found.events, time, false)),
                    Ok(found) if found.is_cut_off => p.hint {
                        "No events were found, but not all records were searched: "
                        code { "meridian audit who" } " shows details."
                    },
                    Ok(_) => p.hint { "No events in the retained audit records." },
                    Err(refusal) => p.hint { "The records could not be searched: " (refusal.to_string()) },
                }
            }
        }
    }
}

fn materials(key: &Key, details: &Details) -> Markup {
    let primary = key.primary.as_ref().unwrap_or(&details.region);
    let id = &key.id;
    html! {
        @if let Ok(rotation) = &details.rotation {
            section #materials {
                h2 {
                    "Key rotation"
                    small { "earlier key material still decrypts" }
                }
                div.card {
                    @if let Err(refusal) = &details.materials {
                        p.hint { "Key materials: " (refusal.to_string()) }
                    }
                    @if let Ok(materials) = &details.materials {
                        ol.materials {
                            @for material in materials { (one_material(material)) }
                        }
                    }
                    div.line {
                        @if rotation.on_demand_rotation_start_date.is_some() {
                            span.warn { "A rotation is in progress. " }
                        }
                        (call("Rotate now", "RotateKeyOnDemand", primary, id, ""))
                        @if rotation.key_rotation_enabled {
                            span {
                                "Rotates automatically every "
                                (rotation.rotation_period_in_days.unwrap_or(365))
                                " days"
                                @if let Some(next) = rotation.next_rotation_date {
                                    ", next on "
                                    (date(next))
                                }
                                "."
                            }
                            (call("Disable automatic rotation", "DisableKeyRotation", primary, id, ""))
                        } @else {
                            form method="post" {
                                (about("EnableKeyRotation", primary, id))
                                button { "Enable automatic rotation" }
                                label {
                                    " every "
                                    input
                                        .short
                                        name="RotationPeriodInDays"
                                        value="365"
                                        inputmode="numeric";
                                    " days"
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn one_material(material: &Material) -> Markup {
    let is_current = material.key_material_state == "CURRENT";
    let how = match material.rotation_type.as_deref() {
        Some("ON_DEMAND") => "on-demand rotation",
        Some(_) => "automatic rotation",
        None => "created with the key",
    };
    html! {
        li.current[is_current] {
            b {
                @match material.rotation_date {
                    Some(at) => (date(at)),
                    None => "Initial",
                }
            }
            span {
                (how)
                @if is_current { ", current" }
            }
            code title=(material.key_material_id) { (short(&material.key_material_id)) }
        }
    }
}

fn allowed(key: &Key, details: &Details) -> Markup {
    let region = &details.region;
    let edit = address("/policy", &[("key", &key.id), ("in", region.as_str())]);
    html! {
        section #allowed {
            h2 {
                "Key policy and grants"
                small { "in " (region) }
            }
            div.card {
                @match &details.policy {
                    Ok(policy) => {
                        details {
                            summary { "Key policy" }
                            pre { (policy) }
                        }
                        p.line {
                            a.button href=(edit) { "Edit policy" }
                            span { "You can preview the effects before saving." }
                        }
                    }
                    Err(refusal) => p.hint { (refusal.to_string()) },
                }
                @match &details.grants {
                    Ok(grants) => {
                        @if !grants.is_empty() {
                            table.list {
                                tbody {
                                    @for grant in grants { (one_grant(grant, region, &key.id)) }
                                }
                            }
                        }
                    }
                    Err(refusal) => p.hint { "Grants: " (refusal.to_string()) },
                }
                details.form {
                    summary { "Create grant" }
                    form method="post" {
                        (about("CreateGrant", region, &key.id))
                        label {
                            span { "Grantee" }
                            input
                                name="GranteePrincipal"
                                placeholder="arn:aws:iam::000000000000:role/app";
                        }
                        label {
                            span { "Operations" }
                            input name="Operations" value="Encrypt, Decrypt";
                        }
                        label {
                            span { "Name" }
                            input name="Name" placeholder="optional";
                        }
                        button.go { "Grant" }
                    }
                }
            }
        }
    }
}

fn one_grant(grant: &Grant, region: &Region, id: &str) -> Markup {
    html! {
        tr {
            td {
                code title=(grant.grantee_principal) { (short_name(&grant.grantee_principal)) }
                @if !grant.name.is_empty() {
                    br;
                    small { (grant.name) }
                }
            }
            td {
                (grant.operations.join(", "))
                @if !grant.constraints.is_null() {
                    br;
                    small { "only with " (grant.constraints.to_string()) }
                }
            }
            td.do {
                form method="post" {
                    (about("RevokeGrant", region, id))
                    input type="hidden" name="GrantId" value=(grant.grant_id);
                    button { "Revoke" }
                }
            }
        }
    }
}

fn names(key: &Key, place: &Place, details: &Details) -> Markup {
    let region = &details.region;
    let id = &key.id;
    html! {
        section #names {
            h2 {
                "Aliases and tags"
                small { "in " (region) }
            }
            div.card {
                div.chips {
                    @for alias in key.aliases_in(region) {
                        div.fault {
                            code { (alias) }
                            form method="post" {
                                (about("DeleteAlias", region, id))
                                input type="hidden" name="AliasName" value=(alias);
                                button { "Remove" }
                            }
                        }
                    }
                    @if let Err(refusal) = &details.tags {
                        p.hint { "Tags: " (refusal.to_string()) }
                    }
                    @for tag in details.tags.iter().flatten() {
                        div.fault {
                            code { (tag.tag_key) "=" (tag.tag_value) }
                            form method="post" {
                                (about("UntagResource", region, id))
                                input type="hidden" name="TagKeys" value=(tag.tag_key);
                                button { "Remove" }
                            }
                        }
                    }
                }
                form.line method="post" {
                    input type="hidden" name="call" value="CreateAlias";
                    input type="hidden" name="region" value=(region);
                    input type="hidden" name="TargetKeyId" value=(id);
                    input name="AliasName" value="alias/" aria-label="Alias";
                    button { "Add alias" }
                }
                form.line method="post" {
                    (about("TagResource", region, id))
                    input name="TagKey" placeholder="tag" aria-label="Tag";
                    input name="TagValue" placeholder="value" aria-label="Tag value";
                    button { "Add tag" }
                }
                form.line method="post" {
                    (about("UpdateKeyDescription", region, id))
                    input
                        name="Description"
                        value=(place.description)
                        placeholder="description"
                        aria-label="Description";
                    button { "Save description" }
                }
            }
        }
    }
}

fn deletion(key: &Key, place: &Place, region: &Region) -> Markup {
    let is_pending = place.key_state.starts_with("Pending");
    html! {
        @if !is_pending {
            section #deletion {
                h2 { "Key deletion" }
                div.card {
                    form.line method="post" {
                        (about("ScheduleKeyDeletion", region, &key.id))
                        label {
                            "In "
                            (region)
                            " after "
                            input.short name="PendingWindowInDays" value="30" inputmode="numeric";
                            " days"
                        }
                        button.danger { "Schedule key deletion" }
                        span {
                            "After deletion, its ciphertexts cannot be decrypted"
                            @if key.members.len() > 1 { " in this Region" }
                            ". You can cancel during the waiting period."
                        }
                    }
                }
            }
        }
    }
}
