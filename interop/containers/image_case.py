"""The base of the tests that pull and build images."""

import os
import subprocess

from harness import ContainerCase


class ImageCase(ContainerCase):
    """The project's `docker/` holds Docker's configuration, and its `bin/` comes first in `PATH`."""

    def setUp(self):
        super().setUp()
        self.variables.update(DOCKER_CONFIG=f"{self.root}/docker", PATH=f"{self.root}/bin:{os.environ['PATH']}")
        self.put("docker/config.json", "{}")

    def put(self, name, text):
        super().put(name, text)
        (self.root / name).chmod(0o755)

    def spawn(self, *args):
        return subprocess.Popen([os.environ["SYNOD_BINARY"], "--data-dir", self.data, *args], cwd=self.root,
                                env=self.variables, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def images(self):
        return self.json("image", "ls")["images"]

    def prune(self, *args):
        return self.json("image", "prune", *args)
