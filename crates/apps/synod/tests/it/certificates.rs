//! Tests `synod cert`, the development CA and the reports of certificates. `interop/acme.py` tests
//! ACME.

use std::process::Command;

use crate::home::TestHome;
use crate::skipped::skipped;

const MANIFEST: &str = r#"
app = "site"
secret.junk.file = "bom.pem"
secret.clients.file = "app.toml"
service.web = { run = "$TEST_SERVICE", ports.http = "auto" }
[route]
address = { host = "127.0.0.1", tls = "local", respond.body = "by address" }
devices = { host = "127.0.0.1", path = "/devices", auth.client_ca = "secret.clients", to = "web" }
public = { host = "www.site.test", tls = "auto", to = "web" }
tenants = { host = "*.tenants.test", tls = "local", respond.body = "by name" }
uploaded = { host = "own.site.test", tls = { cert = "secret.junk", key = "secret.junk" }, to = "web" }
"#;

#[test]
fn serves_local_certificates_and_reports_the_missing_ones() {
    if Command::new("curl").arg("--version").output().is_err() {
        assert!(std::env::var_os("CI").is_none(), "CI needs curl");
        return skipped("the test needs curl");
    }
    let home = TestHome::new();
    home.manifest("app.toml", MANIFEST);
    let check = |script: &str, code, message| {
        let output = home.shell(&format!("exec >&2; {script}"));
        output.expect_code(code);
        output.expect_stderr(message);
    };
    check("synod cert ca > ca.pem; synod cert ls", 0, "no running app has a route with `tls`");
    home.expect_nothing_running();
    check(r"printf '\357\273\277' | cat - ca.pem > bom.pem", 0, "");

    let (https, directory) = (synod_testkit::reserved_address(), synod_testkit::reserved_address());
    let settings =
        format!("SYNOD_GATEWAY_LISTEN=https://{https} SYNOD_ACME_DIRECTORY=https://{directory}");
    check(&format!("{settings} synod up --detach"), 0, "none is ordered until");
    let curl =
        format!("curl -sS --cacert ca.pem --connect-to ::{https} --retry 5 --retry-all-errors");
    check(&format!("{curl} https://a.tenants.test/"), 0, "by name");
    check(&format!("{curl} https://127.0.0.1/"), 0, "by address");

    let is_reported = "synod ps 2>&1 | grep 'clients is not a CA certificate'";
    check(&format!("until {is_reported}; do sleep 0.1; done"), 0, "devices");
    check(
        &format!("curl -sS --cacert ca.pem https://127.0.0.1/devices --connect-to ::{https}"),
        0,
        "`synod why`",
    );
    check("synod secret set clients --file bom.pem", 0, "");
    check(&format!("while {is_reported}; do sleep 0.1; done"), 0, "");
    check(&format!("{curl} https://127.0.0.1/devices"), 0, "requires a client certificate");

    check("synod cert renew '*.tenants.test'", 0, "valid");
    check("synod cert renew www.site.test", 4, "no public HTTP listener");
    check("synod cert renew own.site.test", 4, "synod secret set");
    check("synod cert renew other.test", 3, "synod cert ls");
    check("synod why", 0, "do not cover own.site.test");
    check("synod doctor --output json", 1, "own.site.test has no usable certificate");
    let metrics = "curl -sS --unix-socket $SYNOD_DATA_DIR/api.sock http://localhost/metrics";
    check(metrics, 0, r#"certificate_failed{app="site",host="own.site.test",source="secret"} 1"#);
}
