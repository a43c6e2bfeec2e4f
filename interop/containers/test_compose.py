"""Runs a compose project, and finds it from its directory."""

from harness import ContainerCase

PROJECT = """
x-base: &base {image: "${IMAGE:?}"}
services:
  my_site:
    <<: *base
    command: httpd -f -h /www
    volumes: [pages:/www]
    healthcheck: {test: [CMD, wget, -qO-, 127.0.0.1], interval: 100ms}
    depends_on: {seed: {condition: service_completed_successfully}}
  seed:
    <<: *base
    command: sh -c 'echo $$WORD $$HASH $$PORT $$(cat /run/secrets/key /motd) | tee /www/index.html'
    env_file: seed.env
    volumes: [pages:/www]
    secrets: [key]
    configs: [motd]
  client:
    <<: *base
    profiles: [tools]
    command: sleep 1000
    ports: ["9229:9229"]
    depends_on: {my_site: {condition: service_healthy}}
  once: {<<: *base, command: "true"}
volumes: {pages: }
secrets: {key: {environment: KEY}}
configs: {motd: {content: "!"}}
"""


class ComposeTest(ContainerCase):
    def test_runs_and_finds_project(self):
        self.put("compose.yaml", PROJECT)
        self.put("compose.override.yaml", "services: {seed: {environment: [WORD]}}")
        self.put(".env", f"IMAGE={self.image()}\nWORD=hello\nKEY=hunter\n")
        self.put("seed.env", "HASH=$$2y\nPORT=81\n")
        self.put("other.toml", "app = 'other'\nservice.client.run = 'cat'\n")
        self.addCleanup(self.cli, "down", "--all")
        self.cli("up", "--detach", "other.toml")
        output = self.cli("up", "--detach", "--wait", "60s", "--profile", "tools", "compose.yaml")
        self.assertIn("127.0.0.1:9229", output)

        self.assertEqual(self.cli("exec", "-it", "client", "--", "wget", "-qO-", "my_site"), "hello $2y 81 hunter!\n")
        self.assertIn("my-site", self.cli("ps", "compose.yaml"))
        self.assertIn("hello", self.cli("logs"))

        # A manifest that does not run leaves the project as the default, except for deleting data.
        self.put("app.toml", "app = 'draft'\nservice.client.run = 'cat'\n")
        self.cli("stop", "client")
        self.assertIn("name the app", self.cli("down", "--volumes", status=2))
        (self.root / "app.toml").unlink()

        self.cli("down")
        self.assertIn("the app of compose.yaml, is not running", self.cli("down", status=3))
        self.assertIn("deleted 1 volume", self.cli("down", "-v"))
        self.cli("down", "other")
