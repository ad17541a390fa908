//! All keys: a list to search, and a form for a new one.

use maud::{Markup, html};

use crate::{
    deployment::RegionView,
    key_query::{KeyPage, KeyQuery, SortColumn},
    keys::{Key, MAX_KEYS, Place},
    pages::{
        layout::{Life, Page, Tab},
        times::date,
    },
    story::{Condition, since},
    watch::Now,
};

/// Of a key with more members, a list names only the primary and those that need attention.
const MAX_LISTED_MEMBERS: usize = 6;

/// What can be made: how it is called here, and in KMS.
const KINDS: [(&str, &str); 9] = [
    (
        "Encrypt and decrypt (AES-256)",
        "ENCRYPT_DECRYPT SYMMETRIC_DEFAULT",
    ),
    ("Sign and verify (ECDSA P-256)", "SIGN_VERIFY ECC_NIST_P256"),
    (
        "Sign and verify (ECDSA secp256k1)",
        "SIGN_VERIFY ECC_SECG_P256K1",
    ),
    (
        "Sign and verify (Ed25519)",
        "SIGN_VERIFY ECC_NIST_EDWARDS25519",
    ),
    ("Sign and verify (RSA 3072)", "SIGN_VERIFY RSA_3072"),
    ("Sign and verify (ML-DSA-65)", "SIGN_VERIFY ML_DSA_65"),
    ("Encrypt and decrypt (RSA 3072)", "ENCRYPT_DECRYPT RSA_3072"),
    ("Key agreement (ECDH P-256)", "KEY_AGREEMENT ECC_NIST_P256"),
    (
        "Generate and verify MAC (HMAC-SHA-256)",
        "GENERATE_VERIFY_MAC HMAC_256",
    ),
];

/// The page.
pub(crate) fn page(now: &Now, found: &KeyPage<'_>) -> Page {
    let query = found.query;
    let all = now.keys.all.len();
    let regions: Vec<&RegionView> = now.view.data_regions().collect();
    let main = html! {
        header.story {
            div {
                h1 {
                    (number(all))
                    " in "
                    (regions.len())
                    @if regions.len() == 1 { " Region" } @else { " Regions" }
                }
            }
            form.search role="search" method="get" action="/keys" {
                input
                    type="search"
                    name="q"
                    value=(query.search)
                    placeholder="Alias, key ID or description"
                    aria-label="Search keys"
                    aria-keyshortcuts="/"
                    autocomplete="off";
                input type="hidden" name="sort" value=(query.sort.parameter());
                input type="hidden" name="order" value=(query.order());
            }
        }
        (create(&regions))
        (loading_notice(now))
        @for (region, refusal) in &now.keys.unread {
            p.trouble {
                (region)
                " could not be read. Its keys are shown as last seen"
                @if let Some(at) = now.keys.outdated_since(|it| it == region) { ", up to " (since(at)) " ago" }
                ". "
                small { (refusal.code) }
            }
        }
        @for region in &now.keys.cut_off {
            p.trouble {
                (region) " has more than " (MAX_KEYS) " keys or aliases, so this list may be incomplete. Use "
                code { "meridian key list" } " to see all."
            }
        }
        div #results.card {
            table #all.list {
                thead {
                    tr {
                        (heading("Name", SortColumn::Name, query))
                        th scope="col" { "Regions" }
                        (heading("Status", SortColumn::Status, query))
                        (heading("Key spec", SortColumn::Spec, query))
                        (heading("Created", SortColumn::Created, query))
                    }
                }
                tbody {
                    @for key in &found.keys { (row(key, now)) }
                }
            }
            p #pages.line {
                span {
                    (number(found.matches)) " found. Page " (query.page) " of " (found.pages) "."
                    @if let Some(at) = now.keys.outdated_since(|it| !now.keys.unread.contains_key(it)) {
                        " Search and sorting use details from up to " (since(at)) " ago."
                    }
                }
                @if query.page > 1 {
                    a.button href=(query.link_to_page(query.page - 1)) { "Previous" }
                }
                @if query.page < found.pages {
                    a.button href=(query.link_to_page(query.page + 1)) { "Next" }
                }
            }
        }
    };
    Page {
        title: "Keys".into(),
        tab: Tab::Keys,
        main,
        life: Life::Lives,
    }
}

/// Says what is incomplete while keys are still being described.
pub(crate) fn loading_notice(now: &Now) -> Markup {
    let loading = now.keys.loading_count();
    html! {
        @if loading > 0 {
            p #loading.trouble {
                "Loading the details of " (number(loading)) ". Search already covers every alias, key \
                 ID and ARN; other searches, sorting and the counts of primary keys are incomplete."
            }
        }
    }
}

fn heading(label: &str, column: SortColumn, query: KeyQuery<'_>) -> Markup {
    let order = if query.is_descending {
        "descending"
    } else {
        "ascending"
    };
    let is_detail = matches!(column, SortColumn::Spec | SortColumn::Created);
    html! {
        th.wide-only[is_detail] scope="col" aria-sort=[(query.sort == column).then_some(order)] {
            a href=(query.link_to_sort(column)) { (label) }
        }
    }
}

fn number(keys: usize) -> String {
    match keys {
        1 => "1 key".into(),
        keys => format!("{keys} keys"),
    }
}

fn row(key: &Key, now: &Now) -> Markup {
    let (says, mood) = what(key, now);
    let main = key.main().map(|(_, place)| place);
    let main = main.filter(|place| !place.key_state.is_empty());
    html! {
        tr id={ "key-" (key.id) } {
            td { (name_of(key)) }
            td { (dots(key, now)) }
            td.(mood) { (says) }
            td.wide-only {
                @if let Some(place) = main { small { (place.key_spec) } }
            }
            td.wide-only {
                @if let Some(place) = main { small { (date(place.creation_date)) } }
            }
        }
    }
}

