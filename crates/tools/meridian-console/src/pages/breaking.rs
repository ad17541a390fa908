//! What can be done to a Region, a node, a link or the whole: every fault that `meridian local`
//! knows, each with the command that does the same.

use maud::{Markup, html};

use crate::{
    deployment::{Process, View},
    pages::layout::{Life, Page, Tab},
};

/// The page about one target, the link between two, or all.
pub(crate) fn page(view: &View, a: Option<&str>, b: Option<&str>) -> Page {
    let (title, main) = match (a, b) {
        (Some(a), Some(b)) => (format!("{a} and {b}"), link(a, b)),
        (Some(a), None) => (a.to_owned(), target(view, a)),
        (None, _) => ("Inject a fault".to_owned(), whole(view)),
    };
    Page {
        main: html! {
            h1 { (title) }
            (main)
        },
        title,
        tab: Tab::Map,
        life: Life::Still,
    }
}

/// One button, what it does, and how one would type it.
fn act(label: &str, order: &str, says: &str) -> Markup {
    html! {
        li {
            form method="post" action="/" {
                button name="word" value=(order) { (label) }
                span {
                    (says)
                    code { "meridian " (order) }
                }
            }
        }
    }
}

/// The same with something to choose; its fields are the next words.
fn act_with(label: &str, order: &str, fields: &Markup, says: &str) -> Markup {
    html! {
        li {
            form method="post" action="/" {
                input type="hidden" name="word" value=(order);
                button { (label) }
                span {
                    (fields)
                    (says)
                    code { "meridian " (order) " …" }
                }
            }
        }
    }
}

/// A short field. `says` names it for who does not see it.
fn field(name: &str, value: &str, says: &str) -> Markup {
    html! {
        input.short name=(name) value=(value) placeholder=(says) aria-label=(says) autocomplete="off";
        " "
    }
}

fn checkbox(name: &str, label: &str) -> Markup {
    html! { label.box { input type="checkbox" name=(name); (label) } " " }
}

fn one_way() -> Markup {
    checkbox("--one-way", "one way only")
}

/// The fields that select requests, for both kinds of call fault.
fn selection(view: &View) -> Markup {
    html! {
        select name="--region" aria-label="Region" {
            option value="" { "any Region" }
            @for region in view.regions.iter().filter(|it| !it.is_witness) { option { (region.name) } }
        }
        " "
        (field("--operation", "", "operations"))
        (field("--key", "", "keys or aliases"))
        (field("--caller", "", "access key ids"))
        "for " (field("--for", "30s", "for how long"))
    }
}

fn fail_calls(view: &View, label: &str, outcome: &Markup) -> Markup {
    let fields = html! {
        (outcome) "in " (selection(view))
        details {
            summary { "More options" }
            (field("--service", "", "services"))
            (field("--share", "", "percentage"))
            (field("--seed", "", "seed"))
            (field("--skip", "", "skip first"))
            (field("--flap", "", "off and on every"))
            (field("--times", "", "how often"))
            (checkbox("--after", "after the request has taken effect"))
        }
    };
    act_with(label, "local fail-calls", &fields, "")
}

