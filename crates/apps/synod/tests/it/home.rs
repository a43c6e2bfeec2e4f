//! The test harness: runs the real binary against a private daemon, and checks at the end that no
//! process is left.

use std::ffi::OsStr;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

/// The timeout for any wait, generous enough for a busy machine.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// One test's temporary working directory and data directory. Dropping it stops the apps and the
/// daemon.
pub(crate) struct TestHome {
    dir: tempfile::TempDir,
}

impl TestHome {
    pub(crate) fn new() -> Self {
        Self { dir: tempfile::tempdir().expect("a temporary directory") }
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.path().join("state")
    }

    /// Returns a path in the test's working directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a manifest, replacing `$TEST_SERVICE` with the path of the test service.
    pub(crate) fn manifest(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        let text = text.replace("$TEST_SERVICE", &test_service_path().display().to_string());
        fs::write(&path, text).expect("write manifest");
        path
    }

    /// Returns a `synod` command that uses this test's data directory.
    pub(crate) fn command<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> Command {
        let mut command = self.program(env!("CARGO_BIN_EXE_synod"));
        command.args(args);
        command
    }

    /// Runs `script` with `bash -e` and `synod` in `PATH`.
    pub(crate) fn shell(&self, script: &str) -> CliOutput {
        let binary = Path::new(env!("CARGO_BIN_EXE_synod"));
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path =
            binary.parent().map(Path::to_owned).into_iter().chain(std::env::split_paths(&path));
        let path = std::env::join_paths(path).expect("no directory has a colon");
        let mut bash = self.program("bash");
        CliOutput(
            bash.args(["-ec", script])
                .env("PATH", path)
                .env("no_proxy", "*")
                .output()
                .expect("bash runs"),
        )
    }

    fn program(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command
            .env("SYNOD_DATA_DIR", self.data_dir())
            .env("SYNOD_GATEWAY_PORT", "0")
            .env("XDG_CONFIG_HOME", self.path(".config"))
            .env("NO_COLOR", "1")
            .current_dir(self.dir.path())
            .stdin(Stdio::null());
        command
    }

    /// Runs a `synod` command to completion.
    pub(crate) fn run<S: AsRef<OsStr>>(&self, args: impl IntoIterator<Item = S>) -> CliOutput {
        CliOutput(self.command(args).output().expect("run synod"))
    }

    /// Repeats a command until its stderr contains all `needles`. On a busy machine, a short
    /// `--wait` may expire before they are printed.
    #[track_caller]
    pub(crate) fn run_until_stderr(&self, args: &[&str], needles: &[&str]) -> CliOutput {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let output = self.run(args);
            let stderr = output.stderr();
            if needles.iter().all(|needle| stderr.contains(*needle)) {
                return output;
            }
            assert!(Instant::now() < deadline, "not all of {needles:?} in stderr:\n{stderr}");
        }
    }

    /// Brings an app up and waits until it is ready.
    pub(crate) fn up(&self, manifest: &Path) -> CliOutput {
        let manifest = manifest.to_str().expect("UTF-8 path");
        let output = self.run(["up", manifest, "--detach"]);
        output.expect_code(0);
        output
    }

    /// Returns the output of `ps --output json`.
    pub(crate) fn ps(&self) -> Value {
        let output = self.run(["ps", "--output", "json"]);
        output.expect_code(0);
        serde_json::from_slice(&output.0.stdout).expect("ps prints JSON")
    }

    /// Returns the instances of all apps, or of one service.
    pub(crate) fn instances(&self, service: Option<&str>) -> Vec<Value> {
        let ps = self.ps();
        let instances = ps["instances"].as_array().expect("ps lists instances");
        let wanted = |row: &&Value| service.is_none_or(|service| row["service"] == service);
        instances.iter().filter(wanted).cloned().collect()
    }

    /// Returns the id and pid of a ready instance of `service`.
    pub(crate) fn instance(&self, service: &str) -> (String, u32) {
        let rows = self.instances(Some(service));
        let row = rows.iter().find(|row| row["ready"] == true).expect("one instance is ready");
        let pid = row["pid"].as_u64().expect("a running instance has a pid");
        (row["id"].as_str().expect("an id is text").into(), u32::try_from(pid).expect("a pid"))
    }

    /// Waits until `condition` holds for the instances of a service.
    pub(crate) fn wait_for(
        &self,
        service: &str,
        description: &str,
        condition: impl Fn(&[Value]) -> bool,
    ) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let rows = self.instances(Some(service));
            if condition(&rows) {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "{service}: timed out waiting for {description}: {rows:#?}"
            );
        }
    }

    pub(crate) fn daemon_pid(&self) -> u32 {
        let pid = self.health()["pid"].as_u64().expect("status has a pid");
        u32::try_from(pid).expect("a pid")
    }

    /// Returns the gateway's port, even if no app is running.
    pub(crate) fn daemon_gateway_port(&self) -> u64 {
        self.health()["gateway_port"].as_u64().expect("status has the gateway's port")
    }

    fn health(&self) -> Value {
        let output = self.run(["daemon", "status", "--output", "json"]);
        output.expect_code(0);
        let status: Value = serde_json::from_slice(&output.0.stdout).expect("status prints JSON");
        status["health"].clone()
    }

    pub(crate) fn gateway_port(&self) -> u16 {
        let ps = self.ps();
        let port = ps["gateway_port"].as_u64().expect("ps prints the gateway's port");
        u16::try_from(port).expect("a port")
    }

    /// Sends a `GET` request through the gateway.
    pub(crate) fn get(&self, host: &str, path: &str) -> (u16, String) {
        get(self.gateway_port(), host, path).expect("the gateway responds")
    }

    /// Returns the processes whose command line or environment contains this test's data directory.
    pub(crate) fn processes(&self) -> Vec<u32> {
        let needle = self.data_dir().display().to_string();
        let mut found = Vec::new();
        for entry in fs::read_dir("/proc").expect("/proc lists processes").flatten() {
            let Ok(pid) = entry.file_name().to_string_lossy().parse::<u32>() else { continue };
            if pid == std::process::id() {
                continue;
            }
            let mentions_dir = |file: &str| {
                fs::read(entry.path().join(file))
                    .is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(&needle))
            };
            if mentions_dir("cmdline") || mentions_dir("environ") {
                found.push(pid);
            }
        }
        found
    }

    /// Finds a process of this test whose command line has `args` in sequence.
    pub(crate) fn process_with(&self, args: &[&str]) -> Option<u32> {
        let args = format!("\0{}\0", args.join("\0"));
        let has_args = |pid: &u32| {
            let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            String::from_utf8_lossy(&line).contains(&args)
        };
        self.processes().into_iter().find(has_args)
    }

    /// Waits until no process of this test is left.
    pub(crate) fn expect_nothing_running(&self) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !self.processes().is_empty() {
            assert!(Instant::now() < deadline, "still running: {:?}", self.processes());
        }
    }
}

