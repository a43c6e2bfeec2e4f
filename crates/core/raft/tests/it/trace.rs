//! Data-driven traces: each file of `testdata` holds commands, and under each the whole trace that
//! must follow. `UPDATE_TRACES=1 cargo test -p synod-raft trace::` writes the traces anew; read
//! the difference.
//!
//! ```text
//! timeout n1
//! ----
//! n1 persist #2 term 1 vote n1
//! n1 -> n2 request-vote t1 last 0@0 after #2
//! ```
//!
//! The commands are documented at [`cluster::Cluster::run`].

mod cluster;
mod print;

use std::path::Path;
use std::{env, fs};

use self::cluster::Cluster;

/// One command and what followed it.
struct Case {
    /// Comments and empty lines before the command.
    lead: String,
    command: String,
    trace: String,
}

fn parse(text: &str) -> (Vec<Case>, String) {
    let mut cases = Vec::new();
    let mut lead = String::new();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with('#') {
            lead.push_str(line);
            lead.push('\n');
            continue;
        }
        let mut trace = String::new();
        if lines.next_if_eq(&"----").is_some() {
            while let Some(line) = lines.next_if(|line| !line.is_empty()) {
                trace.push_str(line);
                trace.push('\n');
            }
        }
        cases.push(Case { lead: std::mem::take(&mut lead), command: line.to_owned(), trace });
    }
    (cases, lead)
}

fn check(path: &Path) {
    let text = fs::read_to_string(path).expect("a listed file is readable");
    let (cases, rest) = parse(&text);
    let mut cluster = Cluster::default();
    let mut actual = String::new();
    for case in &cases {
        actual.push_str(&case.lead);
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
                "{}: `{}` has another trace (left: the file's)",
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

fn check_all(folder: &str) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(folder);
    let mut paths: Vec<_> = fs::read_dir(&folder)
        .expect("the folder exists")
        .map(|entry| entry.expect("the folder can be read").path())
        .collect();
    paths.sort();
    assert!(!paths.is_empty(), "{} holds no traces", folder.display());
    paths.iter().for_each(|path| check(path));
}

#[test]
fn each_sub_protocol_leaves_its_trace() {
    check_all("protocol");
}

#[test]
fn the_figures_of_the_paper_come_out_as_printed() {
    check_all("paper");
}
