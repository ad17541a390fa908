"""The harness that kills a command at each of its file operations."""

import sys

from harness import kill_points

# Changes files from two threads, and writes to a pipe and to standard output, which do not count.
PROGRAM = """
import os, sys, threading
directory = sys.argv[1]
def write():
    os.write(os.pipe()[1], b"pipe")
    file = os.open(directory + "/new", os.O_CREAT | os.O_WRONLY)
    os.write(file, b"text")
    os.fsync(file)
thread = threading.Thread(target=write)
thread.start()
thread.join()
print("written", flush=True)
os.rename(directory + "/new", directory + "/file")
"""


def test_a_command_is_killed_before_each_file_operation_and_before_its_exit(tmp_path):
    seen = []
    for point in kill_points.each():
        directory = tmp_path / str(point.number)
        directory.mkdir()
        done = point.run([sys.executable, "-BS", "-c", PROGRAM, directory])
        files = {file.name: file.read_text() for file in directory.iterdir()}
        seen.append((point.operations[-1].name, point.killed, files))
    assert seen == [
        ("create", True, {}),
        ("write", True, {"new": ""}),
        ("sync", True, {"new": "text"}),
        ("rename", True, {"new": "text"}),
        ("exit", True, {"file": "text"}),
        ("exit", False, {"file": "text"}),
    ]
    assert (done.returncode, done.stdout) == (0, "written\n")
    assert kill_points.unsynced(point.operations) == [("rename", str(directory / "file"))]
