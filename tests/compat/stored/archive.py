"""Packs a directory into a fixture's archive and back, independent of where the directory is."""

import io
import pathlib
import socket
import tarfile

DATA = pathlib.Path(__file__).resolve().parents[1] / "data"
# Stands for the directory in configuration files, which some releases write with absolute paths.
PLACEHOLDER = b"@FIXTURE@"
CONFIGURATION = "meridian.toml"
# Diagnostic output and the files of running processes.
EXCLUDED = (".log", ".pid", ".sock", "console.json", "control.json")


def path_of(release: str, kind: str) -> pathlib.Path:
    return DATA / f"{release}-{kind}.tar.xz"


def pack(directory: pathlib.Path, archive: pathlib.Path) -> None:
    """Keeps file modes and times. Fails if a file would reveal a path or the name of this machine."""
    private = [bytes(directory), bytes(DATA.parents[2]), f'"{socket.gethostname()}"'.encode()]
    packed = io.BytesIO()
    # Nodes hold nearly the same bytes, which the large dictionary of the highest preset stores once.
    with tarfile.open(fileobj=packed, mode="w:xz", preset=9) as tar:
        for path in sorted(directory.rglob("*")):
            if path.name.endswith(EXCLUDED):
                continue
            entry = tar.gettarinfo(path, str(path.relative_to(directory)))
            entry.uid, entry.gid, entry.uname, entry.gname, entry.mtime = 0, 0, "", "", int(entry.mtime)
            content = path.read_bytes() if entry.isfile() else b""
            if path.name == CONFIGURATION:
                content = content.replace(bytes(directory), PLACEHOLDER)
            for text in private:
                assert text not in content, f"{entry.name} contains {text!r}"
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    archive.write_bytes(packed.getvalue())


def unpack(archive: pathlib.Path, directory: pathlib.Path) -> None:
    with tarfile.open(archive) as tar:
        # The default of newer versions of Python drops the modes of directories.
        tar.extraction_filter = lambda entry, _: entry
        tar.extractall(directory)
    for path in directory.rglob(CONFIGURATION):
        path.write_bytes(path.read_bytes().replace(PLACEHOLDER, bytes(directory)))
