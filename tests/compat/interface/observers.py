"""Every observer of the public interface, by name."""

import pathlib
from collections.abc import Callable
from typing import NamedTuple

from compat.interface import (
    apptest,
    cluster,
    command_line,
    control_api,
    file_formats,
    harnesses,
    recovery,
    snapshot,
    standalone,
)
from compat.interface.program import Program


class Observer(NamedTuple):
    function: Callable[[Program], snapshot.Surface]
    sections: tuple[str, ...]
    # Its results may depend on timing.
    starts_nodes: bool = False


OBSERVERS = {
    "command-line": Observer(command_line.observe, ("commands", "environment")),
    "file-formats": Observer(file_formats.observe, ("configuration", "drill-steps")),
    "harnesses": Observer(harnesses.observe, ("pytest-plugin", "rust-testkit")),
    "offline": Observer(standalone.observe_offline, ("output-offline",)),
    "cluster": Observer(cluster.observe, ("output-cluster", "metrics", "routes"), starts_nodes=True),
    "founding": Observer(standalone.observe_founding, ("output-founding",), starts_nodes=True),
    "recovery": Observer(recovery.observe, ("output-recovery",), starts_nodes=True),
    "drill": Observer(standalone.observe_drill, ("output-drill",), starts_nodes=True),
    "control-api": Observer(control_api.observe, ("control-api", "control-api-description"), starts_nodes=True),
    "test-reports": Observer(apptest.observe_reports, ("output-test",), starts_nodes=True),
    "test-runs": Observer(apptest.observe_runs, ("test-runs",), starts_nodes=True),
    "long": Observer(standalone.observe_long, ("output-long",), starts_nodes=True),
}


def observe(name: str, directory: pathlib.Path) -> snapshot.Surface:
    """Runs one observer in an empty directory."""
    return OBSERVERS[name].function(Program(directory))
