//! The words of a report, for whoever did not run the drill.

/// Each word with what it means, in the order in which a report uses them.
pub const GLOSSARY: &[(&str, &str)] = &[
    (
        "Region",
        "A group of nodes that stores keys and serves requests independently.",
    ),
    (
        "crypto RTO",
        "Recovery time for cryptographic operations: the longest time after a fault in which some \
         Region's clients could not both encrypt and decrypt, even with failover. They send \
         requests at intervals, so the figure is a few milliseconds even without an outage. A \
         wait that begins more than 2 s after the fault counts if it lasts 1 s or longer.",
    ),
    (
        "control RTO",
        "Recovery time for shared changes, which the drill requests continuously: the longest \
         time after a fault in which none was acknowledged. If a key's primary Region is lost, \
         this includes the time until another is promoted.",
    ),
    (
        "at the return",
        "The same figures, measured from the end of a fault, because recovery can also cause an \
         outage.",
    ),
    (
        "detection",
        "The time from a fault until the drill's probes noticed it, or a new leader was elected.",
    ),
    (
        "promotion",
        "The time from the command until another Region was the primary of every key.",
    ),
    (
        "restart",
        "From the start of nodes until all nodes of their Region served.",
    ),
    (
        "catch-up",
        "The time from the end of the last fault until all Regions agreed on every key.",
    ),
    (
        "p50, p99 of calls",
        "The median and the 99th percentile of client latency, including failover.",
    ),
    (
        "failed calls",
        "Calls under multi-Region keys that no Region served.",
    ),
    (
        "app errors, app RTO",
        "The failed probes of your application, and its longest time from the start of a probe to \
         the next success. All other figures are those of Meridian's own clients.",
    ),
    (
        "RPO",
        "Recovery point: the number of acknowledged changes that were lost.",
    ),
    (
        "shared change",
        "A change to a property that all replicas of a key share, such as rotation. Only the \
         key's primary Region can make it.",
    ),
    (
        "target",
        "The maximum allowed value of a figure. A figure without a target cannot fail the drill.",
    ),
    (
        "seed",
        "Reproduces the drill's random choices, but not process scheduling.",
    ),
];
