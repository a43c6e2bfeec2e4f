//! Checks of a data directory and of the disk under it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use synod_base::LogPosition;
use synod_datadir::DataDir;
use synod_member::{DirectoryInspection, OpenMemberError};
use synod_operation::{Failure, FailureKind};

use super::DoctorFinding;

/// The number of timed syncs: enough for a 99th percentile.
const SYNCS: usize = 100;
/// Bytes written before each sync: about one small log batch.
const WRITE_BYTES: usize = 4096;
/// The maximum acceptable sync latency. Slower syncs cause spurious elections under load.
const SYNC_MAX: Duration = Duration::from_millis(25);

/// Checks a member's data directory.
pub fn check(directory: &Path) -> Result<Vec<DoctorFinding>> {
    let data_dir = DataDir::resolve(Some(directory.to_owned()))?;
    if data_dir.pbft().is_dir() {
        let detail = "belongs to a PBFT member, and is checked only at startup; see `synod doctor \
             --roster FILE`";
        return Ok(vec![DoctorFinding::warning("data", detail), sync_latency(data_dir.path())?]);
    }
    if !data_dir.store().is_dir() {
        let message = format!("{} holds no member's data", directory.display());
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    let mut findings = match synod_member::inspect(&data_dir.store()) {
        Ok(inspection) => inspection_findings(&inspection),
        Err(OpenMemberError::Lock(lock_error)) => {
            vec![DoctorFinding::good("data", format!("in use, so it was not read: {lock_error}"))]
        }
        Err(error) => {
            let refused = DoctorFinding::bad("data", format!("{:#}", anyhow::Error::new(error)));
            [refused].into_iter().chain(salvage_finding(&data_dir)).collect()
        }
    };
    findings.push(sync_latency(data_dir.path())?);
    Ok(findings)
}

fn inspection_findings(inspection: &DirectoryInspection) -> Vec<DoctorFinding> {
    let report = &inspection.report;
    let mut findings = vec![DoctorFinding::good(
        "data",
        format!(
            "member {} of cluster {}: a snapshot at entry {} and {} entries after it",
            inspection.identity.member,
            inspection.identity.cluster,
            report.snapshot,
            report.replayed
        ),
    )];
    findings.push(DoctorFinding::good("position", describe_position(report.last)));
    if let Some(rejection) = &inspection.rejection {
        findings.push(DoctorFinding::bad(
            "member",
            format!("it cannot start from this directory: {rejection}"),
        ));
    }
    if let Some(damage) = &report.log_corruption {
        let detail = format!("{damage}; the other members will restore the missing entries");
        findings.push(DoctorFinding::warning("log", detail));
    }
    for file in report.corrupt_snapshots.iter().chain(&report.missing_snapshot) {
        let detail = format!("{file} is damaged or lost, but is not needed");
        findings.push(DoctorFinding::warning("snapshots", detail));
    }
    findings
}

/// Reports how much of the log can be salvaged from a directory that fails to open.
fn salvage_finding(data_dir: &DataDir) -> Option<DoctorFinding> {
    let last = synod_member::salvage(&data_dir.store()).ok()?.report.last;
    let remedy =
        "if no other member is left, `synod server --force-new-cluster` recovers up to that entry";
    Some(DoctorFinding::warning("position", format!("{}; {remedy}", describe_position(last))))
}

/// Formats the last log position. Among survivors, the highest term and then the highest index has
/// the most data.
fn describe_position(LogPosition { term, index }: LogPosition) -> String {
    format!("the last entry is (term {term}, index {index})")
}

/// Measures the disk's sync latency.
fn sync_latency(directory: &Path) -> Result<DoctorFinding> {
    let path = directory.join("doctor.tmp");
    let times = time_syncs(&path);
    // A failed cleanup does not affect the result.
    let _ = fs::remove_file(&path);
    let mut times = times.with_context(|| format!("cannot write in {}", directory.display()))?;
    times.sort_unstable();
    let (median, p99) = (times[times.len() / 2], times[times.len() * 99 / 100]);
    let summary = format!(
        "fsync takes {:.1} ms, p99 {:.1} ms",
        median.as_secs_f64() * 1000.0,
        p99.as_secs_f64() * 1000.0
    );
    Ok(match p99 <= SYNC_MAX {
        true => DoctorFinding::good("disk", summary),
        false => {
            DoctorFinding::warning("disk", format!("{summary}: a faster disk makes writes faster"))
        }
    })
}

fn time_syncs(path: &Path) -> io::Result<Vec<Duration>> {
    let file = File::create(path)?;
    let bytes = [0x5a; WRITE_BYTES];
    synod_sys::file::preallocate(&file, (SYNCS * WRITE_BYTES) as u64)?;
    file.sync_all()?;
    let time = |index: usize| {
        let start = Instant::now();
        file.write_all_at(&bytes, (index * WRITE_BYTES) as u64)?;
        file.sync_data()?;
        Ok(start.elapsed())
    };
    (0..SYNCS).map(time).collect()
}
