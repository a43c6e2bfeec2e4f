"""Runs a compose project with PostgreSQL, Redis, nginx, a migration and two Dockerfile services."""

import shutil

from debian_images import RegistryCase

FILES = {
    "compose.yaml": """
x-client: &client
  environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: "${PASSWORD}"}
services:
  db:
    image: postgres
    environment: {POSTGRES_PASSWORD: "${PASSWORD}"}
    volumes: [pgdata:/var/lib/postgresql/data]
    healthcheck: {test: pg_isready -U postgres, interval: 500ms, retries: 200}
  cache:
    image: redis
  migrate:
    <<: *client
    image: postgres
    entrypoint: [psql, -c, "create table if not exists visits (id serial)"]
    depends_on: {db: {condition: service_healthy}}
  api:
    <<: *client
    build: ./api
    depends_on: {migrate: {condition: service_completed_successfully}}
  worker:
    build: ./worker
    restart: unless-stopped
  proxy:
    image: nginx
    ports: ["8080:80"]
    volumes: [./nginx.conf:/etc/nginx/nginx.conf:ro]
    depends_on: [api]
volumes: {pgdata: }
""",
    ".env": "PASSWORD=hunter\n",
    "nginx.conf": "pid /tmp/pid; events {} http { access_log /dev/stdout; server { location / { proxy_pass http://api:3000; } } }",
    "api/Dockerfile": 'FROM docker.io/library/postgres\nCOPY visit /www/cgi-bin/\nRUN echo ready >/www/index.html\n'
                      'USER nobody\nSTOPSIGNAL TERM\nENTRYPOINT ["httpd", "-f", "-p", "3000", "-h", "/www"]\n',
    "api/visit": "#!/bin/sh\necho\npsql -qtAc 'insert into visits default values returning id'\n",
    "worker/Dockerfile": 'FROM docker.io/library/redis\nCOPY work /\nCMD ["/work"]\n',
    "worker/work": "#!/bin/sh\nuntil printf 'PING\\r\\nQUIT\\r\\n' | nc cache 6379; do sleep 0.1; done\nexec sleep 1000\n",
}


class ProjectTest(RegistryCase):
    def get(self, path):
        return self.call("curl", "--silent", "--fail", "--retry", "6", "--retry-all-errors", f"http://127.0.0.1:8080{path}")

    def start_and_visit(self):
        self.cli("up", "--detach", "--wait", "120s", "compose.yaml")
        self.assertEqual(self.get("/"), "ready\n")
        return int(self.get("/cgi-bin/visit"))

    def test_runs_unchanged_and_keeps_its_data(self):
        self.push_postgres()
        self.push_redis()
        self.push_nginx()
        storage = f"--storage-driver vfs --root {self.root}/storage --runroot {self.root}/run"
        self.put("bin/buildah", f'#!/bin/sh\nexec {shutil.which("buildah")} {storage} "$@"')
        self.variables.update(SYNOD_BUILDER="buildah", BUILDAH_ISOLATION="chroot")
        for name, text in FILES.items():
            self.put(name, text)

        self.assertEqual(self.start_and_visit(), 1)
        self.wait_for(lambda: "PONG" in self.cli("logs", "worker"))
        query = ["--", "env", "-u", "PGPASSWORD", "psql", "-wU", "postgres", "-c", "select", "-h"]
        self.cli("exec", "db", *query, "127.0.0.1")
        self.assertIn("no password supplied", self.cli("exec", "api", *query, "db", status=2))

        self.cli("down")
        self.assertEqual(self.start_and_visit(), 2)
        self.cli("down", "--volumes")
        self.assertEqual(self.start_and_visit(), 1)
