//! Which term and vote a damaged segment held last.
//!
//! Every frame says how many terms and votes its segment held by then. So the greatest number that
//! anything intact names is the newest one's; if that record is intact, or the ring repeats it, it
//! is known for certain, whatever else is broken. Otherwise the member must not guess.

use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;

use synod_base::{HardState, decode_all};

use crate::frame::{DiskFrame, FrameKind};
use crate::segment::SegmentHeader;

/// Gathers what is left of a segment's terms and votes.
#[derive(Debug, Default)]
pub(crate) struct HardStateScan {
    /// By their numbers; zero is what the header repeats. `None` when two records contradict each
    /// other.
    states: BTreeMap<u16, Option<HardState>>,
    /// The greatest number that was named.
    newest: u16,
    /// Where the last frame ended, and its checksum.
    end: usize,
    checksum: u64,
    /// Its number, if it is a term and vote.
    previous_number: Option<u16>,
}

impl HardStateScan {
    /// Takes an intact frame; in order.
    pub(crate) fn record_frame(&mut self, offset: usize, frame: &DiskFrame<'_>) {
        // Of two neighbours that do not fit, one is an older record that shows through.
        let is_chained = offset != self.end || offset == 0 || frame.chain == self.checksum;
        if let Some(number) = self.previous_number.filter(|_| !is_chained) {
            self.states.insert(number, None);
        }
        (self.end, self.checksum) = (frame.end, frame.checksum);
        self.previous_number = (frame.head.kind == FrameKind::HardState).then_some(frame.states);
        self.newest = self.newest.max(frame.states);
        let state = match frame.head.kind {
            FrameKind::HardState => decode_all(frame.payload).ok().filter(|_| is_chained),
            FrameKind::SegmentHeader => {
                decode_all(frame.payload).ok().map(|header: SegmentHeader| header.hard_state)
            }
            _ => return,
        };
        match self.states.entry(frame.states) {
            Entry::Vacant(entry) => {
                entry.insert(state);
            }
            Entry::Occupied(mut entry) if *entry.get() != state => {
                entry.insert(None);
            }
            Entry::Occupied(_) => (),
        }
    }

    /// Takes what the ring says, which was durable.
    pub(crate) fn record_acknowledged(&mut self, number: u16, state: HardState) {
        self.newest = self.newest.max(number);
        self.states.insert(number, Some(state));
    }

    /// The newest, if it is known for certain.
    pub(crate) fn newest_state(&self) -> Option<HardState> {
        self.states.get(&self.newest).copied().flatten()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use synod_base::{ClusterId, GroupId, LogIndex, MemberId, Term};

    use super::*;
    use crate::frame::{ChainState, FrameCodec, FrameHeader, payload_writer};

    const CODEC: FrameCodec = FrameCodec::segment(ClusterId::new(1), 1);

    fn state(term: u64) -> HardState {
        HardState { term: Term::new(term), vote: Some(MemberId::new(1)) }
    }

    /// Frames one behind the other: a term's state, or an entry. Each follows the one before.
    fn encode_frames(records: &[Option<u64>]) -> Vec<Vec<u8>> {
        let (mut before, mut offset) = (ChainState::default(), 0);
        let frame = |record: &Option<u64>| {
            let kind = record.map_or(FrameKind::Entry, |_| FrameKind::HardState);
            let (group, index, term) = (GroupId::new(1), LogIndex::new(1), Term::new(1));
            let head = FrameHeader { kind, group, batch: 0, index, term };
            let mut bytes = Vec::new();
            let state = state(record.unwrap_or_default());
            let payload = payload_writer(&state);
            before.chain = CODEC.encode_chained(&mut bytes, offset, before, &head, payload);
            before.states += u16::from(record.is_some());
            offset += bytes.len() as u64;
            bytes
        };
        records.iter().map(frame).collect()
    }

    /// What is known when only these frames of the file are intact.
    fn recover_state(file: &[Vec<u8>], intact: &[usize]) -> Option<HardState> {
        let (mut newest, mut offset) = (HardStateScan::default(), 0);
        for (index, bytes) in file.iter().enumerate() {
            if intact.contains(&index) {
                let mut frame = CODEC.decode(bytes, offset as u64).expect("intact");
                frame.end += offset;
                newest.record_frame(offset, &frame);
            }
            offset += bytes.len();
        }
        newest.newest_state()
    }

    #[test]
    fn recovers_intact_newest_state() {
        let file = encode_frames(&[Some(1), None, Some(2), None, None]);
        assert_eq!(recover_state(&file, &[0, 1, 2, 3, 4]), Some(state(2)));
        assert_eq!(recover_state(&file, &[2]), Some(state(2)));
        assert_eq!(recover_state(&file, &[2, 4]), Some(state(2)), "an entry is broken");
        assert_eq!(recover_state(&file, &[0, 1]), Some(state(1)), "nothing speaks of another");
        assert_eq!(recover_state(&file, &[0, 1, 4]), None, "a later entry does");
        assert_eq!(recover_state(&file, &[]), None);
    }

    #[test]
    fn rejects_stale_record() {
        let mut file = encode_frames(&[Some(1), Some(2), None]);
        let older = encode_frames(&[Some(1), Some(9), None]);
        file[1].clone_from(&older[1]);
        assert_eq!(recover_state(&file, &[0, 1, 2]), None);
    }

    #[test]
    fn ring_replaces_corrupt_record() {
        let file = encode_frames(&[Some(1), Some(2), None]);
        let (mut newest, mut late) = (HardStateScan::default(), HardStateScan::default());
        let frame = CODEC.decode(&file[2], (file[0].len() * 2) as u64).expect("intact");
        for newest in [&mut newest, &mut late] {
            newest.record_frame(0, &frame);
        }
        newest.record_acknowledged(2, state(2));
        assert_eq!(newest.newest_state(), Some(state(2)));
        late.record_acknowledged(1, state(1));
        assert_eq!(late.newest_state(), None);
    }
}
