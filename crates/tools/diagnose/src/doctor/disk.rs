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

/// Syncs that are timed: enough for the slowest of a hundred to mean something.
const SYNCS: usize = 100;
/// What is written before each: about a small batch of the log.
const WRITE_BYTES: usize = 4096;
/// A write is as slow as the disk's sync. Past this, elections come too early under load.
const SYNC_MAX: Duration = Duration::from_millis(25);

/// Looks at the data directory of a member.
pub fn check(directory: &Path) -> Result<Vec<DoctorFinding>> {
    let data_dir = DataDir::resolve(Some(directory.to_owned()))?;
    if data_dir.pbft().is_dir() {
        let detail =
            "a PBFT member's, which only its start checks; see `synod doctor --roster FILE`";
        return Ok(vec![DoctorFinding::warning("data", detail), sync_latency(data_dir.path())?]);
    }
    if !data_dir.store().is_dir() {
        let message = format!("{} holds no member's data", directory.display());
        return Err(Failure::new(FailureKind::NotFound, message).into());
    }
    let mut findings = match synod_member::inspect(&data_dir.store()) {
        Ok(inspection) => inspection_findings(&inspection),
        Err(OpenMemberError::Lock(held)) => {
            vec![DoctorFinding::good("data", format!("in use, so it was not read: {held}"))]
        }
        Err(error) => {
            let refused = DoctorFinding::bad("data", format!("{:#}", anyhow::Error::new(error)));
            [refused].into_iter().chain(salvageable(&data_dir)).collect()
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
            "member {} of cluster {}: a snapshot at entry {} and {} entries behind it",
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
            format!("it does not start from here: {rejection}"),
        ));
    }
    if let Some(damage) = &report.log_damage {
        let detail = format!("{damage}; the other members bring back what is missing");
        findings.push(DoctorFinding::warning("log", detail));
    }
    for file in report.corrupt_snapshots.iter().chain(&report.missing) {
        let detail = format!("{file} is damaged or lost, and can be done without");
        findings.push(DoctorFinding::warning("snapshots", detail));
    }
    findings
}

/// How far a directory is of use that a start refuses.
fn salvageable(data_dir: &DataDir) -> Option<DoctorFinding> {
    let last = synod_member::salvage(&data_dir.store()).ok()?.report.last;
    let remedy = "if no other member is left, `synod server --force-new-cluster` keeps that much";
    Some(DoctorFinding::warning("position", format!("{}; {remedy}", describe_position(last))))
}

/// Of several survivors, the one with the highest term has the most, and then the one with the highest index.
fn describe_position(LogPosition { term, index }: LogPosition) -> String {
    format!("the last entry is (term {term}, index {index})")
}

/// How long the disk takes to keep a write.
fn sync_latency(directory: &Path) -> Result<DoctorFinding> {
    let path = directory.join("doctor.tmp");
    let times = time_syncs(&path);
    // The times count, the file does not.
    let _ = fs::remove_file(&path);
    let mut times = times.with_context(|| format!("cannot write in {}", directory.display()))?;
    times.sort_unstable();
    let (median, p99) = (times[times.len() / 2], times[times.len() * 99 / 100]);
    let summary = format!(
        "a write is durable after {:.1} ms, 1 in 100 after {:.1} ms",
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
    let time = |nth: usize| {
        let start = Instant::now();
        file.write_all_at(&bytes, (nth * WRITE_BYTES) as u64)?;
        file.sync_data()?;
        Ok(start.elapsed())
    };
    (0..SYNCS).map(time).collect()
}
