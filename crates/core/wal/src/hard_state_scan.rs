//! Recovers the newest hard state (term and vote) from a damaged segment.
//!
//! Every frame counts the hard states in its segment so far, so the highest count in any intact
//! frame is the number of the newest one. That hard state is certain if its record is intact or the
//! ring has a copy. Otherwise the member must not guess.

use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;

use synod_base::{HardState, decode_all};

use crate::frame::{DiskFrame, FrameKind};
use crate::segment::SegmentHeader;

/// Collects the surviving hard states of a segment.
#[derive(Debug, Default)]
pub(crate) struct HardStateScan {
    /// Hard states by number; zero is the header's copy. `None` if two records conflict.
    states: BTreeMap<u16, Option<HardState>>,
    /// The highest number seen.
    newest_number: u16,
    /// The end offset and checksum of the previous frame.
    end: usize,
    checksum: u64,
    /// The previous frame's number, if it was a hard state.
    previous_number: Option<u16>,
}

impl HardStateScan {
    /// Records an intact frame. Frames must arrive in file order.
    pub(crate) fn record_frame(&mut self, offset: usize, frame: &DiskFrame<'_>) {
        // If adjacent frames do not chain, one of them is stale because of a lost write.
        let is_chained = offset != self.end || offset == 0 || frame.chain == self.checksum;
        if let Some(number) = self.previous_number.filter(|_| !is_chained) {
            self.states.insert(number, None);
        }
        (self.end, self.checksum) = (frame.end, frame.checksum);
        self.previous_number =
            (frame.head.kind == FrameKind::HardState).then_some(frame.hard_state_count);
        self.newest_number = self.newest_number.max(frame.hard_state_count);
        let state = match frame.head.kind {
            FrameKind::HardState => decode_all(frame.payload).ok().filter(|_| is_chained),
            FrameKind::SegmentHeader => {
                decode_all(frame.payload).ok().map(|header: SegmentHeader| header.hard_state)
            }
            _ => return,
        };
        match self.states.entry(frame.hard_state_count) {
            Entry::Vacant(entry) => {
                entry.insert(state);
            }
            Entry::Occupied(mut entry) if *entry.get() != state => {
                entry.insert(None);
            }
            Entry::Occupied(_) => (),
        }
    }

    /// Records the ring's hard state, which is known to have been durable.
    pub(crate) fn record_acknowledged(&mut self, number: u16, state: HardState) {
        self.newest_number = self.newest_number.max(number);
        self.states.insert(number, Some(state));
    }

    /// Returns the newest hard state, if it is certain.
    pub(crate) fn newest_state(&self) -> Option<HardState> {
        self.states.get(&self.newest_number).copied().flatten()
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

    /// Encodes chained frames: a hard state for `Some(term)`, and an entry for `None`.
    fn encode_frames(records: &[Option<u64>]) -> Vec<Vec<u8>> {
        let (mut before, mut offset) = (ChainState::default(), 0);
        let frame = |record: &Option<u64>| {
            let kind = record.map_or(FrameKind::Entry, |_| FrameKind::HardState);
            let (group, index, term) = (GroupId::new(1), LogIndex::new(1), Term::new(1));
            let head = FrameHeader { kind, group, batch_start: 0, index, term };
            let mut bytes = Vec::new();
            let state = state(record.unwrap_or_default());
            let payload = payload_writer(&state);
            before.chain = CODEC.encode_chained(&mut bytes, offset, before, &head, payload);
            before.hard_state_count += u16::from(record.is_some());
            offset += bytes.len() as u64;
            bytes
        };
        records.iter().map(frame).collect()
    }

    /// Returns the hard state recovered from only the frames listed in `intact`.
    fn recover_state(file: &[Vec<u8>], intact: &[usize]) -> Option<HardState> {
        let (mut scan, mut offset) = (HardStateScan::default(), 0);
        for (index, bytes) in file.iter().enumerate() {
            if intact.contains(&index) {
                let mut frame = CODEC.decode(bytes, offset as u64).expect("intact");
                frame.end += offset;
                scan.record_frame(offset, &frame);
            }
            offset += bytes.len();
        }
        scan.newest_state()
    }

    #[test]
    fn recovers_intact_newest_state() {
        let file = encode_frames(&[Some(1), None, Some(2), None, None]);
        assert_eq!(recover_state(&file, &[0, 1, 2, 3, 4]), Some(state(2)));
        assert_eq!(recover_state(&file, &[2]), Some(state(2)));
        assert_eq!(recover_state(&file, &[2, 4]), Some(state(2)), "an entry is broken");
        assert_eq!(recover_state(&file, &[0, 1]), Some(state(1)), "no frame counts a newer state");
        assert_eq!(recover_state(&file, &[0, 1, 4]), None, "a later entry counts a newer state");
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
        let (mut newest, mut scan_with_lagging_ring) =
            (HardStateScan::default(), HardStateScan::default());
        let frame = CODEC.decode(&file[2], (file[0].len() * 2) as u64).expect("intact");
        for newest in [&mut newest, &mut scan_with_lagging_ring] {
            newest.record_frame(0, &frame);
        }
        newest.record_acknowledged(2, state(2));
        assert_eq!(newest.newest_state(), Some(state(2)));
        scan_with_lagging_ring.record_acknowledged(1, state(1));
        assert_eq!(scan_with_lagging_ring.newest_state(), None);
    }
}
