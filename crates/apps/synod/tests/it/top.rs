//! Tests `synod top`.

use std::time::Instant;

use serde_json::Value;

use crate::home::{TestHome, WAIT_TIMEOUT};

#[test]
fn shows_requests_and_resource_usage() {
    let home = TestHome::new();
    let manifest = home.manifest(
        "seen.toml",
        r#"
app = "seen"
[service.web]
run = "$TEST_SERVICE"
ports = { http = "auto" }
[route.site]
to = "web"
"#,
    );
    home.up(&manifest);
    let port = home.gateway_port();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        // Send requests throughout the two seconds that `top` samples.
        let mut top = home.command(["top", "--output", "json"]);
        let top = top.stdout(std::process::Stdio::piped()).spawn().expect("run synod");
        let top = std::thread::spawn(move || top.wait_with_output().expect("wait for exit"));
        while !top.is_finished() {
            let _ = crate::home::get(port, "seen.localhost", "/pid");
        }
        let output = top.join().expect("no panic");
        let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        let web = &report["services"][0];
        assert_eq!(
            (&web["app"], &web["service"], &web["ready"]),
            (&"seen".into(), &"web".into(), &1.into())
        );
        assert!(
            web["memory_bytes"].as_u64() > Some(0) && web["open_files"].as_u64() > Some(0),
            "{web}"
        );
        if web["requests_per_s"].as_f64() > Some(1.0) && web["p99_ms"].is_number() {
            break;
        }
        assert!(Instant::now() < deadline, "{web}");
    }
    let table = home.run(["top", "--app", "seen"]);
    table.expect_code(0);
    assert!(table.stdout().contains("seen/web  1/1"), "{}", table.stdout());
}
