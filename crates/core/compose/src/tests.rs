use std::path::Path;

use super::*;

type Files<'a> = &'a [(&'a str, &'a str)];

impl ComposeFiles for Files<'_> {
    fn text(&self, path: &str) -> Option<String> {
        self.iter().find(|(name, _)| *name == path).map(|(_, text)| (*text).to_owned())
    }

    fn exists(&self, path: &str) -> bool {
        self.iter().any(|(name, _)| Path::new(name).starts_with(path))
    }
}

fn try_convert(compose: &str, files: Files) -> Result<ComposeManifest, String> {
    let files = [&[("compose.yaml", compose)], files].concat();
    let environment = &[("PWD".to_owned(), "/srv/shop".to_owned())].into();
    let host = ComposeHost { files: &files.as_slice(), root: "/srv/shop", environment };
    let project = ComposeProject::load(host, "compose.yaml").map_err(|error| error.to_string())?;
    let options = ConvertOptions { profiles: None, keeps_inactive_profiles: true };
    convert(&project, options).map_err(|errors| errors[0].to_string())
}

/// Checks that the manifest is valid and has `lines` in order.
#[track_caller]
fn check(compose: &str, files: Files, lines: &str) -> ComposeManifest {
    let manifest = try_convert(compose, files).unwrap();
    let text = &manifest.text;
    let parsed = synod_manifest::parse(text, Path::new("/app.toml"), &Default::default());
    assert!(parsed.is_ok(), "{parsed:#?}\n{text}");
    let mut written = text.lines().map(str::trim);
    for line in lines.trim().lines().map(str::trim) {
        assert!(written.any(|actual| actual == line), "`{line}` is missing in\n{text}");
    }
    manifest
}

#[test]
fn variables_become_references_or_values() {
    let lookup = |name: &str| (name == "SET").then(|| "7".to_owned());
    for (text, template, value) in [
        ("$SET/x${UNSET}", "${env.SET}/x${env.UNSET:-}", "7/x"),
        ("${UNSET-a} ${SET:-b}", "${env.UNSET:-a} ${env.SET:-b}", "a 7"),
        ("${UNSET:-${SET}}", "${env.SET}", "7"),
        ("${SET:+yes}${UNSET:+no}", "yes", "yes"),
        ("$$HOME $${x} $1", "$HOME $${x} $1", "$HOME ${x} $1"),
        ("$$$SET", "$$${env.SET}", "$7"),
    ] {
        let text = ComposeText::interpolate(text, &lookup).unwrap();
        assert_eq!((&*text.template(TextPiece::reference), text.as_str()), (template, value));
    }
}

#[test]
fn converts_typical_project() {
    let compose = "
services:
  my_db:
    image: postgres:17
    container_name: pg
    ports: ['5432:5432', '[::1]:5433:5432']
    volumes: [data:/data, '${PWD}/sql:/sql:ro', /cache]
    mem_limit: 1.5g
    healthcheck: {test: [CMD, pg_isready], interval: 1.5s}
    restart: unless-stopped
  migrate:
    build: api
    entrypoint: ''
    command: [
      migrate
    ]
    depends_on: {my_db: {condition: service_healthy}}
  api:
    build: {context: api, args: [A=1]}
    deploy: {replicas: 2}
    links: ['my_db:sql']
    volumes: [media:/media]
    configs: [ini]
    depends_on:
      migrate: {condition: service_completed_successfully}
      debug: {condition: service_started, required: false}
  debug: {image: busybox, profiles: [tools]}
volumes: {data: , media: }
configs: {ini: {content: a=1}}
";
    let lines = r#"
        app = "shop"
        [service.my-db]
        resources.memory = "1536MiB"
        aliases = ["my_db", "pg", "sql"]
        ports.tcp-5432 = { port = 5432, proto = "tcp", publish = [5432, "[::1]:5433"] }
        { volume = "data", target = "/data" },
        { bind = "sql", target = "/sql", read_only = true },
        health.ready.every = "1s500ms"
        build.dockerfile = "api/Dockerfile"
        entrypoint = []
        needs = ["my-db:ready"]
        restart.tries = 1
        { volume = "media", shared = true, target = "/media" },
        { file = "config.ini", target = "/ini" },
        needs = ["migrate:done", "my-db:started"]
        restart.when = "never"
        [profile.tools.service.api]
        [profile.tools.service.debug]"#;
    assert_eq!(check(compose, &[], lines).issues.len(), 1);
}

