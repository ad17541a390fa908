"""The metrics reference, from the source of a node's `/metrics` page.

A running node would not do, because it omits the metrics that do not apply to it. A test compares the two.
"""

import re

from harness import settings
from reference.markdown import table

SOURCES = settings.ROOT / "crates" / "server" / "kms-node" / "src"
PAGE = settings.ROOT / "docs" / "reference" / "metrics.md"
# A metric's name, followed by its help text as the next string literal.
DECLARATION = re.compile(r'"(meridian_\w+)"([^"]*)"([^"]* [^"]*)"')
INTRODUCTION = """# Metrics

A node serves these Prometheus metrics at `/metrics`. Only a Region's leader reports the progress of
backups and of replication between Regions. [Monitoring](../operate/monitoring.md) covers scraping,
alerts and dashboards.
"""


def families() -> dict[str, tuple[str, str]]:
    """Returns the type and the help text of each metric."""
    found: dict[str, tuple[str, str]] = {}
    for path in sorted(SOURCES.rglob("*.rs")):
        source = re.sub(r"\\\n *", "", path.read_text().partition("#[cfg(test)]")[0])
        for name, between, text in DECLARATION.findall(source):
            kind = "histogram" if "Histogram" in between else "counter" if name.endswith("_total") else "gauge"
            found.setdefault(name, (kind, text))
    return found


def page() -> str:
    # Rows keep their places, so that moving code does not change the page. New metrics come last.
    found = families()
    names = dict.fromkeys([*re.findall(r"`(meridian_\w+)`", PAGE.read_text()), *found])
    rows = [(f"`{name}`", *found[name]) for name in names if name in found]
    return f"{INTRODUCTION}\n{table(['Metric', 'Type', 'Meaning'], rows)}"
