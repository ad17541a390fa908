"""docs/operate/deploy.md works when pasted: three machines, one disk lost, then all of them."""

import json
import re
import shutil
import subprocess
import sysconfig
import threading
import time

from harness import settings
from harness.cluster import wait_until

PAGE = (settings.ROOT / "docs" / "operate" / "deploy.md").read_text()
TMPFS = {"MERIDIAN_ALLOW_VOLATILE_DATA_DIR": "1"}


class Shell:
    """One bash, which is given the commands of the page as a person would type them."""

    def __init__(self, folder):
        self.folder, self.servers, self.typed = folder, {}, 0
        self.is_recovering = False
        programs = folder / "bin"
        programs.mkdir()
        (programs / "meridian").symlink_to(settings.BINARY)
        path = f"{programs}:{sysconfig.get_path('scripts')}:/usr/bin:/bin"
        environment = {"PATH": path, "HOME": str(folder), "AWS_MAX_ATTEMPTS": "8", **TMPFS}
        environment["AWS_EC2_METADATA_DISABLED"] = "true"
        self.bash = subprocess.Popen(
            ["bash"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            cwd=folder, env=environment, text=True,
        )  # fmt: skip

    def run(self, commands: str) -> str:
        """What the commands print; each must succeed."""
        self.typed += len(re.findall(r"^\w", commands, re.MULTILINE))
        # What was exported stays for the next block, as at a terminal.
        self.bash.stdin.write(f"set -e\n{commands}\nset +e\necho == done\n")
        self.bash.stdin.flush()
        printed = []
        patience = threading.Timer(120, self.bash.kill)
        patience.start()
        try:
            for line in self.bash.stdout:
                if line == "== done\n":
                    return "".join(printed)
                printed.append(line)
        finally:
            patience.cancel()
        raise AssertionError(f"{commands}\n{''.join(printed)}")

    def paste(self, block: str) -> str:
        """A server runs in a terminal of its own, and `recover` waits until the servers have started."""
        if block.startswith("meridian recover"):
            # The flag takes the place of typing the plan's id.
            self.run(f"{block.strip()} --json >plan.json </dev/null || test $? = 1")
            plan = json.loads((self.folder / "plan.json").read_text())["plan"]["id"]
            log = self.folder / "recover.log"
            log.touch()
            self.run(f"{block.strip()} --confirm {plan} --timeout 90s >{log} 2>&1 </dev/null &")
            wait_until(lambda: "Copy each directory" in log.read_text(), "the node directories are written")
            self.is_recovering = True
            return ""
        if not block.startswith("meridian server"):
            if self.is_recovering:
                self.is_recovering = False
                block = f"wait $! || true; cat recover.log\n{block}"
            return self.run(block)
        self.typed += 1
        node = re.search(r"us-east-1-node-(\d)", block)[1]
        with (self.folder / f"node-{node}.log").open("ab") as log:
            command = ["bash", "-c", f"exec {block}"]
            environment = {"PATH": f"{self.folder}/bin:/usr/bin:/bin", **TMPFS}
            self.servers[node] = subprocess.Popen(command, cwd=self.folder, stderr=log, env=environment)
        return ""

    def lose(self, *nodes: str):
        """The machines die with their disks; what was copied to them at first is at hand."""
        for node in nodes:
            self.servers[node].kill()
            self.servers.pop(node).wait()
            shutil.rmtree(self.folder / "deployment" / f"us-east-1-node-{node}" / "data")

    def end(self):
        for server in self.servers.values():
            server.terminate()
        for server in self.servers.values():
            server.wait(timeout=30)
        self.bash.stdin.close()
        self.bash.wait(timeout=10)


def blocks(title: str) -> list[str]:
    section = PAGE.split(f"\n## {title}\n", 1)[1].split("\n## ", 1)[0]
    return re.findall(r"```sh\n(.*?)```", section, re.DOTALL)


def test_the_page_works_when_pasted(binary, tmp_path):
    shell = Shell(tmp_path)
    figures = []

    def section(title: str) -> str:
        begun, typed = time.monotonic(), shell.typed
        printed = "".join(shell.paste(block) for block in blocks(title))
        figures.append(f"{title}: {time.monotonic() - begun:.0f} s, {shell.typed - typed} commands")
        return printed

    try:
        section("Start a Region")
        keys = shell.run("aws kms list-keys --output text; aws kms list-aliases --output text")
        assert "alias/first" in keys
        shell.lose("2")
        assert "node 2 is a voter" in section("Replace a lost disk")
        wait_until(lambda: "alias/first" in shell.run("aws kms list-aliases --output text"), "it serves")
        shell.run("meridian backup create --output backups")  # The page must work with several backups.
        shell.lose("1", "2", "3")
        printed = section("Recover after losing all disks")
        assert "Recovered." in printed and "hello" in printed, printed
        assert shell.run("aws kms list-keys --output text; aws kms list-aliases --output text") == keys
        assert shell.run("meridian region status").count("alarm") == 0
    finally:
        shell.end()
    print("\n".join(figures))
