//! One key: what it does and where, who used it, its materials, who may use it, and what can be
//! done.

use kms_ops::{is_shared_change, state_allows};
use kms_types::{Operation, Region, Timestamp};
use maud::{Markup, html};

use crate::{
    details::{Details, Grant, Material},
    events::{ENOUGH, Event, Search},
    form::address,
    keys::{Key, MAX_DETAILS, Place},
    pages::{
        keys::{short, state, what},
        layout::{Life, Page, Tab, button, short_name},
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
                    @if key.members.len() > 1 && mood == "ok" { " in " (key.members.len()) " Regions" }
                    "."
                    @if let Err(refusal) = &details.last_usage {
                        " Its last use is unknown: " (refusal.to_string())
                    }
                    @if let Ok(Some(usage)) = &details.last_usage {
                        " Last used " (ago(*time, (usage.timestamp * 1_000.0) as u64))
                        " in " (region) ": " (usage.operation) "."
                    }
                }
                p {
                    code { (place.arn) }
                }
                p { small { (place.key_spec) " " (place.key_usage) } }
            }
            @if place.key_state.ends_with("Deletion") {
                (shown.action("Cancel key deletion", Operation::CancelKeyDeletion, region, html! {}))
            }
        }
        (regions(shown))
        @if key.places.len() > 1 {
            nav.tabs aria-label="Region" {
                @for name in in_order(now, key).filter(|name| key.places.contains_key(*name)) {
                    a href=(address(&format!("/keys/{}", key.id), &[("in", name.as_str())]))
                        aria-current=[(name == region).then_some("true")]
                    { (name) }
                }
            }
        }
        section #used {
            h2 { "Event history" small { "in " (region) ", at " (time.format("%H:%M:%S")) " UTC" } }
            (search_results(details.calls.as_ref().map_err(ToString::to_string), *time, false))
        }
        (materials(shown))
        (allowed(shown))
        (names(shown))
        (deletion(shown))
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

impl Shown<'_> {
    /// Returns why a Region cannot carry out the operation on this key now.
    fn obstacle(&self, operation: Operation, region: &Region) -> Option<String> {
        if self.now.lost.contains_key(region) {
            return Some(format!("{region} is unavailable."));
        }
        if is_shared_change(operation)
            && self.key.is_multi_region()
            && let Some(obstacle) = self.now.view.shared_obstacle(region)
        {
            return Some(obstacle.clone());
        }
        let current = &self.key.places.get(region)?.key_state;
        let is_allowed = state_allows(operation, current.parse().ok()?);
        (!is_allowed).then(|| format!("The key is {} in {region}.", state(current)))
    }

    /// A form that sends one request about this key to `region`.
    fn action(&self, label: &str, operation: Operation, region: &Region, fields: Markup) -> Markup {
        self.form(
            label,
            operation,
            region,
            fields,
            self.obstacle(operation, region),
        )
    }

    fn form(
        &self,
        label: &str,
        operation: Operation,
        region: &Region,
        fields: Markup,
        obstacle: Option<String>,
    ) -> Markup {
        let class = if operation == Operation::ScheduleKeyDeletion {
            "danger"
        } else {
            ""
        };
        html! {
            form.line method="post" {
                (hidden("call", operation.name())) (hidden("region", region.as_str())) (hidden("KeyId", &self.key.id))
                (fields)
                (button(label, class, obstacle.as_deref()))
            }
        }
    }
}

fn hidden(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}

fn regions(shown: &Shown<'_>) -> Markup {
    let Shown { now, key, .. } = shown;
    let all = now.view.data_regions().map(|region| &region.name);
    let free = Vec::from_iter(all.filter(|name| !key.members.contains(*name)));
    let primary = key.primary.as_ref().filter(|_| key.is_multi_region());
    html! {
        section #regions {
            h2 { "Regions" }
            div.card {
                table.list { tbody { @for name in in_order(now, key) { (member(shown, name, primary)) } } }
                @if let Some(primary) = primary {
                    @for region in free {
                        @let operation = Operation::ReplicateKey;
                        @let obstacle = shown.obstacle(operation, primary).or(shown.obstacle(operation, region));
                        @let target = hidden("ReplicaRegion", region.as_str());
                        (shown.form(&format!("Replicate to {region}"), operation, primary, target, obstacle))
                    }
                } @else {
                    p.hint { "A single-Region key cannot be replicated." }
                }
            }
        }
    }
}

