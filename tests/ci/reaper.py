"""Runs a command and adopts its orphans, so that the CPU time of detached clusters counts as this process's."""

import ctypes
import os
import signal
import subprocess
import sys

PR_SET_CHILD_SUBREAPER = 36


def main() -> int:
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0:
        print(f"the CPU time omits detached processes: {os.strerror(ctypes.get_errno())}", flush=True)
    # The command is in the same process group, and decides what an interrupt means.
    signal.signal(signal.SIGINT, lambda *_: None)
    command = subprocess.Popen(sys.argv[1:], env=os.environ | {"MERIDIAN_TEST_REAPER": str(os.getpid())})
    while True:
        pid, status = os.wait()
        if pid == command.pid:
            code = os.waitstatus_to_exitcode(status)
            return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main())
