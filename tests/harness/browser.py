"""A Chromium without a window, driven over its DevTools protocol. Debian's is installed where there is none and that
is allowed."""

import base64
import json
import os
import pathlib
import subprocess
import urllib.request

import websocket

from harness import debian, settings
from harness.cluster import wait_until

SHOTS = settings.ROOT / "target" / "test-logs" / "pictures"
FLAGS = [
    "--headless=new",
    "--disable-gpu",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-dev-shm-usage",
    "--hide-scrollbars",
    "--remote-debugging-port=0",
]


class Browser:
    """One window with one page."""

    def __init__(self, profile: pathlib.Path):
        sandbox = ["--no-sandbox"] if os.geteuid() == 0 else []
        # It recommends a hundred packages for desktops, among them daemons for printing and mDNS.
        chromium = debian.program("chromium", "chromium", "fonts-liberation", with_recommended=False)
        command = [chromium, *FLAGS, *sandbox, f"--user-data-dir={profile}", "about:blank"]
        self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        port_file = profile / "DevToolsActivePort"
        try:
            wait_until(lambda: port_file.exists() and port_file.read_text().count("\n"), "Chromium listens", 30)
            port = port_file.read_text().split("\n")[0]
            targets = json.load(urllib.request.urlopen(f"http://127.0.0.1:{port}/json", timeout=10))
            page = next(target for target in targets if target["type"] == "page")
            self.socket = websocket.create_connection(page["webSocketDebuggerUrl"], timeout=30, suppress_origin=True)
        except BaseException:
            self.close()
            raise
        self.number = 0
        self.size()

    def call(self, method: str, **parameters) -> dict:
        self.number += 1
        self.socket.send(json.dumps({"id": self.number, "method": method, "params": parameters}))
        while True:
            answer = json.loads(self.socket.recv())
            if answer.get("id") == self.number:
                assert "error" not in answer, answer
                return answer["result"]

    def run(self, script: str):
        """The value of an expression in the page."""
        answer = self.call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in answer, answer["exceptionDetails"]
        return answer["result"].get("value")

    def wait(self, script: str, what: str, timeout_s: float = 20):
        """The first true value. A page that is being left has none."""

        def value():
            try:
                return self.run(script)
            except AssertionError:
                return None

        try:
            return wait_until(value, what, timeout_s)
        except AssertionError as late:
            raise AssertionError(f"{late}; the page says: {self.text()[:1500]}") from None

    def open(self, address: str):
        self.call("Page.navigate", url=address)
        self.wait("document.readyState == 'complete' && !!document.querySelector('main')", f"{address} is there")

    def text(self, where: str = "body") -> str:
        return self.run(f"document.querySelector({json.dumps(where)})?.innerText ?? ''")

    def sees(self, text: str, where: str = "main", timeout_s: float = 20):
        self.wait(f"document.querySelector({json.dumps(where)})?.innerText.includes({json.dumps(text)})", text, timeout_s)

    def is_titled(self, text: str, timeout_s: float = 20):
        self.wait(f"document.querySelector('h1')?.innerText == {json.dumps(text)}", f"the page is `{text}`", timeout_s)

    def click(self, text: str, where: str = "body"):
        """The first button, link or summary that says so."""
        find = f"""[...document.querySelector({json.dumps(where)}).querySelectorAll('button, a, summary')]
            .find((one) => one.innerText.trim().startsWith({json.dumps(text)}))"""
        self.wait(f"!!({find})", f"something says `{text}`")
        self.run(f"({find}).click()")

    def choose(self, what: str):
        """Clicks what a selector names."""
        find = f"document.querySelector({json.dumps(what)})"
        self.wait(f"!!{find}", f"there is a `{what}`")
        self.run(f"{find}.click()")

    def fill(self, field: str, value: str):
        """Types into the field of this name."""
        self.wait(f"""!!document.querySelector('[name="{field}"]')""", f"there is a field `{field}`")
        self.run(
            f"""(() => {{ const field = document.querySelector('[name="{field}"]'); field.focus();
            field.value = {json.dumps(value)}; field.dispatchEvent(new Event('input', {{ bubbles: true }})); }})()"""
        )

    def press(self, key: str):
        """The shortcut of a page; returns when that has loaded, with its script."""
        self.run("window.isLeft = true")
        for kind in ("keyDown", "keyUp"):
            self.call("Input.dispatchKeyEvent", type=kind, key=key, text=key if kind == "keyDown" else "")
        self.wait("!window.isLeft && document.readyState == 'complete'", f"the page of `{key}`")

    def size(self, width: int = 1280, height: int = 900, scheme: str = "light"):
        is_phone = width < 600
        scale = 2 if is_phone else 1
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=scale, mobile=is_phone)
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def shot(self, name: str):
        """Keeps a picture of the whole page, for people to look at."""
        SHOTS.mkdir(parents=True, exist_ok=True)
        picture = self.call("Page.captureScreenshot", captureBeyondViewport=True)
        (SHOTS / f"{name}.png").write_bytes(base64.b64decode(picture["data"]))

    def close(self):
        self.process.terminate()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
