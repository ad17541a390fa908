//! The words of a report, for whoever did not run the drill.

/// Each word with what it means, in the order in which a report uses them.
pub const GLOSSARY: &[(&str, &str)] = &[
    (
        "Region",
        "A group of nodes that stores keys and serves calls by itself.",
    ),
    (
        "crypto RTO",
        "The longest time in which the clients of a Region were served nowhere, after a fault: \
         from the fault until all clients are served. A client whose Region does not answer goes \
         to the next one. Clients call at intervals, so that some milliseconds are there even if \
         nothing stood still. A wait that begins more than 2 s after the fault counts if it lasts \
         1 s or longer.",
    ),
    (
        "control RTO",
        "The longest time in which no shared change was acknowledged, after a fault: one is asked \
         for all the time. If the Region that leads a key is lost, this includes the time until \
         somebody promotes another one.",
    ),
    (
        "at the return",
        "The same, counted from the moment at which a fault was mended: what comes back may \
         disturb, too.",
    ),
    (
        "detection",
        "From a fault until the drill's own probes noticed it, or another node led.",
    ),
    (
        "promotion",
        "From the command until another Region led every key.",
    ),
    (
        "restart",
        "From the start of nodes until all nodes of their Region served.",
    ),
    (
        "catch-up",
        "From the end of the last fault until all Regions showed the same of every key.",
    ),
    (
        "p50, p99 of calls",
        "Half of all calls took no longer, and 99 of 100: what clients waited, going to another \
         Region included.",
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
    ("RPO", "How many changes were acknowledged and are gone."),
    (
        "shared change",
        "A change of what the Regions of a key have in common, such as its rotation. Only the \
         Region that leads the key, its primary, can make it.",
    ),
    (
        "target",
        "The most that a figure may be. A figure without one cannot fail the drill.",
    ),
    (
        "seed",
        "Repeats the choices of the drill, not the schedule of processes.",
    ),
];
