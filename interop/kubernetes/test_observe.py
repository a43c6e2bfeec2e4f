"""Logs, commands, diagnosis and the console."""

import json
import os
import pty
import re
import subprocess
import termios
import urllib.request
from collections.abc import Callable

from harness import REGISTRY, WEB, KubeCase, wait_for

APP = 'app = "seen"\n'
PAGES = ["", "changes", "configs", "events", "gateway", "hot", "keys", "logs", "map", "metrics", "nodes", "releases",
         "sagas", "secrets", "service?app=seen&name=web", "services", "store", "traces"]


def service(name: str, script: str = "sleep 999", extra: str = "") -> str:
    return f'[service.{name}]\nimage = "{WEB}"\nrun = {json.dumps(["sh", "-c", script])}\nstop.grace = "1s"\n{extra}\n'


class Observe(KubeCase):
    def spawn(self, *args: str) -> Callable[[], str]:
        """Starts a command, and returns a function that reads its output so far."""
        path = self.root.parent / args[0]
        with path.open("w") as output:
            process = subprocess.Popen([os.environ["SYNOD_BINARY"], *args], stdin=subprocess.DEVNULL, stdout=output,
                                       stderr=output, cwd=self.root, env=self.variables)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return path.read_text

    def test_running_service(self) -> None:
        self.up(APP + service("web", "mkfifo /stop; echo hello; cat /stop; exit 1", 'env.NOTE = "a b"'))
        pod = self.json("ps")["instances"][0]["pod"]
        self.assertRegex(self.cli("ps"), f"POD\n.*{pod}\n")
        self.assertIn("metrics-server", self.cli("top"))
        self.assertRegex(self.cli("doctor", status=None), "kubernetes +good")
        for command in ("node drain a", "data ls", "cluster token"):
            self.assertIn("does not apply on Kubernetes", self.cli(*command.split(), status=2))
        self.check_exec()
        self.check_console(pod)
        self.check_logs()

    def check_exec(self) -> None:
        self.assertEqual(self.json("env", "web")["NOTE"], "a b")
        self.assertEqual(self.cli("exec", "web", "--", "sh", "-c", "echo $NOTE >&2; exit 7", status=7), "a b\n")
        self.cli("exec", "web", "--", "absent", status=127)
        self.assertEqual(len(self.cli("exec", "web", "--", "cat", stdin="x" * 3_000_000)), 3_000_000)
        master, terminal = pty.openpty()
        self.addCleanup(os.close, master)
        self.addCleanup(os.close, terminal)
        termios.tcsetwinsize(terminal, (31, 97))
        script = 'until [ "$(stty size 2>&1)" = "31 97" ]; do sleep 0.1; done'
        subprocess.run([os.environ["SYNOD_BINARY"], "exec", "seen/web", "--", "sh", "-c", script], check=True, timeout=60,
                       stdin=terminal, stdout=terminal, stderr=terminal, env=self.variables)

    def check_console(self, pod: str) -> None:
        output = self.spawn("console")
        link = wait_for(lambda: re.search(r"http://([^/]+)/(\S*)\n", output()))
        port = link[1].split(":")[-1]
        browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(), urllib.request.ProxyHandler({}))
        pages = {}
        for path in [link[2], *PAGES]:
            request = urllib.request.Request(f"http://127.0.0.1:{port}/{path}", headers={"Host": link[1]})
            with self.subTest(path), browser.open(request) as page:
                pages[path] = page.read().decode()
        self.assertIn(f"pod/{pod}", pages["services"])
        self.assertIn("kubectl get nodes", pages["nodes"])

    def check_logs(self) -> None:
        output = self.spawn("logs", "web", "--follow")
        wait_for(lambda: "hello" in output())
        self.cli("exec", "web", "--", "sh", "-c", "echo ERROR bye > /stop", status=None)
        wait_for(lambda: output().count("hello") >= 2)
        words = re.compile("hello|bye").findall
        wait_for(lambda: words(self.cli("logs", "web")) == ["hello", "bye", "hello"])
        self.assertEqual(words(self.cli("logs", "web", "--tail", "2")), ["bye", "hello"])
        self.assertEqual(words(self.cli("logs", "web", "--tail", "1", "--level", "error")), ["bye"])
        self.cli("restart", "web")
        wait_for(lambda: output().count("hello") >= 3)
        self.assertEqual(words(output()), ["hello", "bye", "hello", "hello"])

    def test_why(self) -> None:
        self.up(APP + service("pull")
                + service("huge", extra='resources.memory = "900GiB"')
                + service("crash", "echo \"No module named 'flask'\"; exit 1", "ports.http = 8080")
                + service("greedy", "sleep 1; tail /dev/zero", 'resources.memory = "32MiB"')
                + service("local", "httpd -f -p 127.0.0.1:8080", "ports.http = 8080"), "--wait", "1s", status=None)
        # `up` refuses a missing image, so change the Pod.
        wait_for(lambda: self.get("pods", "-l", "synod/service=pull")["items"])
        self.kubectl("set", "image", "pods", "-l", "synod/service=pull", f"main={REGISTRY}/absent:1")
        self.wait_for_cause("pull", "image-pull", "ImagePull")
        self.wait_for_cause("huge", "unplaced", "Insufficient memory")
        self.wait_for_cause("crash", "flask is missing", "CrashLoopBackOff")
        self.wait_for_cause("greedy", "resources.memory", "OOMKilled")
        self.wait_for_cause("local", "not-ready", "listen on 0.0.0.0")

    def wait_for_cause(self, name: str, *parts: str) -> None:
        def is_explained() -> bool:
            output = self.cli("why", name, "--output", "json", status=None)
            return all(part in output for part in parts)
        wait_for(is_explained)
