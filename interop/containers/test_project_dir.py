"""Copies and moves the directory of a running project."""

import shutil

from harness import ContainerCase


class ProjectDirTest(ContainerCase):
    def test_keeps_data(self):
        self.put("db/row", "kept")
        self.up(f"""
app = "shop"
service.db = {{ image = "{self.image()}", run = "sleep 1000", volumes = {{ cache = "/cache", "./db" = "/db" }} }}
""")
        old = self.root
        self.root = shutil.copytree(old, old.with_name("copy"))
        self.assertIn(f"shop runs from {old}", self.cli("down", "--volumes", status=3))

        self.root = old.rename(old.with_name("moved"))
        self.cli("restart", "shop/db", "--wait", "1s", status=None)
        self.wait_for(lambda: old.exists() or "the project has moved" in self.cli("ps", "shop"))
        self.assertFalse(old.exists())
        self.cli("up", "--detach", "--wait", "60s")
        self.assertEqual(self.cli("exec", "db", "--", "cat", "/db/row"), "kept")
