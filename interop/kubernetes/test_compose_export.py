"""Checks that Docker Compose reads the output of `synod export compose`."""

import json
import os
import tempfile
import unittest
from pathlib import Path

from harness import ROOT, run


class ComposeExport(unittest.TestCase):
    def test_compose_reads_both_formats(self) -> None:
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (root / "app.toml").write_text((ROOT / "crates/core/compose/src/export/app.toml").read_text())
        env = {**os.environ, "SECRET_KEY": "k", "TOKEN": "t"}
        for flags in [], ["--swarm"]:
            exported = run(os.environ["SYNOD_BINARY"], "export", "compose", *flags, cwd=root, stderr=False)
            (root / "compose.yaml").write_text(exported)
            project = run("docker-compose", "config", "--format", "json", cwd=root, env=env, stderr=False)
            web = json.loads(project)["services"]["web"]
            self.assertEqual([web["environment"][name] for name in ("KEY", "TOKEN", "OFF")], ["k", "t", "no"])
            self.assertEqual(web["deploy"]["replicas"], 2)