impl Drop for TestHome {
    fn drop(&mut self) {
        let _ = self.command(["down", "--all"]).output();
        let _ = self.command(["daemon", "stop"]).output();
        if std::thread::panicking() {
            let log = fs::read_to_string(self.data_dir().join("daemon.log")).unwrap_or_default();
            eprintln!("daemon.log:\n{log}");
            for pid in self.processes() {
                kill(pid, "KILL");
            }
        } else {
            self.expect_nothing_running();
        }
    }
}

/// The output of a finished command, with assertion helpers.
pub(crate) struct CliOutput(pub(crate) Output);

impl CliOutput {
    pub(crate) fn stdout(&self) -> String {
        String::from_utf8_lossy(&self.0.stdout).into_owned()
    }

    pub(crate) fn stderr(&self) -> String {
        String::from_utf8_lossy(&self.0.stderr).into_owned()
    }

    #[track_caller]
    pub(crate) fn expect_code(&self, code: i32) {
        let (stdout, stderr) = (self.stdout(), self.stderr());
        assert_eq!(self.0.status.code(), Some(code), "stdout:\n{stdout}\nstderr:\n{stderr}");
    }

    #[track_caller]
    pub(crate) fn expect_stderr(&self, needle: &str) {
        assert!(self.stderr().contains(needle), "no {needle:?} in stderr:\n{}", self.stderr());
    }
}

/// Returns the path of the scriptable test service, `examples/test_service.rs`.
pub(crate) fn test_service_path() -> PathBuf {
    let binary = Path::new(env!("CARGO_BIN_EXE_synod"));
    let dir = binary.parent().expect("a binary is in a directory");
    let path = dir.join("examples").join("test_service");
    assert!(path.exists(), "{} is built along with the tests", path.display());
    path
}

/// Calls `read` until its text contains `needle`, and returns that text.
#[track_caller]
pub(crate) fn wait_for_text(needle: &str, read: impl Fn() -> String) -> String {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let text = read();
        if text.contains(needle) {
            return text;
        }
        assert!(Instant::now() < deadline, "no {needle:?} in:\n{text}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Sends a signal by name.
pub(crate) fn kill(pid: u32, signal: &str) {
    let status = Command::new("kill").args(["-s", signal, &pid.to_string()]).status();
    assert!(status.expect("kill runs").success() || signal == "KILL");
}

/// Sends a `GET` request to a loopback port.
pub(crate) fn get(port: u16, host: &str, path: &str) -> std::io::Result<(u16, String)> {
    http_request("GET", port, host, path)
}

/// Sends a request without a body to a loopback port.
pub(crate) fn http_request(
    method: &str,
    port: u16,
    host: &str,
    path: &str,
) -> std::io::Result<(u16, String)> {
    http_request_to(method, &format!("127.0.0.1:{port}"), host, path)
}

/// Sends a request without a body to `address`, and returns the response's status and body.
pub(crate) fn http_request_to(
    method: &str,
    address: &str,
    host: &str,
    path: &str,
) -> std::io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
    write!(stream, "{method} {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or(0);
    Ok((status, body.to_owned()))
}
