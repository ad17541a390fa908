//! What can be done to a Region, a node, a link or the whole: every fault that `meridian local`
//! knows.

use maud::{Markup, html};
use std::time::Duration;
use tokio::time::timeout;

use crate::{
    deployment::{Deployment, Process, View},
    pages::layout::{Life, Page, Tab, button},
    story::successor,
    watch::Now,
};

const QUERY_LIMIT: Duration = Duration::from_secs(3);

/// The page about one target, the link between two, or all.
pub(crate) async fn page(
    deployment: &dyn Deployment,
    now: &Now,
    a: Option<&str>,
    b: Option<&str>,
) -> Page {
    let (title, main) = match (a, b) {
        (Some(a), Some(b)) => (format!("{a} and {b}"), link(a, b)),
        (Some(a), None) => {
            let cannot_remove = removal_obstacle(deployment, &now.view, a).await;
            (a.to_owned(), target(now, a, cannot_remove.as_deref()))
        }
        (None, _) => ("Inject a fault".to_owned(), whole(&now.view)),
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

async fn removal_obstacle(deployment: &dyn Deployment, view: &View, name: &str) -> Option<String> {
    let region = view.region(name)?;
    let proposer = match &region.removal_proposer {
        Ok(proposer) => view.region(proposer)?,
        Err(obstacle) => return Some(obstacle.clone()),
    };
    let asked = deployment.removal_obstacle(proposer, &region.name);
    // This page resumes frozen nodes, so it cannot wait for one. The removal checks again.
    timeout(QUERY_LIMIT, asked).await.ok()?.ok()?
}

/// One button, and what it does.
fn act(label: &str, order: &str, says: &str) -> Markup {
    act_with(label, order, html! { (says) }, None)
}

/// The same with fields, and perhaps a reason why it cannot work now.
fn act_with(label: &str, order: &str, fields: Markup, obstacle: Option<&str>) -> Markup {
    html! { li { form method="post" action="/" {
        input type="hidden" name="order" value=(order);
        div { (button(label, "", obstacle)) }
        span { (fields) }
    } } }
}

/// A short field. `says` names it for who does not see it.
fn field(name: &str, value: &str, says: &str) -> Markup {
    html! {
        input.short name=(name) value=(value) placeholder=(says) aria-label=(says) autocomplete="off";
        " "
    }
}

fn checkbox(flag: &str, label: &str) -> Markup {
    html! { label.box { input type="checkbox" name="order" value=(flag); (label) } " " }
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

fn fail_calls(view: &View, label: &str, flag: &str, outcome: Markup) -> Markup {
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
    act_with(label, &format!("local fail-calls{flag}"), fields, None)
}

fn target(now: &Now, a: &str, cannot_remove: Option<&str>) -> Markup {
    let view = &now.view;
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
    let on = |verb: &str| format!("local {verb} {a}");
    let stopped = (!is(&Process::Running)).then_some("No process runs.");
    let cannot_promote = region.and_then(|it| it.promotion_obstacle.as_deref());
    let regions = Vec::from_iter(view.data_regions());
    let promote = match region.and_then(|lost| successor(now, lost, &regions)) {
        Some(successor) => format!("region promote {name} --in {successor}"),
        None => format!("region promote {name}"),
    };
    html! {
        h2 { @if number.is_some() { "Process" } @else { "Processes" } }
        ul.acts {
            @if is(&Process::Killed) || has_died { (act("Start", &on("start"), "Restarts from the data on disk.")) }
            @if is(&Process::Frozen) { (act("Resume", &on("resume"), "Continues the frozen process.")) }
            @if is(&Process::Running) {
                (act("Kill", &on("kill"), "Ends immediately, as in a crash."))
                (act("Stop", &on("stop"), "Shuts down gracefully, transferring leadership first."))
                (act("Freeze", &on("pause"), "Keeps its connections open, but stops responding."))
            }
        }
        h2 { "Network" }
        ul.acts {
            (act("Isolate", &on("isolate"), "Blocks traffic with all other nodes. Clients still reach it."))
            @for other in &others {
                @let order = format!("local partition {a} {other}");
                (act(&format!("Partition from {other}"), &order, "Blocks traffic in both directions."))
            }
        }
        h2 { "Disk and clock" }
        ul.acts {
            @if nodes.iter().any(|node| node.disk_full) {
                (act("Free disk space", &on("disk-free"), "Restarts the node if it has exited."))
            } @else {
                (act("Fill the disk", &on("disk-full"), "No file can grow. A node that cannot write exits."))
            }
            @let delay = html! { (field("word", "150ms", "by how much")) "is added to each write." };
            (act_with("Slow the disk", &on("disk-slow"), delay, stopped))
            (act_with("Hang the disk", &on("disk-hang"), html! { "No write returns." }, stopped))
            @let skew = html! { (field("word", "+90s", "by how much")) "0 removes the skew." };
            (act_with("Skew the clock", &on("skew"), skew, None))
        }
        @if number.is_none() && view.regions.len() > 1 {
            h2 { "Region" }
            ul.acts {
                @let says = html! { "Another Region becomes primary of its keys. It comes back as a replica." };
                (act_with("Promote another Region", &promote, says, cannot_promote))
                @let confirm = html! {
                    (field("--confirm", "", "the name of the Region"))
                    "Its data is deleted. If keys are lost with it, type its name first."
                };
                (act_with("Remove permanently", &on("remove-region"), confirm, cannot_remove))
            }
        }
    }
}

fn link(a: &str, b: &str) -> Markup {
    let seed = field("--seed", "", "seed");
    let faults = [
        ("Partition", "partition", html! { "Blocks all traffic. " }),
        (
            "Add latency",
            "delay",
            html! { (field("word", "80ms", "delay")) "± " (field("--jitter", "", "jitter")) (seed) },
        ),
        (
            "Add packet loss",
            "loss",
            html! { (field("word", "5%", "percentage")) "is lost and retransmitted. " (seed) },
        ),
        (
            "Limit bandwidth",
            "rate",
            html! { (field("word", "1mbit", "bandwidth")) "per second. " },
        ),
        (
            "Delay replication",
            "slow-replication",
            html! {
                (field("word", "20s", "for how long"))
                "before key material is installed, which prolongs Creating and Updating. "
            },
        ),
    ];
    html! {
        ul.acts {
            @for (label, verb, fields) in faults {
                (act_with(label, &format!("local {verb} {a} {b}"), html! { (fields) (one_way()) }, None))
            }
            (act("Heal", &format!("local heal {a} {b}"), "Removes all faults from this link."))
        }
    }
}

fn whole(view: &View) -> Markup {
    let hidden = html! {
        (field("--delay", "5s", "how long each")) "or " (field("--requests", "", "requests"))
        (checkbox("--alternate", "alternately")) "in " (selection(view))
    };
    let time = html! {
        "by " (field("word", "30d", "by how much")) (field("--confirm", "", "the name of the cluster"))
        "Rotations and deletions that fall due happen now. If keys are deleted meanwhile, the \
         response says what to type in the second field. Time never goes back."
    };
    let region = html! {
        (field("word", "sa-east-1", "its name")) "of " (field("--nodes", "1", "how many nodes"))
        "nodes. The new Region starts without keys."
    };
    html! {
        p { "These faults affect the whole cluster. For one Region, node or link, select it on the map." }
        h2 { "Client requests" }
        ul.acts {
            (fail_calls(view, "Fail requests", "", field("--error", "ThrottlingException", "the error")))
            (fail_calls(view, "Delay responses", "", field("--delay", "3s", "by how much")))
            (fail_calls(view, "Disconnect", " --disconnect", html! {}))
            (fail_calls(view, "Do not respond", " --silence", html! {}))
            (act_with("Hide changes", "local eventual-consistency", hidden, None))
        }
        h2 { "Cluster" }
        ul.acts {
            (act("Add inter-Region latency", "local latency --preset aws", "Uses round-trip times like those of AWS."))
            (act_with("Move time forward", "local clock advance", time, view.clock_obstacle.as_deref()))
            (act_with("Add a Region", "local add-region", region, None))
            (act("Heal all faults", "local heal --all", "Also starts and resumes every node."))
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
            target(&Now::default(), "us-east-1", None),
            link("us-east-1", "eu-west-1"),
            whole(&View::default()),
        ];
        let html = String::from_iter(pages.map(Markup::into_string));
        let after = |mark| {
            html.split(mark)
                .skip(1)
                .filter_map(|rest| rest.split('"').next())
        };
        let orders = after("name=\"order\" value=\"").map(|order| match order.starts_with('-') {
            true => format!("order=local heal {order}"),
            false => format!("order={order}"),
        });
        let flags = after("name=\"--").map(|name| format!("order=local heal&--{name}=1"));
        let forms = Vec::from_iter(orders.chain(flags));
        assert!(forms.len() > 40, "{forms:?}");
        for form in forms {
            let order = Order::of_form(&Form::parse(form.as_bytes()));
            assert!(order.unwrap().is_ok(), "{form}");
        }
    }
}
