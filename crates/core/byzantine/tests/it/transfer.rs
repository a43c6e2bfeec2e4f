//! Tests state transfer.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use synod_base::{Bytes, MemberId};
use synod_byzantine::PbftResponse;
use synod_pbft::{Epoch, PbftMessage, PbftOperation, SnapshotOffer};
use synod_wal::FileName;

use crate::cluster::{ReplicaCluster, WRITER, XorKey, id, put, roster};

/// Records which members send chunks of a snapshot.
fn watch_chunks(cluster: &mut ReplicaCluster) -> Rc<RefCell<BTreeSet<MemberId>>> {
    let sources = Rc::new(RefCell::new(BTreeSet::new()));
    let seen = Rc::clone(&sources);
    cluster.filter = Box::new(move |from, _, message| {
        if matches!(message, PbftMessage::Chunk { bytes: Some(_), .. }) {
            seen.borrow_mut().insert(from);
        }
        Some(message)
    });
    sources
}

#[test]
fn fetches_snapshot_despite_different_framing() {
    let mut cluster = ReplicaCluster::new();
    cluster.run(usize::MAX);
    for number in 1..=4 {
        cluster.crash(number, || true);
        cluster.options.machine.snapshot_chunk_bytes = 100 * usize::from(number);
        if number < 4 {
            cluster.start(number).expect("start member");
        }
    }
    cluster.write_many("k");
    let sources = watch_chunks(&mut cluster);
    cluster.start(4).expect("start member");
    cluster.converge();
    assert_eq!(sources.borrow().len(), 1);

    // The member restarts from the fetched snapshot and is then needed for a quorum.
    cluster.crash(4, || false);
    cluster.start(4).expect("start member");
    cluster.crash(1, || true);
    cluster.write_many("l");
    cluster.converge();
}

#[test]
fn rejects_snapshot_of_different_state() {
    // Two clusters with the same roster run the same workload on different keys.
    let run = |prefix: &str| {
        let mut cluster = ReplicaCluster::new();
        cluster.run(usize::MAX);
        cluster.crash(4, || true);
        cluster.write_many(prefix);
        cluster
    };
    let (mut other, other_messages) = (run("x"), Rc::new(RefCell::new(Vec::new())));
    let recorder = Rc::clone(&other_messages);
    other.filter = Box::new(move |from, _, message| {
        recorder.borrow_mut().push((from, message.clone()));
        Some(message)
    });
    other.start(4).expect("start member");
    other.converge();

    // The first source signs the correct digest but sends the other cluster's file.
    let is_chunk =
        |(_, message): &&(MemberId, PbftMessage)| matches!(message, PbftMessage::Chunk { .. });
    let byzantine_member =
        other_messages.borrow().iter().find(is_chunk).expect("a snapshot was fetched").0;
    let mut cluster = run("k");
    let forged_chunks = Rc::new(RefCell::new(0));
    let counter = Rc::clone(&forged_chunks);
    cluster.filter = Box::new(move |from, _, mut message| {
        for (_, other_message) in other_messages
            .borrow()
            .iter()
            .filter(|(sender, _)| from == byzantine_member && *sender == byzantine_member)
        {
            *counter.borrow_mut() += usize::from(swap_file(&mut message, other_message));
        }
        Some(message)
    });
    cluster.start(4).expect("start member");
    cluster.converge();
    assert!(*forged_chunks.borrow() > 1, "the forged file was fetched");
    // Had the file been kept, the member would start from it.
    let (receiver_disk, source_disk) = (&cluster.disks[&id(4)], &cluster.disks[&byzantine_member]);
    for file in
        receiver_disk.files().into_iter().filter(|file| matches!(file, FileName::Snapshot(_)))
    {
        assert!(receiver_disk.content(file) == source_disk.content(file), "{file}");
    }
}

/// Replaces the file data in `message` with that of `other_message` if their positions match.
/// Returns whether a chunk was replaced.
fn swap_file(message: &mut PbftMessage, other_message: &PbftMessage) -> bool {
    match (message, other_message) {
        (
            PbftMessage::Offer(SnapshotOffer { snapshot, .. }),
            PbftMessage::Offer(SnapshotOffer { snapshot: other, .. }),
        ) if snapshot.sequence == other.sequence => {
            (snapshot.file, snapshot.len) = (Bytes::clone(&other.file), other.len);
            false
        }
        (
            PbftMessage::Chunk { offset, bytes, .. },
            PbftMessage::Chunk { offset: other_offset, bytes: other, .. },
        ) if offset == other_offset => {
            bytes.clone_from(other);
            true
        }
        _ => false,
    }
}

#[test]
fn added_member_fetches_state_and_votes() {
    let mut cluster = ReplicaCluster::new();
    cluster.write_many("k");
    for number in 1..=3 {
        let endorse = PbftOperation::Endorse { epoch: Epoch::ZERO, roster: roster(1..=5) };
        let request = cluster.request(XorKey(number), endorse);
        assert_eq!(
            cluster.order(&request),
            PbftResponse::Endorsed { count: number.into(), needed: 3 }
        );
    }
    cluster.call(WRITER, put("a", "1"));
    cluster.epochs = cluster.running[&id(1)].pbft().epochs().clone();
    assert_eq!(cluster.epochs.current().roster, roster(1..=5));
    let sources = watch_chunks(&mut cluster);
    cluster.start(5).expect("start the added member");
    // A quorum is four of five, so without member 2 the new member must vote.
    cluster.crash(2, || true);
    cluster.write_many("l");
    cluster.converge();
    assert!(!sources.borrow().is_empty());
}
