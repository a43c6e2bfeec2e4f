//! Reading the log at the start, and applying what is committed of a long one on the way.
//!
//! A log is as long as its snapshots are old. To have all of it in memory could take more than there
//! is, so beyond [`Options::replay_bytes_max`] entries are applied as soon as the segment that holds
//! them was read. What is committed, the end of each segment tells; of a sole voter everything is that
//! has a later segment behind it. The records of streams among them are [compared](Found) with their files.

use alloc::vec::Vec;

use synod_base::{LogPosition, MemberId, Time, decode_all};
use synod_keyspace::{Command, Origin, Request};
use synod_raft::Payload;
use synod_wal::{FileName, Recovered, Recovery};

use crate::records::Found;
use crate::recovery::Base;
use crate::{Image, OpenError, Options, ReadError};

/// Read at a time where the disk can't read everything.
const PART: usize = 1 << 20;

/// Can't be read as a whole when a byte of it can't: what the kernel reads at once.
const BLOCK: usize = 4 << 10;

/// Stands for each byte that can't be read. Zeros would say that nothing was written there.
const UNREADABLE: u8 = 0xff;

/// The records of so many bytes of entries are compared with their files at once.
const COMPARED_BYTES: usize = 2 << 20;

/// The log being read.
pub(crate) struct Log<'a> {
    pub(crate) options: &'a Options,
    pub(crate) member: MemberId,
    pub(crate) recovery: Recovery,
    /// Bytes of entries that were applied while it was read.
    pub(crate) applied_bytes: u64,
}

impl Log<'_> {
    /// Reads it, and moves the state on when there is much of it. Answers also how many bytes of entries
    /// were applied. Files of which the disk lacks what was read join `copied`.
    pub(crate) fn read(
        mut self,
        image: &impl Image,
        base: &mut Base,
        copied: &mut Vec<FileName>,
    ) -> Result<(Recovered, u64), OpenError> {
        let mut found = Found::new(image);
        while let Some(file) = self.recovery.next_file() {
            let bytes = match image.read(file, 0, usize::MAX) {
                Ok(bytes) => {
                    self.recovery.on_segment(&bytes)?;
                    bytes
                }
                Err(error) if error.is_damage => {
                    let (bytes, unreadable) = read_around(image, file)?;
                    self.recovery.on_unreadable(&bytes, unreadable)?;
                    bytes
                }
                Err(error) => return Err(error.into()),
            };
            let doubtful = self.recovery.doubtful();
            if !doubtful.is_empty()
                && !image.is_on_disk(file, doubtful.start as u64, &bytes[doubtful])
            {
                self.recovery.write_anew(&bytes);
                copied.push(file);
            }
            // What the newest segment holds may still turn out never to have been acknowledged.
            if self.recovery.next_file().is_some() {
                drop(bytes);
                self.apply_committed(base, &mut found)?;
            }
        }
        copied.extend(found.finish(&mut base.records));
        Ok((self.recovery.finish()?, self.applied_bytes))
    }

    fn apply_committed(
        &mut self,
        base: &mut Base,
        found: &mut Found<'_, impl Image>,
    ) -> Result<(), OpenError> {
        let entries = self.recovery.entries();
        let bytes: u64 = entries.iter().map(|entry| entry.payload.len() as u64).sum();
        if self.applied_bytes + bytes <= self.options.replay_bytes_max || !base.damaged.is_empty() {
            return Ok(());
        }
        let committed = self.recovery.committed();
        let before = base.position;
        let mut uncompared = 0;
        for entry in entries {
            let index = entry.position.index;
            let payload =
                decode_all(&entry.payload).map_err(|source| OpenError::Entry { index, source })?;
            let is_alone = base.membership.is_only_voter(self.member);
            let is_change = matches!(payload, Payload::Membership(_));
            if index > committed.index && (!is_alone || is_change) {
                break;
            }
            base.apply(entry.position, payload, self.options)?;
            self.applied_bytes += entry.payload.len() as u64;
            uncompared += entry.payload.len();
            if uncompared >= COMPARED_BYTES {
                found.compare(&mut base.records);
                uncompared = 0;
            }
        }
        found.compare(&mut base.records);
        base.check_features(self.options)?;
        if base.position > before {
            self.recovery.move_base(base.position);
        }
        Ok(())
    }
}

impl Base {
    /// Applies a committed entry, for which nobody waits.
    fn apply(
        &mut self,
        position: LogPosition,
        payload: Payload,
        options: &Options,
    ) -> Result<(), OpenError> {
        let index = position.index;
        let nothing =
            |time: Time| Request { origin: Origin::default(), time, command: Command::Noop };
        let request = match payload {
            Payload::Command(command) => {
                decode_all(&command.bytes).map_err(|source| OpenError::Entry { index, source })?
            }
            Payload::Membership(membership) => {
                self.membership = membership;
                nothing(self.keyspaces.clock())
            }
            Payload::Noop => nothing(self.keyspaces.clock()),
        };
        // A refusal is an answer that somebody was given.
        if let Ok(applied) = self.keyspaces.apply(index, &request) {
            self.records.append(options, position, &applied.appended);
            for (keyspace, below) in applied.dropped {
                self.records.retire(keyspace, below);
            }
        }
        self.position = position;
        Ok(())
    }
}

/// Reads a file of which the disk can't read everything. Answers also where that begins.
fn read_around(image: &impl Image, file: FileName) -> Result<(Vec<u8>, usize), ReadError> {
    let (mut bytes, mut unreadable) = (Vec::new(), None);
    let mut len = PART;
    loop {
        match image.read(file, bytes.len() as u64, len) {
            Ok(part) => {
                let is_end = part.len() < len;
                bytes.extend_from_slice(&part);
                if is_end {
                    let len = bytes.len();
                    return Ok((bytes, unreadable.unwrap_or(len)));
                }
            }
            Err(error) if error.is_damage && len == BLOCK => {
                unreadable.get_or_insert(bytes.len());
                bytes.resize(bytes.len() + BLOCK, UNREADABLE);
            }
            Err(error) if error.is_damage => {
                len = BLOCK;
                continue;
            }
            Err(error) => return Err(error),
        }
        // Back to large parts where the next begins.
        if bytes.len().is_multiple_of(PART) {
            len = PART;
        }
    }
}
