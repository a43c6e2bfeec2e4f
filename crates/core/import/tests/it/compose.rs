use proptest::prelude::*;
use synod_import::ImportedManifest;

use crate::{check, problems, try_import};

const DOCKERFILE: &str = r#"
FROM python:3.12
WORKDIR /app
RUN pip install -r requirements.txt
EXPOSE 8000
CMD ["gunicorn", "app:app", "-b", "0.0.0.0:8000"]
"#;

/// Like `check`, for a project with a Python service in `web`.
#[track_caller]
fn check_with(
    compose: &str,
    extra_files: &[(&str, &str)],
    lines: &str,
    issues: &[&str],
) -> ImportedManifest {
    let web =
        [("compose.yaml", compose), ("web/Dockerfile", DOCKERFILE), ("web/requirements.txt", "")];
    check(&[extra_files, &web].concat(), lines, issues)
}

#[test]
fn rewrites_container_names_to_references() {
    let compose = "
services:
  web:
    build: web
    ports: ['80:8000']
    depends_on: [postgres, cache]
    environment:
      DATABASE_URL: postgres://postgres:${PASSWORD:?}@postgres/postgres
      CACHE: ${CACHE:-redis://cache:6379/0}
      DB_HOST: postgres
      DB_PORT: 5432
      DB_USER: postgres
  postgres: {image: 'postgres:16'}
  cache: {image: redis, command: redis-server --appendonly yes}
";
    let lines = r#"
        [service.web]
        dir = "web"
        run = ".venv/bin/gunicorn app:app -b 127.0.0.1:${instance.port}"
        ports.http = "auto"
        needs = ["postgres", "cache"]
        env.DATABASE_URL = "postgres://postgres:${env.PASSWORD}@${service.postgres.host}:${service.postgres.port}/postgres"
        env.CACHE = "redis://${service.cache.host}:${service.cache.port}/0"
        env.DB_HOST = "${service.postgres.host}"
        env.DB_PORT = "${service.postgres.port}"
        env.DB_USER = "postgres"
        [service.postgres-init]
        [service.postgres]
        data = ".data/postgres"
        needs = ["postgres-init"]
        stop.signal = "INT"
        run = ["sh", "-c", 'exec redis-server --bind 127.0.0.1 --port $PORT --dir "$SYNOD_DATA" "$@"', "sh", "--appendonly", "yes"]
        [route.web]"#;
    check_with(compose, &[], lines, &[]);
}

#[test]
fn reports_host_name_in_sources() {
    let compose = "services:\n  web: {build: web}\n  redis: {image: redis}";
    let source = ("web/app.py", "from redis import Redis\n\ncache = Redis(host='redis')");
    check_with(compose, &[source], "", &["host name redis in web/app.py:3 resolves only"]);
}

#[test]
fn does_not_copy_password_from_env_file() {
    let compose = "services:\n  web: {build: web, env_file: web.env}\n  db: {image: postgres}";
    let file = ("web.env", "DB_HOST=db\nDB_URL=postgres://a:secret@db/a");
    let issues = ["DB_URL in web.env refers to the host db", "reads the port from DB_PORT"];
    check_with(compose, &[file], r#"env.DB_HOST = "${service.db.host}""#, &issues);
}

#[test]
fn detects_workers_and_tasks() {
    let compose = "
x-app: &app {build: web}
services:
  migrate: {<<: *app, command: alembic upgrade head}
  worker:
    extends: migrate
    command: celery worker
    depends_on: {migrate: {condition: service_completed_successfully}}
    profiles: [jobs]
";
    let lines =
        "[service.migrate]\nkind = \"task\"\n[profile.jobs.service.worker]\nneeds = [\"migrate\"]";
    check_with(compose, &[], lines, &[]);
    let files = [("compose.yaml", compose), ("web/Dockerfile", DOCKERFILE)];
    assert!(!try_import(&files).unwrap().manifest.contains("ports."));
}

#[test]
fn rewrites_container_paths() {
    let compose = "
services:
  web:
    build: web
    command: python /app/main.py --config=/etc/web/main.ini
    environment: [KEY_FILE=/run/secrets/key, UPLOADS=/var/uploads/new]
    volumes: ['./web:/app', './conf:/etc/web:ro', 'uploads:/var/uploads', './certs:/certs']
    secrets: [key]
secrets: {key: {file: key.txt}}
";
    let lines = r#"
        run = ".venv/bin/python ./main.py --config=../conf/main.ini"
        data = ".data/web"
        env.KEY_FILE = "../key.txt"
        env.UPLOADS = "../.data/web/new""#;
    check_with(compose, &[], lines, &["its container has certs at /certs (compose.yaml:7)"]);
}

#[test]
fn disables_unsupported_services() {
    let compose = "
services:
  proxy: {image: nginx, ports: ['80:80'], depends_on: [web]}
  web:
    build: web
    depends_on: [search, mongo]
    environment: {SEARCH: 'http://search:9200'}
    healthcheck: {test: [CMD, curl, -f, 'http://localhost:8000/up']}
    cap_add: [NET_ADMIN]
  search: {image: 'elasticsearch:8', expose: [9200]}
  mongo: {image: mongo}
";
    let issues = [
        "proxy: it runs the image nginx (compose.yaml:3)",
        "web: `cap_add` (compose.yaml:9) is not carried over",
        "web: it uses the address of search",
        "search: it runs the image elasticsearch:8",
        "mongo: `mongod` is not installed",
    ];
    let lines = "# [service.proxy]\n[service.web]\nhealth.ready = \"http:/up\"\n[route.web]";
    check_with(compose, &[("compose.override.yml", "")], lines, &issues);
}

#[test]
fn includes_steps_of_earlier_stages() {
    let dockerfile = "FROM node AS build\nRUN npm ci && npm run build\nFROM node\nCOPY --from=build /dist dist\nCMD node dist/main.js";
    let compose = ("compose.yaml", "services: {api: {build: .}}");
    let package = ("package.json", r#"{"dependencies": {"express": "4"}}"#);
    check(
        &[compose, ("Dockerfile", dockerfile), package],
        "build = \"npm install && npm run build\"",
        &[],
    );
    check(&[compose, ("Dockerfile", dockerfile)], "# [service.api]", &["no command was found"]);
}

#[test]
fn copies_only_plain_addresses_from_dotenv() {
    let compose = "
services:
  web:
    build: web
    env_file: web.env
    environment:
      - PASS
      - TOKEN=${UNSET:-${PASS}}
      - FLAG=${PASS:+--secure}
      - PLAIN=${PLAIN}
      - SIGNED=${SIGNED}
      - ELSEWHERE=${ELSEWHERE:-redis://db:6379}
    healthcheck: {test: [CMD, check, '${PASS}']}
  db: {image: redis, command: redis-server --port 7000}
";
    let dotenv =
        "PASS=hunter\nPLAIN=redis://db:7000/1\nSIGNED=redis://:hunter@db\nELSEWHERE=redis://far";
    let files = [(".env", dotenv), ("web.env", "QUERY=redis://db?password=hunter")];
    let lines = r#"
        env.PASS = "${env.PASS}"
        env.TOKEN = "${env.PASS}"
        env.FLAG = "--secure"
        env.PLAIN = "redis://${service.db.host}:${service.db.port}/1"
        env.SIGNED = "${env.SIGNED}"
        run = ["sh", "-c", 'exec redis-server --bind 127.0.0.1 --port $PORT --dir "$SYNOD_DATA"']"#;
    let issues = [
        "conditional on UNSET",
        "conditional on PASS",
        "health check",
        "QUERY in web.env",
        "SIGNED in .env",
        "still refers to",
    ];
    let manifest = check_with(compose, &files, lines, &issues).manifest;
    assert!(!manifest.contains("hunter") && manifest.contains("${env.ELSEWHERE"), "{manifest}");
}

#[test]
fn leaves_unrelated_values_unchanged() {
    let compose = "
services:
  base: {build: web, environment: {OLD: 1}, command: [python, serve, --port, 8000, --timeout, 8000]}
  web:
    extends: base
    entrypoint: ['']
    env_file: web.env
    environment: !override {BASE_PATH: /app, METRICS: 'http://base:9090/metrics'}
";
    let dockerfile = DOCKERFILE.to_owned() + "ENV MODE=dev API_PREFIX=/api";
    let files = [("web/Dockerfile", &*dockerfile), ("web.env", "MODE=prod")];
    let lines = r#"
        [service.web]
        run = ".venv/bin/python serve --port ${instance.port} --timeout 8000"
        env.API_PREFIX = "/api"
        env.BASE_PATH = "/app"
        env.METRICS = "http://base:9090/metrics""#;
    let manifest = check_with(
        compose,
        &files,
        lines,
        &["web: its `run` or `env` still refers to the host base"],
    )
    .manifest;
    let (_, web) = manifest.split_once("[service.web]").unwrap();
    assert!(!web.contains("env.MODE") && !web.contains("env.OLD"), "{web}");
}

#[test]
fn reports_unsupported_steps_and_keys() {
    let compose = "
services:
  web: {build: {context: web, args: [A]}, working_dir: /app/src, ports: ['53:53/udp']}
  cache: {image: bitnami/redis, environment: {REDIS_PASSWORD: x}}
";
    let steps = "RUN pip install -r prod.txt\nRUN cd ui && npm run build\nRUN mkdir a && poetry run collect";
    let dockerfile = DOCKERFILE.to_owned() + steps;
    let issues = [
        "`pip install -r prod.txt`",
        "`cd ui && npm run build`",
        "`poetry run collect`",
        "works in /app/src",
        "`build.args`",
        "UDP",
        "REDIS_PASSWORD",
    ];
    check_with(compose, &[("web/Dockerfile", &dockerfile)], "", &issues);
}

#[test]
fn runs_postgres_init_scripts() {
    let compose = "services:\n  db:\n    image: postgres\n    volumes: ['./my sql:/docker-entrypoint-initdb.d']";
    let line =
        r#"for file in './my sql'/*.sql; do psql -X -v ON_ERROR_STOP=1 -f "$file" "$db"; done"#;
    check_with(compose, &[("my sql/1.sql", "")], line, &[]);
    check_with(compose, &[("my sql/1.sh", "")], "", &["its image runs my sql on a new database"]);
}

#[test]
fn reads_variables_from_env_files() {
    let compose = "
services:
  web:
    build: web
    env_file: all.env
    environment: {URL: 'postgres://pg:${PG_PORT:-5432}/a'}
  pg: {image: postgres, env_file: all.env}
  my:
    image: mariadb
    env_file: all.env
    volumes: ['./data.sql:/docker-entrypoint-initdb.d/data.sql']
";
    let file = ("all.env", "PG_HOST=pg\nPG_PORT=5432\nMYSQL_DATABASE=a");
    let lines = r#"
        env.URL = "postgres://${service.pg.host}:${service.pg.port}/a"
        env.PG_PORT = "${service.pg.port}"
        initdb -E UTF8 -U "$PGUSER" $POSTGRES_INITDB_ARGS"#;
    check_with(
        compose,
        &[file],
        lines,
        &["my: only its image reads MYSQL_DATABASE", "my: its image runs data.sql"],
    );
}

#[test]
fn finds_host_in_defaults_and_dotenv() {
    let compose = "services:\n  web: {build: web}\n  db: {image: redis}";
    let source = ("web/a.js", "require('dotenv')\nconst at = process.env.DB_HOST || 'db'");
    check_with(
        compose,
        &[source, ("web/.env", "URL=redis://db")],
        "",
        &["db in web/a.js:2, web/.env:1"],
    );
}

#[test]
fn infers_port_from_health_check() {
    let compose = "services:\n  web: {build: web, command: serve, healthcheck: {test: 'curl -f localhost:8001/up'}}";
    check_with(compose, &[], "ports.http = 8001\nhealth.ready = \"http:/up\"", &[]);
}

#[test]
fn enables_services_if_all_have_profiles() {
    let compose =
        "services:\n  a: {image: redis, profiles: [a]}\n  b: {image: redis, profiles: [b]}";
    check_with(
        compose,
        &[(".env", "COMPOSE_PROFILES=a")],
        "[service.a]\n[profile.b.service.b]",
        &[],
    );
    check_with(compose, &[], "[service.a]\n[service.b]", &[]);
}

#[test]
fn uses_python_version_of_image() {
    let compose = "services:\n  web: {build: web}";
    let line = r#"build = "python3.12 -m venv .venv && .venv/bin/pip install -r requirements.txt""#;
    check_with(compose, &[], line, &[]);
    let old = DOCKERFILE.replace("3.12", "3.7-alpine");
    check_with(compose, &[("web/Dockerfile", &old)], "", &["has python3.7, which was not found"]);
}

#[test]
fn imports_merged_project() {
    let compose = "
include: [jobs/compose.yaml]
services:
  web:
    build: /srv/shop/web
    command: 'python app.py ${ARGS:---workers 2} #general'
    ports: [{target: 53, protocol: udp}, 8000]
    env_file: [{path: web.env, format: raw}]
    healthcheck: {test: '${CHECK:-curl localhost:8000/up}'}
";
    let files = [
        ("jobs/compose.yaml", "services: {seed: {build: ../web, command: python seed.py}}"),
        ("docker-compose.override.yml", "services: {web: {stop_grace_period: 0, stop_signal: 2}}"),
        ("web.env", "QUOTED='a'"),
    ];
    let lines = r#"
        [service.seed]
        restart.when = "on-failure"
        [service.web]
        dir = "web"
        health.ready = "http:/up"
        stop.signal = "INT"
        stop.grace = "0s""#;
    let manifest = check_with(compose, &files, lines, &["reads QUOTED", "UDP"]).manifest;
    assert!(manifest.contains(r##""--workers", "2", "#general""##), "{manifest}");
    for url in ["localhost:9000", "https://localhost:8000"] {
        let compose = compose.replace("localhost:8000", url);
        check_with(&compose, &files, "", &["QUOTED", "health check", "UDP"]);
    }
}

#[test]
fn builds_only_languages_of_stage() {
    for (dockerfile, package_file, issues) in [
        ("FROM node\nCMD node a.js", "requirements.txt", &[][..]),
        ("FROM alpine\nCMD serve", "package.json", &[]),
        ("FROM distroless/nodejs\nCMD [\"-r\", \"a.js\"]", "package.json", &["only the arguments"]),
    ] {
        let compose = ("compose.yaml", "services: {a: {build: .}}");
        let import =
            check(&[compose, ("Dockerfile", dockerfile), (package_file, "{}")], "", issues);
        assert!(!import.manifest.contains("build ="), "{}", import.manifest);
    }
}

proptest! {
    #[test]
    fn arbitrary_values_give_valid_manifest(
        name in "[a-zA-Z0-9_.]{1,50}",
        text in r#"(db|:|//|@|8000|\$|\{|\}|:-|[ "'\\#\n\t]|/app|\PC){0,12}"#,
    ) {
        let text = serde_json::to_string(&text).unwrap();
        let compose = format!(
            "services:\n  '{name}-':\n    build: web\n    command: [python, {text}]\n    depends_on: [db]\n    \
             environment: {{A: {text}, DB_HOST: {text}}}\n    healthcheck: {{test: [CMD, ok, {text}]}}\n  \
             db: {{image: postgres, command: [-c, {text}]}}\n  other: {{image: {text}}}"
        );
        let files = [("compose.yaml", &*compose), ("web/Dockerfile", DOCKERFILE)];
        if let Ok(import) = try_import(&files) {
            prop_assert_eq!(problems(&import), None);
        }
    }

    #[test]
    fn arbitrary_input_never_panics(text in r"(services:|\n|  |- |: |a|&x |\*x|<<|\[|\{|\}|build|extends|\PC){0,30}") {
        for file in ["compose.yaml", "Procfile", "package.json", "Cargo.toml"] {
            let _ = try_import(&[(file, &text), ("Dockerfile", &text)]);
        }
    }
}
