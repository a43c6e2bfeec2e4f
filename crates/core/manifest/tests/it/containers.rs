//! Containers, artifacts, limits and published ports.

use synod_manifest::expand;
use synod_spec::{ImageSource, MountSource, NetworkMode};

use crate::{app, read};

const EXAMPLE: &str = include_str!("../../testdata/containers.toml");

#[test]
fn expansion_round_trips() {
    let parsed = app(EXAMPLE);
    assert_eq!(app(&expand(&parsed)), parsed);
}

#[test]
fn fills_in_defaults() {
    let services = app(EXAMPLE).services;
    let [api, db, web, worker] = ["api", "db", "web", "worker"].map(|name| &services[name]);
    let inherits = [api, db, web].map(|service| service.image().unwrap().inherits_health);
    assert_eq!(inherits, [false, true, true]);
    assert!(db.health.ready.is_some() && web.health.ready.is_none());
    assert_eq!([db.network(), worker.network()], [NetworkMode::Private, NetworkMode::Host]);
    assert_eq!(db.url_scheme(&db.ports[0]), "postgresql");
    assert_eq!(web.mounts()[0].source, MountSource::Bind("/srv/shop/site".into()));
    let ImageSource::Dockerfile(build) = &api.image().unwrap().source else { panic!("{api:?}") };
    assert_eq!(build.context.to_str(), Some("/srv/shop/api"));
}

#[test]
fn volumes_and_host_ports_stop_first() {
    for (lines, stops_first) in [
        ("", false),
        ("network = 'host'", true),
        ("volumes.v = '/v'", true),
        ("volumes = { v = '/v:ro', '.' = '/app' }", false),
        ("volumes = [{ target = '/v' }]\ninstances = 2", true),
        ("volumes = [{ volume = 'v', target = '/v', shared = true }]", true),
        ("volumes = [{ volume = 'v', target = '/v', shared = true }]\ninstances = 2", false),
    ] {
        let text = format!("app = 'a'\n[service.s]\nimage = 'x'\nports.http = 80\n{lines}");
        assert_eq!(app(&text).services["s"].stops_first(), stops_first, "{lines}");
    }
}

#[test]
fn each_mistake_gives_one_problem() {
    for (from, to, expected) in [
        ("postgres:17", "./postgres", "is not an image name"),
        ("publish = 5432", "publish = 8000", "service \"api\" uses that port"),
        ("publish = 5432", "publish = 'localhost:1'", "must be a port or an address"),
        ("resources.pids = 50", "ports.sql = 5432", "service \"worker\" uses that port"),
        ("ports.http = 80", "ports = { a = 80, b = 80 }", "port 80 is already used"),
        ("/data/", "data", "must be an absolute path"),
        ("/data/", "/a/..", "the container's root"),
        ("/site:ro", "/site:z", "must be ro or rw"),
        ("/site:ro", "/data", "is mounted twice"),
        ("\"./site\"", "'a/b'", "is not a volume name"),
        ("\"uploads\"", "'pgdata'", "service \"api\" also writes"),
        (", shared = true", "", "2 instances cannot share volume"),
        ("file = \"key\"", "file = 'other'", "has no file"),
        ("1GiB", "1GB", "is not a size"),
        ("1.5", "nan", "a number of cores"),
        ("hidden", "${secret.key}", "cannot be used here"),
        ("${instance.port}", "${secret.key}", "cannot be an argument"),
        ("NET_BIND", "CAP_NET_BIND", "did you mean \"NET_BIND_SERVICE\""),
        ("[1024, 4096]", "[-1, 4096]", "soft at most hard"),
        ("api_1", "a b", "is not a host name"),
        ("RTMIN+3", "RTMIN+31", "unknown signal"),
        ("on-failure", "never", "applies only to tasks"),
        ("entrypoint = []", "image = 'x'", "cannot be combined with a Dockerfile"),
        ("entrypoint = []", "artifact = 'x'", "cannot be combined with an image"),
        ("entrypoint = []", "update.order = 'start-first'", "owns its volumes"),
        ("init = false", "network = 'none'", "cannot be reached"),
        ("isolate = \"sandbox\"", "read_only = true", "applies only to a container"),
        ("resources.pids = 50", "workdir = '/'", "applies only to an image"),
    ] {
        let problems = read(&EXAMPLE.replace(from, to)).expect_err(to);
        assert!(
            problems.len() == 1 && problems[0].message.contains(expected),
            "{to}: {problems:?}"
        );
    }
}
