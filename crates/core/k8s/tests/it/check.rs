use synod_k8s::check;
use synod_manifest::{ManifestOptions, parse};

use crate::app;

#[test]
fn refuses_keys_by_name() {
    for (text, key) in [
        ("[service.plain]\nrun = 'x'", "service.plain.image"),
        ("[service.plain]\nrun = 'x'\nartifact = 'dist'", "service.plain.artifact"),
        ("[service.synod-server]\nimage = 'x'", "service.synod-server"),
        ("aliases = ['my_db']", "service.web.aliases"),
        ("aliases = ['db']\n[service.api]\nimage = 'x'\naliases = ['db']", "service.web.aliases"),
        ("data = 'd'\nhostname = 'db'", "service.web.hostname"),
        ("files.a = 'secret.key'\nreload = 'signal:HUP'", "service.web.reload"),
        ("health.ready = 'log:up'", "service.web.health.ready"),
        ("hosts.laptop = 'host'", "service.web.hosts"),
        ("kind = 'daemon'\nenv.N = '${instance.slot}'", "service.web.kind"),
        ("kind = 'task'\nrestart.ok_exit = [0, 3]", "service.web.restart.ok_exit"),
        ("network = 'none'", "service.web.network"),
        ("ports.http = { port = 80, publish = '10.0.0.1:80' }", "service.web.ports.http.publish"),
        ("ports.http = 80\n[route.raw]\ntcp = 8443\nto = 'web'", "route.raw.tcp"),
        ("ports.http = 80\nrestart.when = 'never'", "service.web.restart.when"),
        ("discovery_env = false\nrestart.when = 'never'", "service.web.restart.when"),
        ("resources.pids = 100", "service.web.resources.pids"),
        ("restart.backoff = '2s'", "service.web.restart.backoff"),
        ("stop.signal = 'INT'", "service.web.stop.signal"),
        ("ulimits.nofile = 1024", "service.web.ulimits"),
        (
            "ports.http = 80\nenv.N = '${instance.slot}'\nupdate.canary = ['5%']",
            "service.web.update.canary",
        ),
        ("env.N = '${instance.slot}'\nupdate.parallel = 2", "service.web.update.parallel"),
        ("volumes = { './src' = '/app' }", "service.web.volumes"),
    ] {
        let keys: Vec<_> = check(&app(text)).into_iter().map(|found| found.key).collect();
        assert_eq!(keys, [key], "{text}");
    }
}

#[test]
fn accepts_defaults_and_keys_that_up_resolves() {
    for text in [
        "",
        "kind = 'task'",
        "env_file = '.env'\nenv.A = '${env.A}'\nuser = 'www'",
        "discovery_env = false\nrestart.when = 'never'\nports.http = { port = 80, publish = 8080 }",
    ] {
        assert_eq!(check(&app(text)), [], "{text}");
    }
}

#[test]
fn mesh_excludes_what_needs_the_gateways() {
    let mut app =
        app("ports.http = 80\nupdate.blue_green = true\ninstances = { max = 2, requests = '9/s' }");
    assert_eq!(check(&app), []);
    let text = "app = 'a'\nmesh = true\nservice.web.image = 'web'";
    app.mesh = parse(text, &app.path, &ManifestOptions::default()).unwrap().mesh;
    let keys: Vec<_> = check(&app).into_iter().map(|found| found.key).collect();
    assert_eq!(keys, ["service.web.update.blue_green", "service.web.instances.requests"]);
}
