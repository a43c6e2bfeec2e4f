//! Compatibility tests for the first release's records and shim messages in `testdata/released`.

use std::fs;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_shim::protocol::{ShimRequest, ShimResponse};
use synod_shim::{ExitRecord, InstanceDirectory, ShimSpec, StartRecord};

use crate::assignment_record::AssignmentRecord;

fn testdata() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../testdata/released")
}

fn assert_round_trips<T: Serialize + DeserializeOwned>(written: &str) {
    let read: T = serde_json::from_str(written).unwrap_or_else(|e| panic!("{e}: {written}"));
    assert_eq!(serde_json::to_string(&read).unwrap(), written);
}

#[test]
fn instance_records_round_trip() {
    let directories: Vec<_> = fs::read_dir(testdata().join("instances")).unwrap().collect();
    assert!(directories.len() > 3);
    for directory in directories {
        let directory = directory.unwrap().path();
        let text = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
        assert_round_trips::<AssignmentRecord>(&text("assignment.json"));
        assert_round_trips::<StartRecord>(&text("start.json"));
        if directory.join("exit.json").exists() {
            assert_round_trips::<ExitRecord>(&text("exit.json"));
        }
        let directory = InstanceDirectory::from_path(directory);
        let record = directory.assignment::<AssignmentRecord>().unwrap().unwrap();
        assert_eq!(record.app, "shop");
        assert!(record.processes.cgroup.is_some());
    }
}

#[test]
fn shim_messages_round_trip() {
    let mut seen = [0; 3];
    for line in fs::read_to_string(testdata().join("shim.txt")).unwrap().lines() {
        if line.starts_with(r#"{"instance""#) {
            assert_round_trips::<ShimSpec>(line);
            seen[0] += 1;
        } else if line.contains(r#""status":{"#) {
            assert_round_trips::<ShimResponse>(line);
            seen[1] += 1;
        } else {
            assert_round_trips::<ShimRequest>(line);
            seen[2] += 1;
        }
    }
    assert!(seen.iter().all(|count| *count > 1), "{seen:?}");
}