/// Its name, which leads to its page, and its id.
pub(crate) fn name_of(key: &Key) -> Markup {
    let name = key.name();
    html! {
        a href={ "/keys/" (key.id) } { (name) }
        @if name != key.id {
            br;
            code { (short(&key.id)) }
        }
    }
}

/// The ends of an id are enough to recognize it.
pub(crate) fn short(id: &str) -> String {
    match (id.get(..8), id.get(id.len().saturating_sub(4)..)) {
        (Some(begin), Some(end)) if id.len() > 16 => format!("{begin}…{end}"),
        _ => id.to_owned(),
    }
}

/// The Regions that have the key, each with a dot for its state there.
pub(crate) fn dots(key: &Key, now: &Now) -> Markup {
    let mut members: Vec<(&RegionView, bool)> = now
        .view
        .data_regions()
        .filter(|region| key.members.contains(&region.name))
        .map(|region| {
            (
                region,
                key.is_multi_region() && key.primary.as_ref() == Some(&region.name),
            )
        })
        .collect();
    let all = members.len();
    if all > MAX_LISTED_MEMBERS {
        members.retain(|(region, is_primary)| {
            *is_primary || Condition::of(region).is_lost() || is_off(key.places.get(&region.name))
        });
    }
    let others = all - members.len();
    html! {
        span.dots {
            @for (region, is_primary) in members {
                span {
                    i   .primary[is_primary]
                        .lost[Condition::of(region).is_lost()]
                        .off[is_off(key.places.get(&region.name))] {}
                    (region.name)
                    @if is_primary { " (primary)" }
                }
            }
            @if others > 0 {
                span { i {} (others) " more" }
            }
        }
    }
}

fn is_off(place: Option<&Place>) -> bool {
    place.is_some_and(|place| !place.is_loading && place.effective_state() != "Enabled")
}

/// What it does now, in a few words, and whether somebody should look: `ok`, `warn`, `bad`.
pub(crate) fn what(key: &Key, now: &Now) -> (String, &'static str) {
    let Some((_, place)) = key.main() else {
        return ("unknown".into(), "warn");
    };
    let is_lost = |name: &kms_types::Region| {
        let region = now.view.region(name.as_str());
        region.is_some_and(|region| Condition::of(region).is_lost())
    };
    let others = key.places.iter().filter(|(region, place)| {
        !is_lost(region) && !["Enabled", ""].contains(&place.effective_state())
    });
    match (place.key_state.as_str(), &key.primary) {
        _ if !key.members.is_empty() && key.members.iter().all(is_lost) => {
            let names: Vec<&str> = key.members.iter().map(|region| region.as_str()).collect();
            (format!("unavailable in {}", names.join(", ")), "bad")
        }
        // The primary's last state may be out of date.
        (_, Some(primary)) if is_lost(primary) && others.clone().next().is_none() => {
            (format!("primary Region {primary} is unavailable"), "warn")
        }
        ("PendingDeletion", _) => {
            let date = place.deletion_date.map(date).unwrap_or_default();
            (format!("pending deletion on {date}"), "warn")
        }
        ("PendingReplicaDeletion", _) => ("pending replica deletion".into(), "warn"),
        _ if key.places.values().all(|it| it.restriction.is_stopped()) => {
            ("stopped".into(), "warn")
        }
        _ if place.is_loading => ("loading".into(), "ok"),
        ("", _) => ("details unavailable".into(), "warn"),
        _ => match others.clone().next() {
            Some(_) if key.members.len() > 1 => {
                let all = others
                    .map(|(region, it)| format!("{} in {region}", state(it.effective_state())));
                (all.collect::<Vec<_>>().join(", "), "warn")
            }
            Some((_, place)) => (state(place.effective_state()), "warn"),
            None => match key.members.iter().find(|region| is_lost(region)) {
                Some(region) => (format!("enabled, but unavailable in {region}"), "warn"),
                None => ("enabled".into(), "ok"),
            },
        },
    }
}

/// The states of AWS, as words in a sentence.
pub(crate) fn state(state: &str) -> String {
    match state {
        "PendingDeletion" => "pending deletion".into(),
        "PendingReplicaDeletion" => "pending replica deletion".into(),
        "PendingImport" => "pending import".into(),
        "LeaseExpired" => "lease expired".into(),
        other => other.to_lowercase(),
    }
}

fn create(regions: &[&RegionView]) -> Markup {
    let absence = |region: &RegionView| {
        if region.serves() {
            ""
        } else {
            " (unavailable)"
        }
    };
    html! {
        details #create.card.form {
            summary { "Create key" }
            form method="post" action="/keys" {
                input type="hidden" name="call" value="CreateKey";
                label {
                    span { "Alias" }
                    input name="Alias" placeholder="payments" autocomplete="off";
                }
                label {
                    span { "Key usage" }
                    select name="Kind" {
                        @for (says, kind) in KINDS {
                            option value=(kind) { (says) }
                        }
                    }
                }
                label {
                    span { "Region" }
                    select name="region" {
                        @for region in regions {
                            option value=(region.name) disabled[!region.serves()] { (region.name) (absence(region)) }
                        }
                    }
                }
                @if regions.len() > 1 {
                    fieldset {
                        legend { "Replicas" }
                        @for region in regions {
                            label.box {
                                input type="checkbox" name="Replica" value=(region.name) disabled[!region.serves()];
                                (region.name) (absence(region))
                            }
                        }
                    }
                }
                label {
                    span { "Description" }
                    input name="Description" autocomplete="off";
                }
                button.go { "Create" }
            }
        }
    }
}
