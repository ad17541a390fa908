//! What all pages have: the way to the others, what was done last, and room for a page in front.

use maud::{DOCTYPE, Markup, html};

use crate::{
    assets::{ICON, SCRIPT, STYLE, VERSION},
    deployment::View,
};

/// A page without what all have.
pub(crate) struct Page {
    pub(crate) title: String,
    pub(crate) tab: Tab,
    pub(crate) main: Markup,
    pub(crate) life: Life,
}

/// Whether a page follows what happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Life {
    Lives,
    Still,
}

/// Where a page belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tab {
    Map,
    Keys,
    Access,
    Failover,
    Drills,
}

const TABS: [(Tab, &str, &str, &str); 5] = [
    (Tab::Map, "Map", "/", "m"),
    (Tab::Keys, "Keys", "/keys", "k"),
    (Tab::Access, "Access", "/access", "a"),
    (Tab::Failover, "Failover", "/failover", "f"),
    (Tab::Drills, "Drills", "/drills", "d"),
];

/// What became of a form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Note {
    /// The answer, in the words of whoever gave it.
    pub(crate) text: String,
    /// What does the same in a terminal.
    pub(crate) command: Option<String>,
    pub(crate) is_refusal: bool,
}

impl Note {
    pub(crate) fn done(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            command: None,
            is_refusal: false,
        }
    }

    pub(crate) fn refusal(text: impl Into<String>) -> Self {
        Self {
            is_refusal: true,
            ..Self::done(text)
        }
    }

    pub(crate) fn with_command(self, command: String) -> Self {
        Self {
            command: Some(command),
            ..self
        }
    }
}

/// The whole page. `who` is whom its calls come from.
pub(crate) fn whole(page: &Page, note: Option<&Note>, who: &str, view: &View) -> String {
    // Drills break what they run on.
    let is_there = |tab: Tab| tab != Tab::Drills || view.can_be_broken();
    let version = &*VERSION;
    let is_alive = page.life == Life::Lives;
    let markup = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (page.title) " · Meridian" }
                link rel="icon" href={ (ICON.path) "?" (version) };
                link rel="stylesheet" href={ (STYLE.path) "?" (version) };
                script type="module" src={ (SCRIPT.path) "?" (version) } {}
            }
            body {
                a.skip href="#main" { "Skip to content" }
                nav aria-label="Pages" {
                    a.brand href="/" {
                        img src={ (ICON.path) "?" (version) } alt="" width="22" height="22";
                        "Meridian"
                    }
                    @for (tab, name, path, key) in TABS.into_iter().filter(|(tab, ..)| is_there(*tab)) {
                        a   href=(path)
                            aria-current=[(tab == page.tab).then_some("page")]
                            aria-keyshortcuts=(key)
                        { (name) }
                    }
                    span
                        .who
                        title="The console sends its requests as this principal"
                    { (caller_name(who)) }
                }
                div #note role="status" {
                    @if let Some(note) = note { (show(note)) }
                }
                main #main data-lives[is_alive] { (page.main) }
                dialog #sheet aria-label="Actions" {}
            }
        }
    };
    markup.into_string()
}

fn show(note: &Note) -> Markup {
    html! {
        div.note.refusal[note.is_refusal] {
            p { (note.text) }
            @if let Some(command) = &note.command {
                code.command { (command) }
            }
        }
    }
}

/// With the account, which is what a root has for a name.
fn caller_name(arn: &str) -> String {
    match arn.split(':').nth(4) {
        Some(account) => format!("{} of {account}", short_name(arn)),
        None => arn.to_owned(),
    }
}

/// `arn:aws:iam::000000000000:user/ann` is `user/ann`.
pub(crate) fn short_name(arn: &str) -> &str {
    arn.splitn(6, ':').nth(5).unwrap_or(arn)
}

/// A form of one button that has a command carried out.
pub(crate) fn order(label: &str, order: &str, class: &str) -> Markup {
    html! { form method="post" action="/" { button class=(class) name="order" value=(order) { (label) } } }
}

/// A submit button, which is disabled if something keeps its action from working now.
pub(crate) fn button(label: &str, class: &str, obstacle: Option<&str>) -> Markup {
    html! {
        button class=(class) disabled[obstacle.is_some()] { (label) }
        @if let Some(obstacle) = obstacle { small.obstacle { (obstacle) } }
    }
}

/// A label that shows a verdict by a sign as well as by its color.
pub(crate) fn verdict(verdict: &str, label: &str) -> Markup {
    let (mood, sign) = match verdict {
        "passed" => ("ok", "✓"),
        "failed" => ("bad", "✗"),
        _ => ("warn", "?"),
    };
    html! { span.tag.(mood) { (sign) " " (label) } }
}
