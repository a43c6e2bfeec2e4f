//! What agents and shims of the first release wrote and said, read by this build: `testdata/released`.

use std::fs;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_shim::protocol::{Reply, Request};
use synod_shim::{ExitRecord, InstanceDirectory, ShimSpec, StartRecord};

use crate::assignment_record::AssignmentRecord;

fn testdata() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../testdata/released")
}

fn check<T: Serialize + DeserializeOwned>(written: &str) {
    let read: T = serde_json::from_str(written).unwrap_or_else(|e| panic!("{e}: {written}"));
    assert_eq!(serde_json::to_string(&read).unwrap(), written);
}

#[test]
fn instance_directories_are_read_and_written_again_as_they_were() {
    let directories: Vec<_> = fs::read_dir(testdata().join("instances")).unwrap().collect();
    assert!(directories.len() > 3);
    for directory in directories {
        let directory = directory.unwrap().path();
        let text = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
        check::<AssignmentRecord>(&text("assignment.json"));
        check::<StartRecord>(&text("start.json"));
        if directory.join("exit.json").exists() {
            check::<ExitRecord>(&text("exit.json"));
        }
        let directory = InstanceDirectory::at(directory);
        let record = directory.assignment::<AssignmentRecord>().unwrap().unwrap();
        assert_eq!(record.app, "shop");
        assert!(record.remains.cgroup.is_some());
    }
}

#[test]
fn every_line_between_daemon_and_shim_stays_as_it_was() {
    let mut seen = [0; 3];
    for line in fs::read_to_string(testdata().join("shim.txt")).unwrap().lines() {
        if line.starts_with(r#"{"instance""#) {
            check::<ShimSpec>(line);
            seen[0] += 1;
        } else if line.contains(r#""status":{"#) {
            check::<Reply>(line);
            seen[1] += 1;
        } else {
            check::<Request>(line);
            seen[2] += 1;
        }
    }
    assert!(seen.iter().all(|count| *count > 1), "{seen:?}");
}
