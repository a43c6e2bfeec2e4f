//! Fuzzes data directories with one corrupt file, snapshot files and flight recordings.

use std::convert::Infallible;
use std::time::Duration;

use synod_base::Time;
use synod_replica::{Backup, FlightRecording, Replica};
use synod_wal::FileName;

use super::member_fixture::{CLUSTER, FIXTURE, bootstrap, options};
use crate::checksums;
use crate::target::FuzzTarget;

/// Opens a data directory: the log, its ring, the format file and the snapshots. The input's first
/// byte selects the file to replace, and whether to fix its checksums.
pub(crate) const DIRECTORY: FuzzTarget = FuzzTarget {
    name: "directory",
    samples: || {
        let files = FIXTURE.files.0.iter().enumerate();
        let samples = files.flat_map(|(index, (_, bytes))| {
            let index = u8::try_from(index).expect("the fixture has few files") << 1;
            [index, index | 1].map(|first| [&[first], &bytes[..]].concat())
        });
        samples.collect()
    },
    run: |input| {
        let Some((first, bytes)) = input.split_first() else { return };
        let (mut files, mut bytes) = (FIXTURE.files.clone(), bytes.to_vec());
        let index = usize::from(first >> 1) % files.0.len();
        if first & 1 == 1 {
            checksums::fix_frames(&mut bytes, CLUSTER, files.0[index].0);
        }
        files.0[index].1 = bytes;
        let now = Time::ZERO + Duration::from_secs(9);
        // Opening may fail, but a replica that opens must be able to run.
        if let Ok((mut replica, _)) = Replica::open(now, options(), bootstrap(), 8, &files) {
            let _ = replica.flush(now);
        }
    },
    heap_per_byte: 64,
    heap_base: 4 << 20,
};

/// The input of `synod snapshot restore`.
pub(crate) const SNAPSHOT: FuzzTarget = FuzzTarget {
    name: "snapshot",
    samples: || snapshots().map(|(_, bytes)| bytes.clone()).collect(),
    run: |input| {
        let (file, _) = snapshots().next().expect("the fixture has a snapshot");
        let mut fixed = input.to_vec();
        checksums::fix_frames(&mut fixed, CLUSTER, *file);
        for bytes in [input.to_vec(), fixed] {
            let file_len = bytes.len() as u64;
            let read = move |offset: u64, len: usize| {
                let start = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
                let end = start.saturating_add(len).min(bytes.len());
                Ok::<_, Infallible>(bytes[start..end].to_vec())
            };
            if let Ok(backup) = Backup::read(read) {
                assert_eq!(backup.file_len(), file_len);
            }
        }
    },
    heap_per_byte: 64,
    heap_base: 1 << 20,
};

fn snapshots() -> impl Iterator<Item = &'static (FileName, Vec<u8>)> {
    FIXTURE.files.0.iter().filter(|(file, _)| matches!(file, FileName::Snapshot(_)))
}

/// The input of `synod lab replay`, with a valid trailing checksum.
pub(crate) const RECORDING: FuzzTarget = FuzzTarget {
    name: "recording",
    samples: || vec![FIXTURE.recording[..FIXTURE.recording.len() - 8].to_vec()],
    run: |input| {
        if let Ok(recording) = FlightRecording::read(&checksums::append(input.to_vec())) {
            assert!(recording.steps().len() <= input.len());
        }
    },
    heap_per_byte: 64,
    heap_base: 64 << 10,
};
