//! The files of streams' records are the same on all members, up to where the shorter one ends.
//!
//! Snapshots rely on it: they name files and lengths, and a member that is sent one keeps the files that it has.

use std::collections::BTreeMap;

use synod_base::checksum;
use synod_record::{EndState, FileEndState};
use synod_wal::FileName;

use crate::oracle::{Oracle, OracleContext, OracleError, member_name};
use crate::records::RecordFrameWrite;

/// Remembers what was first written at each place.
#[derive(Debug, Default)]
pub(crate) struct RecordFileOracle {
    /// The length and hash of the record there.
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
            format!("{name} wrote to byte {offset} of {file} what others do not have there");
        Err(OracleError::member(*member, message))
    }

    fn finish(&mut self, _: &OracleContext<'_>, end: &EndState) -> Result<(), OracleError> {
        for member in &end.members {
            if let Some(problem) = member.records.iter().find_map(|file| self.check_file(file)) {
                let message = format!("{} ends with {problem}", member_name(member.member));
                return Err(OracleError::member(member.member, message));
            }
        }
        let problem = match &end.restored {
            Some(Err(reason)) => Some(format!("can't begin: {reason}")),
            Some(Ok(files)) => files
                .iter()
                .find_map(|file| self.check_file(file))
                .map(|problem| format!("has {problem}")),
            None => None,
        };
        let fail =
            |problem| Err(OracleError::global(format!("a cluster made of a backup {problem}")));
        problem.map_or(Ok(()), fail)
    }
}

impl RecordFileOracle {
    /// What there is of a file is what was written to it by whoever came first.
    fn check_file(&self, file: &FileEndState) -> Option<String> {
        let (name, mut offset) = (file.name, 0);
        while offset < file.len {
            let Some((len, hash)) = self.frames.get(&(name, offset)) else {
                return Some(format!("{name}, of which nobody has written byte {offset}"));
            };
            let from = usize::try_from(offset).unwrap_or(usize::MAX);
            let Some(frame) = file.bytes.get(from..from + len) else {
                let missing = || format!("{name}, which has no record at byte {offset}");
                return file.is_written.then(missing);
            };
            if checksum(0, frame) != *hash {
                return Some(format!("{name}, which has another record at byte {offset}"));
            }
            offset += *len as u64;
        }
        (offset != file.len).then(|| format!("{name}, whose end {} lies in a record", file.len))
    }
}
