"""Plain processes in a meshed app: what they see, and the commands around them."""

import ctypes
import os
import pathlib
import socket
import tempfile
import textwrap

from harness import ContainerCase

# Creates a file for each kind of reload, and also listens on two unix sockets.
SERVER = """
import http.server, os, signal, socket

signal.signal(signal.SIGHUP, lambda *_: open("signal", "w").close())

def listen(path: str) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(path)
    listener.listen()
    return listener

own = [listen("/tmp/own.sock"), listen(os.environ["SYNOD_INSTANCE"] + ".sock")]

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"hello")

    def do_POST(self) -> None:
        open("http", "w").close()
        self.do_GET()

http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
CONNECT = """
import socket, sys
for path in sys.argv[1:]:
    print(path.split("/")[-1], socket.socket(socket.AF_UNIX).connect_ex(path))
"""
WEB = """
    app = "a"
    mesh = true
    [service.web]
    run = "python3 server.py"
    ports.http = "auto"
    stop.grace = "100ms"
"""
GET = "import os, urllib.request as r; print({r.urlopen(os.environ['WEB_URL']).read() for _ in range(20)})"


def landlock_abi() -> int:
    return int(ctypes.CDLL(None).syscall(444, None, 0, 1))


class MeshSandbox(ContainerCase):
    def setUp(self) -> None:
        super().setUp()
        self.put("server.py", SERVER)
        self.put("connect.py", CONNECT)

    def listen(self, path: pathlib.Path) -> None:
        path.parent.mkdir(exist_ok=True)
        listener = socket.socket(socket.AF_UNIX)
        self.addCleanup(listener.close)
        listener.bind(str(path))
        listener.listen()

    def test_program_keeps_its_installation_and_environment(self) -> None:
        home = pathlib.Path(tempfile.mkdtemp())
        files = {".tool/shims/tool": '#!/bin/sh\nexec ~/.tool/real "$@"', ".tool/real": '#!/bin/sh\nexec "$@"', "key": "",
                 "../built/program": '#!/bin/sh\nexec tool "$@"'}
        for name, text in files.items():
            path = self.root / name if name.startswith("..") else home / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(0o755)
        self.put("sub/check.sh", f"""
            test "$GREETING $FROM_FILE $HOME" = "hello yes {home}"
            test -f ../app.toml -a ! -e ~/key -a ! -e ../other/file -a ! -e ../other.1/file -a ! -e {self.data}/api.sock
            if touch ../new || touch ~/.tool/new; then exit 1; fi
            touch new ~/new $SYNOD_DATA/new "$(mktemp)"
            mkdir from to && touch from/file && ln from/file to/file
        """)
        self.put("variables", "FROM_FILE=yes")
        self.put("other/file", "")
        self.put("other.1/file", "")
        self.variables.update(HOME=str(home), GREETING="hello", PATH=f"{home}/.tool/shims:{os.environ['PATH']}")
        self.up("""
            app = "a"
            mesh = true
            service.other = { kind = "task", run = "true", data = "other" }
            [service.check]
            kind = "task"
            dir = "sub"
            data = "own"
            env_file = "variables"
            run = "../../built/program sh -ex check.sh"
        """)
        self.assertTrue((self.root / "sub/to/file").exists())
        self.assertFalse((home / "new").exists())

    def test_only_its_own_and_mounted_sockets_are_reachable(self) -> None:
        if landlock_abi() < 9:
            self.skipTest("the kernel cannot refuse unix sockets")
        self.listen(self.root / "host.sock")
        self.listen(self.root / "chosen/chosen.sock")
        self.up(WEB + """
            health.ready = "exec:python3 connect.py /tmp/own.sock | grep ' 0'"
            [service.once]
            kind = "task"
            run = ["sh", "-c", "python3 connect.py host.sock /run/chosen/chosen.sock > result"]
            volumes = { "./chosen" = "/run/chosen" }
        """)
        self.assertEqual((self.root / "result").read_text(), "host.sock 13\nchosen.sock 0\n")
        output = self.cli("exec", "web", "--", "sh", "-c", "python3 connect.py host.sock $SYNOD_INSTANCE.sock")
        self.assertEqual(output.split()[1::2], ["13", "0"])

    def test_processes_still_meet_on_localhost(self) -> None:
        self.put("peer.py", textwrap.dedent("""
            import socket
            server = socket.create_server(("localhost", 6379), family=socket.getaddrinfo("localhost", 0)[0][0])
            while True:
                client, (address, *_) = server.accept()
                client.sendall(address.encode())
                client.close()
        """))
        self.put("call.py", textwrap.dedent("""
            import os, socket
            for port in 6379, os.environ["CACHE_PORT"]:
                print(socket.create_connection(("localhost", port)).recv(99).decode())
            print(open("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait").read().strip())
        """))
        self.up("""
            app = "a"
            mesh = true
            service.cache = { run = "python3 peer.py", ports.tcp = { port = 6379, proto = "tcp" }, stop.grace = "100ms" }
            [service.once]
            kind = "task"
            needs = ["cache"]
            run = ["sh", "-c", "python3 call.py > result && touch file && chown 1:1 file"]
        """)
        self.assertEqual((self.root / "result").read_text().split(), ["127.0.0.1", "127.0.0.1", "432000"])

    def test_reloads_reach_the_program(self) -> None:
        for reload in "signal:HUP", "http:/reload":
            for text in "12":
                self.put("value.txt", reload + text)
                self.up(WEB + f'files.value = "config.value"\nreload = "{reload}"\n[config.value]\nfile = "value.txt"')
            self.wait_for((self.root / reload.split(":")[0]).exists)

    def test_rules_change_without_a_restart(self) -> None:
        self.assertIn("URLs of web", self.up(WEB))
        pid = self.json("ps")["instances"][0]["pid"]
        self.assertIn('allow.web: adds "node.*"', self.up(WEB + '[allow]\nweb = ["node.*"]'))
        self.assertIn("allow.web", self.cli("release", "ls"))
        self.assertIn('allow.web: adds "web"; removes "node.*"', self.cli("rollback"))
        self.assertIn("update app a: mesh changed", self.up(WEB.replace("true", '"audit"')))
        self.assertEqual([row["pid"] for row in self.json("ps")["instances"]], [pid])

    def test_apply_is_refused_until_the_runtime_is_installed(self) -> None:
        runtime = self.root / "crun"
        self.variables["SYNOD_OCI_RUNTIME"] = str(runtime)
        self.put("app.toml", WEB)
        for option in "--plan", "--detach", "--plan":
            self.assertIn("node local cannot enforce: SYNOD_OCI_RUNTIME", self.cli("up", option, status=None))
        self.assertFalse(list(self.data.glob("instances/*")))
        runtime.symlink_to("/usr/bin/crun")
        self.up(WEB)

    def test_cluster_waits_for_a_node_with_a_runtime(self) -> None:
        runtime = self.data.with_name("crun")
        worker = {"SYNOD_DATA_DIR": str(self.data.with_name("worker")), "SYNOD_GATEWAY_PORT": "0",
                  "SYNOD_OCI_RUNTIME": str(runtime)}
        self.cli("cluster", "init", "--name=a", "--advertise=127.0.0.2")
        self.addCleanup(self.cli, "cluster", "leave", "--force", status=None)
        self.cli("join", self.json("cluster", "token")["token"], "--name=b", "--advertise=127.0.0.3", **worker)
        self.addCleanup(self.cli, "cluster", "leave", "--force", status=None, **worker)
        self.put("dist/file", "")
        self.put("app.toml", 'app = "a"\nmesh = true\nservice.job = { run = "sleep 600", artifact = "dist", instances = 2 }')
        self.wait_for(lambda: "node b cannot enforce" in self.cli("up", "--plan", status=None))
        runtime.symlink_to("/usr/bin/crun")
        self.wait_for(lambda: "create service" in self.cli("up", "--plan", status=None))
        self.cli("up", "--detach")
        self.assertEqual({row["node"] for row in self.json("ps")["instances"]}, {"a", "b"})

    def test_test_and_rehearsal_reach_the_services(self) -> None:
        self.put("app.toml", WEB)
        self.assertIn("hello", self.cli("test", "--", "python3", "-c", GET))
        output = self.cli("rehearse", "--seed=1", "--faults=delay", "--", "python3", "-c", GET)
        self.assertIn('mesh = "audit"', output)