fn member(shown: &Shown<'_>, name: &Region, primary: Option<&Region>) -> Markup {
    let place = shown.key.places.get(name);
    let (says, mood) = match place.map_or("", Place::effective_state) {
        _ if shown.now.lost.contains_key(name) => ("unavailable".into(), "bad"),
        "" => ("unknown".into(), "warn"),
        current => (
            state(current),
            if current == "Enabled" { "ok" } else { "warn" },
        ),
    };
    let (label, switch) = match place.is_some_and(|place| place.key_state == "Disabled") {
        true => ("Enable", Operation::EnableKey),
        false => ("Disable", Operation::DisableKey),
    };
    html! {
        tr id={ "in-" (name) } {
            td { b { (name) } @if primary == Some(name) { " " span.tag.accent { "primary" } } }
            td.(mood) { (says) }
            td.do {
                (shown.action(label, switch, name, html! {}))
                @if let Some(primary) = primary.filter(|primary| *primary != name) {
                    @let operation = Operation::UpdatePrimaryRegion;
                    @let obstacle = shown.obstacle(operation, name).or(shown.obstacle(operation, primary));
                    (shown.form("Make primary", operation, primary, hidden("PrimaryRegion", name.as_str()), obstacle))
                }
            }
        }
    }
}

/// Shows the requests that a search has found, and what it could not read.
pub(crate) fn search_results(
    search: Result<&Search, String>,
    time: Timestamp,
    has_key: bool,
) -> Markup {
    html! {
        @for warning in search.iter().flat_map(|search| &search.warnings) {
            p.trouble { "This list may be incomplete. " (warning) }
        }
        div.card {
            @match search {
                Ok(found) if !found.events.is_empty() => table.list {
                    thead { tr {
                        @for name in ["Time", "Principal", "Operation", "Result"] { th scope="col" { (name) } }
                        th.wide-only scope="col" { "Source address" }
                    } }
                    tbody { @for event in found.events.iter().take(ENOUGH) { (one_event(event, time, has_key)) } }
                },
                Ok(found) if found.is_cut_off => p.hint { "None were found, but not all records were searched." },
                Ok(_) => p.hint { "None in the retained audit records." },
                Err(why) => p.hint { "The records could not be searched: " (why) },
            }
        }
    }
}

fn one_event(event: &Event, time: Timestamp, has_key: bool) -> Markup {
    html! {
        tr {
            td { (ago(time, event.at_ms)) }
            td { code title=(event.who) { (short_name(&event.who)) } }
            td {
                (event.operation)
                @if has_key {
                    br;
                    small { (event.region) " " }
                    @if let Some(key) = &event.key { code { (short(key.rsplit('/').next().unwrap_or(key))) } }
                }
            }
            td.bad[event.refusal.is_some()] {
                @match &event.refusal {
                    Some(_) if event.is_denied() => {
                        "denied " a href=(address("/access", &[("event", &event.id)])) { "Why?" }
                    }
                    Some((code, message)) => span title=(message) { (code) },
                    None => "succeeded",
                }
            }
            td.wide-only { small { (event.from) } }
        }
    }
}

