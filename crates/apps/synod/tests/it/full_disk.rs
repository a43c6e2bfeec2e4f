//! Tests the daemon on a full disk.

use crate::advice::assert_advice;
use crate::home::TestHome;

#[test]
fn reports_full_disk_and_recovers() {
    let home = TestHome::new();
    let text = "app = \"one\"\n[service.a]\nrun = \"$TEST_SERVICE\"\nports = { http = \"auto\" }\n";
    let manifest = home.manifest("one.toml", text);
    // The file size limit makes preallocating the log fail.
    let binary = env!("CARGO_BIN_EXE_synod");
    let output = std::process::Command::new("sh")
        .args(["-c", "ulimit -f 16; exec \"$0\" up \"$1\" --detach"])
        .args([binary, manifest.to_str().expect("text")])
        .env("SYNOD_DATA_DIR", home.data_dir())
        .env("SYNOD_GATEWAY_PORT", "0")
        .output()
        .expect("sh runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains("store"), "the error names the file: {stderr}");
    assert!(stderr.contains("SYN-0009"), "{stderr}");
    assert_advice("SYN-0009", &["free disk space", "synod up FILE"]);
    home.up(&manifest);
}
