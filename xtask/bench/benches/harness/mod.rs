//! Runs private daemons for benchmarks, and reads their resource use from `/proc`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;

pub(crate) struct BenchHarness {
    dir: tempfile::TempDir,
    /// The data directories on which a daemon was started.
    data_dirs: RefCell<BTreeSet<PathBuf>>,
}

impl Drop for BenchHarness {
    /// Stops all apps and daemons, even after a failed benchmark.
    fn drop(&mut self) {
        for data_dir in self.data_dirs.borrow().iter() {
            for args in [["down", "--all"], ["daemon", "stop"]] {
                let _ = command(data_dir, &args).output();
            }
        }
    }
}

impl BenchHarness {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        Self { dir, data_dirs: RefCell::default() }
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn run(&self, data_dir: &Path, args: &[&str]) -> String {
        self.data_dirs.borrow_mut().insert(data_dir.to_owned());
        let output = command(data_dir, args).output().expect("run synod");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{args:?}: {stderr}");
        if args == ["daemon", "stop"] {
            self.data_dirs.borrow_mut().remove(data_dir);
        }
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Returns the proportional memory of the daemon, the gateway and the gateway's shim.
    pub(crate) fn resident_mib(&self, data_dir: &Path) -> f64 {
        let [daemon, gateway] = self.pids(data_dir);
        let pids = [daemon, gateway, proc_field(gateway, "status", "PPid:")];
        let kib: u64 = pids.into_iter().map(|pid| proc_field(pid, "smaps_rollup", "Pss:")).sum();
        kib as f64 / 1024.0
    }

    /// Returns the pids of the daemon and its gateway.
    pub(crate) fn pids(&self, data_dir: &Path) -> [u64; 2] {
        let status = self.run(data_dir, &["daemon", "status", "--output", "json"]);
        let status: Value = serde_json::from_str(&status).expect("status prints JSON");
        let daemon = status["health"]["pid"].as_u64().expect("status has a pid");
        [daemon, find_pid(&data_dir.join("proxy"), "\0--control\0")]
    }
}

fn command(data_dir: &Path, args: &[&str]) -> Command {
    let synod =
        std::env::var_os("SYNOD_BINARY").expect("`cargo xtask bench-daemon` sets SYNOD_BINARY");
    let mut command = Command::new(synod);
    command
        .args(args)
        .env("SYNOD_DATA_DIR", data_dir)
        .env("SYNOD_GATEWAY_PORT", "0")
        .stdin(Stdio::null());
    command
}

pub(crate) fn path(path: &Path) -> &str {
    path.to_str().expect("UTF-8 path")
}

/// Finds the process whose command line contains both `dir` and `pattern`.
pub(crate) fn find_pid(dir: &Path, pattern: &str) -> u64 {
    let pids = fs::read_dir("/proc").expect("/proc lists processes").flatten();
    let mut pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let has_both = |pid: &u64| {
        let command = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let command = String::from_utf8_lossy(&command);
        command.contains(pattern) && command.contains(path(dir))
    };
    pids.find(has_both).expect("find process")
}

/// Reads the numeric field `name` from `/proc/<pid>/<file>`.
fn proc_field(pid: u64, file: &str, name: &str) -> u64 {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}")).expect("read /proc file");
    let line = text.lines().find(|line| line.starts_with(name)).expect("parse /proc file");
    line.split_whitespace().nth(1).and_then(|number| number.parse().ok()).expect("a number")
}

pub(crate) fn report(label: &str, times: &mut [Duration]) {
    times.sort();
    let percentile = |percent: usize| times[(times.len() - 1) * percent / 100];
    println!(
        "{label:32} median {:.1?}  p99 {:.1?}  n {}",
        percentile(50),
        percentile(99),
        times.len()
    );
}
