"""`synod up` builds, pulls and packs only what has changed."""

import shutil
import socket
import subprocess
import threading

from image_case import ImageCase

DOCKERFILE = """FROM scratch
COPY . /
ARG GREETING
ENV GREETING=$GREETING
STOPSIGNAL SIGUSR1
HEALTHCHECK --interval=1s CMD ["/busybox", "touch", "/checked"]
CMD ["/busybox", "sleep", "600"]
"""


class ResolveTest(ImageCase):
    def apply(self, *args, **options):
        return self.cli("up", "--detach", *args, **options)

    def inside(self, service, *command):
        return self.cli("exec", service, "--", "/busybox", *command).strip()

    def buildah(self, *args):
        subprocess.run(["buildah", *args], cwd=self.root, env=self.variables, check=True, capture_output=True)

    def wait_for_line(self, process, text):
        deadline = threading.Timer(60, process.kill)
        deadline.start()
        found = any(text in line for line in process.stdout)
        deadline.cancel()
        self.assertTrue(found, text)

    def start_registry(self):
        with socket.create_server(("127.0.0.1", 0)) as free:
            host = f"127.0.0.1:{free.getsockname()[1]}"
        self.put("registry.yml", f"version: 0.1\nstorage: {{inmemory: {{}}}}\nhttp: {{addr: '{host}'}}")
        registry = self.enterContext(subprocess.Popen(
            ["docker-registry", "serve", "registry.yml"], cwd=self.root, text=True,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT))
        self.addCleanup(registry.kill)
        self.wait_for_line(registry, "listening on")
        threading.Thread(target=registry.stdout.read, daemon=True).start()
        return host

    def test_images_change_only_with_their_sources(self):
        storage = f"--storage-driver vfs --root {self.root}/storage --runroot {self.root}/run"
        self.put("bin/buildah", f'#!/bin/sh\nexec {shutil.which("buildah")} {storage} "$@"')
        self.variables.update(BUILDAH_ISOLATION="chroot", XDG_RUNTIME_DIR=str(self.root))
        for broken in ["docker", "podman"]:
            self.put(f"bin/{broken}", "#!/bin/sh\nexit 1")
        self.put("web/Dockerfile", DOCKERFILE)
        self.put("web/.dockerignore", "*.md")
        self.put("web/version", "1")
        self.put(".env", "GREETING=hello")
        shutil.copy(shutil.which("busybox"), self.root / "web")
        manifest = """app = "shop"
            service.web.build = { dockerfile = "web/Dockerfile", tag = "web", args.GREETING = "${env.GREETING}" }
            service.worker.image = "web"
        """
        self.put("app.toml", manifest)
        self.assertIn("build the image of web", self.cli("up", "--plan"))
        self.assertEqual(self.images(), [])
        self.assertIn("building web with buildah", self.apply())
        self.assertEqual(self.inside("worker", "sh", "-c", "echo $GREETING /check*"), "hello /checked")
        instance = self.inside("web", "hostname")
        self.put("web/notes.md", "ignored")
        self.assertNotIn("build", self.cli("up", "--plan") + self.apply())
        self.assertIn("building", self.apply("--build"))
        self.assertEqual(self.inside("web", "hostname"), instance)

        name = f"{self.start_registry()}/web:1"
        self.buildah("push", "--tls-verify=false", "localhost/web", name)
        self.put("app.toml", manifest.replace('image = "web"', f'image = "{name}"'))
        self.put("web/version", "2")
        self.assertIn(f"pull {name}", self.cli("up", "--plan"))
        self.apply()
        self.buildah("push", "--tls-verify=false", "localhost/web", name)
        self.assertNotIn("pulling", self.apply())
        self.assertEqual([self.inside(service, "cat", "/version") for service in ["web", "worker"]], ["2", "1"])
        self.apply("--pull")
        self.assertEqual(self.inside("worker", "cat", "/version"), "2")
        self.assertEqual(self.prune("--all")["images"], 0)

        self.buildah("push", "localhost/web", "docker-archive:saved.tar:saved:1")
        self.assertIn("saved:1", self.cli("image", "load", "saved.tar"))
        self.cli("down")
        self.assertEqual(self.prune("--all")["images"], 0)
        self.assertEqual(self.prune("--releases")["images"], 2)

    def test_an_artifact_is_packed_after_its_build_and_on_save(self):
        self.put("app.toml", """app = "shop"
            service.worker = { artifact = "dist", build = "mkdir -p dist; cp main dist/", run = "./main" }
            service.plain = { artifact = "plain", run = "./main" }
        """)
        program = "#!/bin/sh\necho version %d; exec sleep 600"
        self.put("main", program % 1)
        self.assertIn("cannot pack the artifact of plain", self.apply(status=1))
        self.put("plain/main", program % 1)
        self.apply()
        self.assertEqual(self.cli("up", "--plan"), "app shop: nothing to change\n")
        up = self.enterContext(self.spawn("up", "--watch", "--logs"))
        self.addCleanup(up.kill)
        for version, path in enumerate(["main", "plain/main", "main"], 2):
            self.put(path, program % version)
            self.wait_for_line(up, f"version {version}")
        up.kill()
        up.wait()
        self.assertEqual(self.prune()["artifacts"], 0)

        self.put("other/file", "packed, but never applied")
        manifest = (self.root / "app.toml").read_text()
        self.put("app.toml", manifest.replace('"plain"', '"other"').replace('"dist"', '"missing"'))
        self.apply(status=1)
        self.put("app.toml", manifest)
        self.put("main", program % 5)
        self.apply()
        self.assertEqual(len(list(self.data.glob("images/artifacts/*"))), 5)
