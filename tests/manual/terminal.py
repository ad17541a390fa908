"""Runs a command on a terminal and types one line at each prompt: `terminal.py COMMAND LINES`."""

import errno
import os
import pty
import sys
import termios
import time


def main(command: str, lines: list[str]) -> int:
    pid, terminal = pty.fork()
    if pid == 0:
        os.execvp("bash", ["bash", "-c", command])
    screen = b""
    while output := read(terminal):
        os.write(sys.stdout.fileno(), output)
        screen += output
        # A message may arrive in pieces, of which one ends like a prompt.
        is_message = screen.rpartition(b"\n")[2].startswith(b"meridian: ")
        if lines and screen.endswith(b": ") and not is_message:
            # A passphrase prompt discards input until it has turned the echo off.
            while b"passphrase" in screen.lower() and termios.tcgetattr(terminal)[3] & termios.ECHO:
                time.sleep(0.01)
            os.write(terminal, f"{lines.pop(0)}\n".encode())
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def read(terminal: int) -> bytes:
    try:
        return os.read(terminal, 4096)
    except OSError as error:
        if error.errno != errno.EIO:  # Linux reports a closed terminal as EIO.
            raise
        return b""


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], sys.argv[2].splitlines()))
