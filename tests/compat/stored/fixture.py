"""An unpacked fixture: what a release stored, and what it returned."""

import concurrent.futures
import contextlib
import datetime
import errno
import itertools
import json
import pathlib
import socket
from collections.abc import Collection, Iterator
from typing import Any

from compat.stored import archive
from compat.stored.calls import Call, differences, from_json
from compat.stored.clock import Clock
from compat.stored.deployment import Deployment, LocalCluster, ProductionRegion
from compat.stored.site import ProductionSite
from harness import audit, settings
from harness.cluster import wait_until

MANIFEST = "manifest.json"
DEPLOYMENT = "deployment"
# The subject of calls that report when a key or an access key was last used. A comparison changes their responses.
USAGE = "usage"
# The subject of ListKeys and ListAliases for a whole Region.
LISTINGS = "listings"
# The kinds of fixture that hold a directory of `meridian local up`.
LOCAL_KINDS = ("local", "watch", "services")


class Fixture:
    def __init__(self, root: pathlib.Path) -> None:
        manifest = from_json((root / MANIFEST).read_text())
        self.root = root
        self.directory = root / DEPLOYMENT
        self.kind: str = manifest["kind"]
        self.written_at: datetime.datetime = manifest["written_at"]
        # Key ids and credentials by subject.
        self.keys: dict[str, str] = manifest["keys"]
        self.credentials: dict[str, dict[str, str]] = manifest["credentials"]
        self.calls: list[Call] = manifest["calls"]
        self.details: dict[str, Any] = manifest.get("details", {})
        # Read before another build can touch the files.
        files = audit.files_in(self.directory, "**/data/audit/audit-*")
        self.audit_records = [json.loads(line) for file in files for line in audit.whole_lines(file)]

    def clock(self, later: datetime.timedelta = datetime.timedelta(seconds=10)) -> Clock:
        """Returns a clock that starts this long after the release stopped."""
        return Clock.starting_at(self.written_at + later, self.root)

    def deployment(self, clock: Clock, directory: pathlib.Path | None = None) -> Any:
        """Returns the current build, not yet started, on the fixture's directory or on one made from it."""
        if self.kind in ("recovery", "theft"):
            return ProductionSite(directory or self.directory, settings.BINARY, clock, self.credentials["root"])
        runner = LocalCluster if self.kind in LOCAL_KINDS else ProductionRegion
        return runner(directory or self.directory, settings.BINARY, clock)

    def recorded(self, subject: str, operation: str) -> list[Call]:
        calls = [call for call in self.calls if (call.subject, call.operation) == (subject, operation)]
        assert calls, f"the fixture has no {operation} of {subject}"
        return calls

    def compare(self, deployment: Deployment, without: Collection[str] = ()) -> None:
        """Repeats every recorded call, except those about the subjects `without`, and fails on any difference."""
        calls = [call for call in self.calls if call.subject not in without]
        found = []
        # Nodes batch the quorum checks and fsyncs of concurrent calls. Calls about usage keep their place in the
        # order, and so do those of other kinds of fixture, whose emulators and tokens have state.
        with concurrent.futures.ThreadPoolExecutor(8 if self.kind in ("local", "production") else 1) as pool:
            for _, group in itertools.groupby(calls, lambda call: (call.subject == USAGE, call.client(deployment))):
                for call, response in pool.map(lambda call: (call, call.send(deployment)), group):
                    if call.subject == LISTINGS and "Aliases" in response:
                        response["Aliases"] = without_new_reserved(call.response["Aliases"], response["Aliases"])
                    found += [f"{call}: {text}" for text in differences(call.response, response)]
        assert not found, f"{len(found)} differences in {len(calls)} calls:\n" + "\n".join(found[:30])

    def compare_audit(self, deployment: Deployment) -> None:
        """Fails unless `meridian audit tail` returns every record that the release wrote, unchanged."""
        found: dict[str, list[Any]] = {}
        done = deployment.run("audit", "tail", "--limit", 100_000, *deployment.operator_flags(), "--json", check=False)
        # The result is incomplete after a restore, or the removal of a node.
        assert done.returncode in (0, 3) and done.stdout, done.stderr
        for record in json.loads(done.stdout)["events"]:
            found.setdefault(record["eventID"], []).append(record)
        lost = [record for record in self.audit_records if record not in found.get(record["eventID"], [])]
        assert self.audit_records and not lost, f"{len(lost)} audit records are lost or changed: {lost[:2]}"


def without_new_reserved(recorded: list[dict[str, Any]], aliases: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """A later release may list the AWS managed alias of a further service, which has no key before its first use."""
    known = {it["AliasName"] for it in recorded}
    return [
        it
        for it in aliases
        if it["AliasName"] in known or "TargetKeyId" in it or not it["AliasName"].startswith("alias/aws/")
    ]


@contextlib.contextmanager
def unpack(release: str, kind: str, parent: pathlib.Path) -> Iterator[Fixture]:
    """Unpacks a fixture below `parent`. Its addresses are part of its data, so only one test at a time can use it."""
    with socket.socket(socket.AF_UNIX) as lock:
        wait_until(lambda: _try_lock(lock, f"{release}-{kind}"), "no other test uses the fixture", timeout_s=900)
        root = parent / "fixture"
        archive.unpack(archive.path_of(release, kind), root)
        yield Fixture(root)


def _try_lock(lock: socket.socket, name: str) -> bool:
    """An abstract socket name has the same scope as a port, and is released when its process ends."""
    try:
        lock.bind(f"\0meridian-fixture-{name}")
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        return False
    return True