fn materials(shown: &Shown<'_>) -> Markup {
    let Shown {
        key,
        details,
        place,
        ..
    } = shown;
    let primary = key.primary.as_ref().unwrap_or(&details.region);
    let period = html! {
        label { "Every " input.short name="RotationPeriodInDays" value="365" inputmode="numeric"; " days" }
    };
    html! {
        @if place.key_spec == "SYMMETRIC_DEFAULT" {
            section #materials {
                h2 { "Key rotation" small { "earlier key material still decrypts" } }
                div.card {
                    @match &details.materials {
                        Ok(all) => ol.materials { @for material in all { (one_material(material)) } },
                        Err(refusal) => p.hint { "Key materials: " (refusal) },
                    }
                    @match &details.rotation {
                        Err(refusal) => p.hint { "Rotation: " (refusal) },
                        Ok(rotation) => {
                            @let operation = Operation::RotateKeyOnDemand;
                            @let is_busy = rotation.on_demand_rotation_start_date.map(|_| "A rotation is in progress.".into());
                            (shown.form("Rotate now", operation, primary, html! {}, shown.obstacle(operation, primary).or(is_busy)))
                            @if rotation.key_rotation_enabled {
                                (shown.action("Disable automatic rotation", Operation::DisableKeyRotation, primary, html! { span {
                                    "Rotates every " (rotation.rotation_period_in_days.unwrap_or(365)) " days"
                                    @if let Some(next) = rotation.next_rotation_date { ", next on " (date(next)) }
                                    "."
                                } }))
                            } @else if place.origin == "AWS_KMS" {
                                (shown.action("Enable automatic rotation", Operation::EnableKeyRotation, primary, period))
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

fn allowed(shown: &Shown<'_>) -> Markup {
    let Shown {
        key,
        details,
        place,
        ..
    } = shown;
    let region = &details.region;
    let uses: &[&str] = match place.key_usage.as_str() {
        "SIGN_VERIFY" => &["Sign", "Verify"],
        "GENERATE_VERIFY_MAC" => &["GenerateMac", "VerifyMac"],
        "KEY_AGREEMENT" => &["DeriveSharedSecret"],
        _ if place.key_spec == "SYMMETRIC_DEFAULT" => &["Encrypt", "Decrypt", "GenerateDataKey"],
        _ => &["Encrypt", "Decrypt"],
    };
    let terms = html! {
        input name="GranteePrincipal" placeholder="the grantee's ARN" aria-label="Grantee";
        input name="Name" placeholder="name, optional" aria-label="Grant name";
        @for name in uses { label.box { input type="checkbox" name="Operations" value=(name) checked; (name) } }
    };
    html! {
        section #allowed {
            h2 { "Key policy and grants" small { "in " (region) } }
            div.card {
                @match &details.policy {
                    Ok(policy) => {
                        details { summary { "Key policy" } pre { (policy) } }
                        p.line {
                            a.button href=(address("/policy", &[("key", &key.id), ("in", region.as_str())])) { "Edit policy" }
                            span { "You can preview the effects before saving." }
                        }
                    }
                    Err(refusal) => p.hint { (refusal) },
                }
                @match &details.grants {
                    Ok(grants) => {
                        table.list { tbody { @for grant in grants { (one_grant(shown, grant)) } } }
                        @if grants.len() > MAX_DETAILS { p.hint { "The key may have more grants than these." } }
                    }
                    Err(refusal) => p.hint { "Grants: " (refusal) },
                }
                (shown.action("Create grant", Operation::CreateGrant, region, terms))
            }
        }
    }
}

fn one_grant(shown: &Shown<'_>, grant: &Grant) -> Markup {
    html! {
        tr {
            td {
                code title=(grant.grantee_principal) { (short_name(&grant.grantee_principal)) }
                @if !grant.name.is_empty() { br; small { (grant.name) } }
            }
            td {
                (grant.operations.join(", "))
                @if !grant.constraints.is_null() { br; small { "only with " (grant.constraints.to_string()) } }
            }
            td.do {
                (shown.action("Revoke", Operation::RevokeGrant, &shown.details.region, hidden("GrantId", &grant.grant_id)))
            }
        }
    }
}

fn names(shown: &Shown<'_>) -> Markup {
    let Shown {
        key,
        details,
        place,
        ..
    } = shown;
    let action = |label, operation, fields| shown.action(label, operation, &details.region, fields);
    html! {
        section #names {
            h2 { "Aliases and tags" small { "in " (details.region) } }
            div.card {
                div.chips {
                    @for alias in key.aliases_in(&details.region) {
                        (action("Remove", Operation::DeleteAlias, html! { code { (alias) } (hidden("AliasName", alias)) }))
                    }
                    @if let Err(refusal) = &details.tags { p.hint { "Tags: " (refusal) } }
                    @for tag in details.tags.iter().flatten() {
                        (action("Remove", Operation::UntagResource, html! {
                            code { (tag.tag_key) "=" (tag.tag_value) } (hidden("TagKeys", &tag.tag_key))
                        }))
                    }
                }
                (action("Add alias", Operation::CreateAlias, html! {
                    (hidden("TargetKeyId", &key.id)) input name="AliasName" value="alias/" aria-label="Alias";
                }))
                (action("Add tag", Operation::TagResource, html! {
                    input name="TagKey" placeholder="tag" aria-label="Tag";
                    input name="TagValue" placeholder="value" aria-label="Tag value";
                }))
                (action("Save description", Operation::UpdateKeyDescription, html! {
                    // Browsers drop a first line break, which must not be the description's.
                    textarea name="Description" rows="1" placeholder="description" aria-label="Description" {
                        "\n" (place.description)
                    }
                }))
            }
        }
    }
}

fn deletion(shown: &Shown<'_>) -> Markup {
    let region = &shown.details.region;
    let window = html! {
        label { "In " (region) " after " input.short name="PendingWindowInDays" value="30" inputmode="numeric"; " days" }
    };
    html! {
        section #deletion {
            h2 { "Key deletion" small { "after it, this Region cannot decrypt the key's ciphertexts" } }
            div.card { (shown.action("Schedule key deletion", Operation::ScheduleKeyDeletion, region, window)) }
        }
    }
}