#[test]
fn tags_builds_that_other_services_use() {
    let compose = "services: {a: {build: a}, b: {build: b}, c: {build: c}, d: {image: shop-b}}";
    let lines = "build.tag = \"shop_a\"\nbuild.tag = \"shop-b\"";
    assert!(!check(compose, &[("c/Dockerfile", "FROM shop_a")], lines).text.contains("shop-c"));
}

#[test]
fn merges_includes_bases_and_overrides() {
    let compose = "
include: [db/compose.yaml]
services:
  web:
    extends: {file: base/web.yaml, service: test}
    environment: {GONE: !reset null, B: True}
";
    let base = "services: {test: {build: ., ports: ['1:1'], environment: [A=1, B=1, GONE=1]}}";
    let files = [
        ("db/compose.yaml", "services: {db: {image: 'pg:$TAG', volumes: [./a:/a, ./b:/b]}}"),
        ("db/.env", "TAG=17"),
        ("base/web.yaml", base),
        ("compose.override.yml", "services: {web: {ports: !override []}, db: {volumes: [./c:/b]}}"),
    ];
    let lines = r#"
        image = "pg:17"
        { bind = "db/a", target = "/a" },
        { bind = "c", target = "/b" },
        build.context = "base"
        env.A = "1"
        env.B = "true""#;
    let text = check(compose, &files, lines).text;
    assert!(!text.contains("GONE") && !text.contains("ports."), "{text}");
}

#[test]
fn copies_only_values_that_no_reference_yields() {
    let compose = r#"
services:
  web:
    image: web
    command: serve --password "$PASS" $FLAGS $EMPTY
    env_file: web.env
    environment: [PASS, 'TOKEN=$TOKEN', 'KEPT=${EMPTY-x}']
    secrets: [token]
secrets: {token: {environment: TOKEN}}
"#;
    let files = [
        (".env", "PASS=hunter 2\nTOKEN=hunter3\nFLAGS=-a -b\nEMPTY="),
        ("web.env", "KEY=hunter4\nHASH=$$2y$$10"),
    ];
    let lines = r#"
        run = ["serve", "--password", "${env.PASS}", "-a", "-b"]
        env_file = ["web.env"]
        env.HASH = "$2y$10"
        env.TOKEN = "${secret.token}"
        env.KEPT = """#;
    let manifest = check(compose, &files, lines);
    assert!(!manifest.text.contains("hunter"));
    assert_eq!(Vec::from_iter(manifest.copied_variables), ["FLAGS", "HASH"]);
}

#[test]
fn lists_or_refuses_what_is_not_converted() {
    for (setting, is_refusal, problem) in [
        ("privileged: true", true, "`privileged` (compose.yaml:1)"),
        ("deploy: {replica: 2}", true, "did you mean"),
        ("depends_on: [db]", true, "`db`"),
        ("volumes: [data:/data]", true, "`data` is not defined"),
        ("env_file: absent", true, "`env_file`"),
        ("restart: often", true, "`restart` is not valid"),
        ("ports: ['53:53/udp'], privileged: false", false, "not TCP"),
        ("command: a && b", false, "shell operator"),
        ("deploy: {placement: {constraints: [node.role==manager]}}", false, "`deploy.placement`"),
        ("sysctls: [a=1]", false, "`sysctls`"),
    ] {
        let issues = check(&format!("services: {{a: {{image: a, {setting}}}}}"), &[], "").issues;
        let [issue] = &issues[..] else { panic!("{issues:?}") };
        assert!(issue.is_refusal == is_refusal && issue.problem.contains(problem), "{issue:?}");
    }
}

#[test]
fn mistakes_name_their_place() {
    for (compose, message) in [
        ("include: [compose.yaml]", "includes itself"),
        ("services: {a: {extends: a}}", "circular"),
        ("services: {a: {image: '${TAG:?pick one}'}}", "TAG has no value (pick one)"),
        ("services: {a: {image: '${TAG'}}", "invalid `${...}`"),
        ("services: {a: {ports: ['1-2:1-3']}}", "in `ports`"),
        ("name:\u{a0}shop\nservices:\n  a: {}", "no-break space"),
    ] {
        let error = try_convert(compose, &[]).unwrap_err();
        assert!(error.starts_with("compose.yaml:1: ") && error.contains(message), "{error}");
    }
}
