//! Checks that record files are identical on all members, up to the end of the shorter file.
//!
//! Snapshots rely on this: they list files and lengths, and a member that receives one keeps its
//! existing files.

use std::collections::BTreeMap;

use synod_base::checksum;
use synod_record::{EndState, FileEndState};
use synod_wal::FileName;

use crate::oracle::{Oracle, OracleContext, OracleError, member_name};
use crate::records::RecordFrameWrite;

/// Tracks the first frame written at each file offset.
#[derive(Debug, Default)]
pub(crate) struct RecordFileOracle {
    /// The frame's length and hash.
    frames: BTreeMap<(FileName, u64), (usize, u64)>,
}

impl Oracle for RecordFileOracle {
    const NAME: &'static str = "record-files";

    fn check_record(
        &mut self,
        _: &OracleContext<'_>,
        written: &RecordFrameWrite<'_>,
    ) -> Result<(), OracleError> {
        let RecordFrameWrite { member, file, offset, frame, .. } = written;
        let found = (frame.len(), checksum(0, frame));
        let first = *self.frames.entry((*file, *offset)).or_insert(found);
        if first == found {
            return Ok(());
        }
        let name = member_name(*member);
        let message =
            format!("{name} wrote data at byte {offset} of {file} that differs from other members");
        Err(OracleError::member(*member, message))
    }

    fn finish(&mut self, _: &OracleContext<'_>, end: &EndState) -> Result<(), OracleError> {
        for member in &end.members {
            if let Some(problem) = member.record_files.iter().find_map(|file| self.check_file(file))
            {
                let message = format!("{} ends with {problem}", member_name(member.member));
                return Err(OracleError::member(member.member, message));
            }
        }
        let problem = match &end.restored_record_files {
            Some(Err(reason)) => Some(format!("failed to start: {reason}")),
            Some(Ok(files)) => files
                .iter()
                .find_map(|file| self.check_file(file))
                .map(|problem| format!("has {problem}")),
            None => None,
        };
        let fail = |problem| {
            Err(OracleError::global(format!("a cluster restored from a backup {problem}")))
        };
        problem.map_or(Ok(()), fail)
    }
}

impl RecordFileOracle {
    /// Compares a file's contents with the first frame written at each offset.
    fn check_file(&self, file: &FileEndState) -> Option<String> {
        let (name, mut offset) = (file.name, 0);
        while offset < file.len {
            let Some((len, hash)) = self.frames.get(&(name, offset)) else {
                return Some(format!("{name}, of which no member has written byte {offset}"));
            };
            let from = usize::try_from(offset).unwrap_or(usize::MAX);
            let Some(frame) = file.bytes.get(from..from + len) else {
                let missing = || format!("{name}, which has no record at byte {offset}");
                return file.is_written.then(missing);
            };
            if checksum(0, frame) != *hash {
                return Some(format!("{name}, which has a different record at byte {offset}"));
            }
            offset += *len as u64;
        }
        (offset != file.len).then(|| format!("{name}, whose end {} lies in a record", file.len))
    }
}
