//! A full disk under the store. The check needs no daemon, because a full disk eventually stops it.

use synod_datadir::{DataDir, StoreChoice};
use synod_diagnosis::{Cause, Reason};

/// Returns a finding if the store is in the data directory and its next log segment does not fit.
pub fn full(data_dir: &DataDir) -> Option<Cause> {
    let needed =
        u64::from(synod_member::MemberOptions::new(data_dir.store()).replica.segment_bytes);
    let space = synod_sys::file::disk_space(data_dir.path()).filter(|_| !data_dir.is_remote())?;
    if space.free >= needed || matches!(StoreChoice::load(data_dir), Ok(StoreChoice::External(_))) {
        return None;
    }
    let (path, free_mib, needed_mib) = (data_dir.path().display(), space.free >> 20, needed >> 20);
    let text =
        format!("{free_mib} MiB are free, and the store's log needs {needed_mib} MiB to grow");
    Some(Cause {
        app: None,
        service: None,
        rule: "disk-full",
        problem: format!("the disk of the data directory {path} is full"),
        reasons: vec![Reason { text, at_ms: None, command: Some(format!("df -h {path}")) }],
        remedy: "free disk space; writes fail while the log cannot grow".into(),
    })
}
