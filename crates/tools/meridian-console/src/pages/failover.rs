//! What would fail if each Region were lost.

use maud::html;

use crate::{
    deployment::Refused,
    pages::layout::{Life, Page, Tab},
};

pub(crate) fn page(forecast: Result<String, Refused>) -> Page {
    let text = forecast.unwrap_or_else(|why| format!("Could not check: {why}"));
    let main = html! {
        h1 { "Will a failover work?" }
        p { "This is " code { "meridian status --if-lost" } ". Reload the page to check again." }
        @for part in text.trim().split("\n\n") {
            @if let Some((verdict, details)) = part.split_once("\n  ") {
                section { h2 { (verdict) } pre { (details.replace("\n  ", "\n")) } }
            } @else {
                p.trouble { (part) }
            }
        }
    };
    Page {
        title: "Failover".into(),
        tab: Tab::Failover,
        main,
        life: Life::Still,
    }
}