fn target(view: &View, a: &str) -> Markup {
    let (name, number) = a
        .split_once('/')
        .map_or((a, None), |(name, node)| (name, Some(node)));
    let region = view.region(name);
    let nodes = region.into_iter().flat_map(|region| &region.nodes);
    let meant = nodes.filter(|node| number.is_none_or(|number| number == node.number.to_string()));
    let nodes: Vec<_> = meant.collect();
    let is = |process: &Process| nodes.iter().any(|node| node.process == *process);
    let has_died = nodes
        .iter()
        .any(|node| matches!(node.process, Process::Died(_)));
    let others: Vec<&str> = view
        .regions
        .iter()
        .map(|region| region.name.as_str())
        .filter(|other| *other != name)
        .collect();
    html! {
        h2 {
            @if number.is_some() { "Process" } @else { "Processes" }
        }
        ul.acts {
            @if is(&Process::Killed) || has_died {
                ({
                    act(
                        "Start",
                        &format!("local start {a}"),
                        "Restarts from the data on disk.",
                    )
                })
            }
            @if is(&Process::Frozen) {
                ({
                    act(
                        "Resume",
                        &format!("local resume {a}"),
                        "Continues the frozen process.",
                    )
                })
            }
            @if is(&Process::Running) {
                ({
                    act(
                        "Kill",
                        &format!("local kill {a}"),
                        "Ends immediately, as in a crash.",
                    )
                })
                ({
                    act(
                        "Stop",
                        &format!("local stop {a}"),
                        "Shuts down gracefully, transferring leadership first.",
                    )
                })
                ({
                    act(
                        "Freeze",
                        &format!("local pause {a}"),
                        "Keeps its connections open, but stops responding.",
                    )
                })
            }
        }
        h2 { "Network" }
        ul.acts {
            ({
                act(
                    "Isolate",
                    &format!("local isolate {a}"),
                    "Blocks traffic with all other nodes. Clients still reach it.",
                )
            })
            @for other in &others {
                ({
                    act(
                        &format!("Partition from {other}"),
                        &format!("local partition {a} {other}"),
                        "Blocks traffic in both directions.",
                    )
                })
            }
        }
        h2 { "Disk and clock" }
        ul.acts {
            @if nodes.iter().any(|node| node.disk_full) {
                ({
                    act(
                        "Free disk space",
                        &format!("local disk-free {a}"),
                        "Restarts the node if it has exited.",
                    )
                })
            } @else {
                ({
                    act(
                        "Fill the disk",
                        &format!("local disk-full {a}"),
                        "No file can grow. A node that cannot write exits.",
                    )
                })
            }
            ({
                act_with(
                    "Slow the disk",
                    &format!("local disk-slow {a}"),
                    &field("word", "150ms", "by how much"),
                    "is added to each write.",
                )
            })
            (act("Hang the disk", &format!("local disk-hang {a}"), "No write returns."))
            ({
                act_with(
                    "Skew the clock",
                    &format!("local skew {a}"),
                    &field("word", "+90s", "by how much"),
                    "0 removes the skew.",
                )
            })
        }
        @if number.is_none() && view.regions.len() > 1 {
            h2 { "Region" }
            ul.acts {
                ({
                    act(
                        "Promote another Region",
                        &format!("region promote {name}"),
                        "Another Region becomes primary of its keys. It comes back as a replica.",
                    )
                })
                ({
                    act_with(
                        "Remove permanently",
                        &format!("local remove-region {name}"),
                        &field(
                            "--confirm",
                            "",
                            "the name of the Region, if keys are lost with it",
                        ),
                        "Its data is deleted. If keys are lost with it, type its name first.",
                    )
                })
            }
        }
    }
}

fn link(a: &str, b: &str) -> Markup {
    let both = format!("{a} {b}");
    html! {
        ul.acts {
            ({
                act_with(
                    "Partition",
                    &format!("local partition {both}"),
                    &one_way(),
                    "Blocks all traffic.",
                )
            })
            ({
                act_with(
                    "Add latency",
                    &format!("local delay {both}"),
                    &html! {
                        (field("word", "80ms", "delay")) "± "(field("--jitter",
                        "", "jitter")) (field("--seed", "", "seed")) (one_way())
                    },
                    "Delays all traffic.",
                )
            })
            ({
                act_with(
                    "Add packet loss",
                    &format!("local loss {both}"),
                    &html! {
                        (field("word", "5%", "percentage")) (field("--seed", "", "seed"))
                        (one_way())
                    },
                    "of the traffic is lost and retransmitted.",
                )
            })
            ({
                act_with(
                    "Limit bandwidth",
                    &format!("local rate {both}"),
                    &html! {
                        (field("word", "1mbit", "bandwidth"))
                        (one_way())
                    },
                    "per second.",
                )
            })
            ({
                act_with(
                    "Delay replication",
                    &format!("local slow-replication {both}"),
                    &html! { (field("word", "20s", "for how long")) (one_way()) },
                    "before key material is installed, which prolongs Creating and Updating.",
                )
            })
            ({
                act(
                    "Heal",
                    &format!("local heal {both}"),
                    "Removes all faults from this link.",
                )
            })
        }
    }
}

