//! Data-driven traces: each file of `testdata` holds commands, each followed by its expected trace.
//! `UPDATE_TRACES=1 cargo test -p synod-raft trace::` regenerates the traces; review the diff.
//!
//! ```text
//! timeout n1
//! ----
//! n1 persist #2 term 1 vote n1
//! n1 -> n2 request-vote t1 last 0@0 after #2
//! ```
//!
//! The commands are documented at [`cluster::TraceCluster::run`].

mod cluster;
mod print;

use std::path::Path;
use std::{env, fs};

use self::cluster::TraceCluster;

/// A command and its expected trace.
struct TraceCase {
    /// Comments and empty lines before the command.
    preamble: String,
    command: String,
    trace: String,
}

fn parse(text: &str) -> (Vec<TraceCase>, String) {
    let mut cases = Vec::new();
    let mut preamble = String::new();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with('#') {
            preamble.push_str(line);
            preamble.push('\n');
            continue;
        }
        let mut trace = String::new();
        if lines.next_if_eq(&"----").is_some() {
            while let Some(line) = lines.next_if(|line| !line.is_empty()) {
                trace.push_str(line);
                trace.push('\n');
            }
        }
        cases.push(TraceCase {
            preamble: std::mem::take(&mut preamble),
            command: line.to_owned(),
            trace,
        });
    }
    (cases, preamble)
}

fn check(path: &Path) {
    let text = fs::read_to_string(path).expect("a listed file is readable");
    let (cases, rest) = parse(&text);
    let mut cluster = TraceCluster::default();
    let mut actual = String::new();
    for case in &cases {
        actual.push_str(&case.preamble);
        actual.push_str(&case.command);
        actual.push_str("\n----\n");
        let trace = cluster
            .run(&case.command)
            .unwrap_or_else(|error| panic!("{}: `{}`: {error}", path.display(), case.command));
        actual.push_str(&trace);
        if env::var_os("UPDATE_TRACES").is_none() {
            assert_eq!(
                case.trace,
                trace,
                "{}: `{}` produced a different trace (left: expected)",
                path.display(),
                case.command
            );
        }
    }
    actual.push_str(&rest);
    if env::var_os("UPDATE_TRACES").is_some() && actual != text {
        fs::write(path, actual).expect("the file can be written");
    }
}

fn check_all(directory: &str) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(directory);
    let mut paths: Vec<_> = fs::read_dir(&directory)
        .expect("the directory exists")
        .map(|entry| entry.expect("the directory can be read").path())
        .collect();
    paths.sort();
    assert!(!paths.is_empty(), "{} holds no traces", directory.display());
    paths.iter().for_each(|path| check(path));
}

#[test]
fn protocol_traces_match() {
    check_all("protocol");
}

#[test]
fn paper_figures_match() {
    check_all("paper");
}