fn whole(view: &View) -> Markup {
    let flag = |name| html! { input type="hidden" name=(name) value="on"; };
    let hidden = html! {
        (field("--delay", "5s", "how long each")) "or " (field("--requests", "", "requests"))
        (checkbox("--alternate", "alternately")) "in " (selection(view))
    };
    html! {
        p {
            "These faults affect the whole cluster. For one Region, node or link, select it on the map."
        }
        h2 { "Client requests" }
        ul.acts {
            (fail_calls(view, "Fail requests", &field("--error", "ThrottlingException", "the error")))
            (fail_calls(view, "Delay responses", &field("--delay", "3s", "by how much")))
            (fail_calls(view, "Disconnect", &flag("--disconnect")))
            (fail_calls(view, "Do not respond", &flag("--silence")))
            (act_with("Hide changes", "local eventual-consistency", &hidden, ""))
        }
        h2 { "Latency" }
        ul.acts {
            ({
                act(
                    "Add inter-Region latency",
                    "local latency --preset aws",
                    "Uses round-trip times like those between AWS Regions.",
                )
            })
        }
        h2 { "Time" }
        ul.acts {
            ({
                act_with(
                    "Move time forward",
                    "local clock advance",
                    &html! {
                        "by "(field("word", "30d", "by how much")) (field("--confirm",
                        "", "the name of the cluster, if keys are deleted meanwhile"))
                    },
                    "Rotations and deletions that fall due happen now. If keys are deleted \
                     meanwhile, the response says what to type in the second field. Time never \
                     goes back.",
                )
            })
        }
        h2 { "Regions" }
        ul.acts {
            ({
                act_with(
                    "Add a Region",
                    "local add-region",
                    &html! {
                        (field("word", "sa-east-1", "its name")) "of "(field("--nodes",
                        "1", "how many nodes")) "nodes"
                    },
                    ". The new Region starts without keys.",
                )
            })
        }
        h2 { "Recovery" }
        ul.acts {
            ({
                act(
                    "Heal all faults",
                    "local heal",
                    "Network, calls, disks and clocks. Killed and frozen nodes stay as they are.",
                )
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{form::Form, order::Order};

    /// Every button stands for a command that this page may give.
    #[test]
    fn what_is_offered_is_taken() {
        let pages = [
            page(&View::default(), Some("us-east-1"), None),
            page(&View::default(), Some("us-east-1"), Some("eu-west-1")),
            page(&View::default(), None, None),
        ];
        let mut orders = 0;
        for page in pages {
            let html = page.main.into_string();
            for value in html.split("name=\"word\" value=\"").skip(1) {
                let value = value.split('"').next().unwrap();
                if value.starts_with("local ") || value.starts_with("region ") {
                    let form = format!("word={}", value.replace(' ', "+"));
                    let order = Order::of_form(&Form::parse(form.as_bytes())).unwrap();
                    assert!(order.is_ok(), "{value}");
                    orders += 1;
                }
            }
            for name in html.split("name=\"--").skip(1) {
                let name = name.split('"').next().unwrap();
                let form = format!("word=local+heal&--{name}=1");
                let order = Order::of_form(&Form::parse(form.as_bytes())).unwrap();
                assert!(order.is_ok(), "{name}");
            }
        }
        assert!(orders > 15, "{orders}");
    }
}
