//! Tests Merkle paths and reply collection.

use synod_base::Bytes;
use synod_pbft::{Committee, Hash, ReplyCollector, Sequence, SignedReply};

use crate::fixtures::{CLIENT, FakeKey, founders, id, roster};

const REQUEST: Hash = Hash([7; 32]);

fn reply(voter: u8, result: &str) -> SignedReply {
    let results = vec![(REQUEST, result.into())];
    SignedReply::sign_all(&FakeKey(voter), &founders(), id(voter), Sequence::new(1), results)
        .remove(0)
}

#[test]
fn merkle_paths_verify_and_detect_tampering() {
    let committee = founders();
    for count in 1..=9_u8 {
        let results: Vec<(Hash, Bytes)> =
            (0..count).map(|n| (Hash([n; 32]), vec![n].into())).collect();
        let replies = SignedReply::sign_all(
            &FakeKey(1),
            &committee,
            id(1),
            Sequence::new(1),
            results.clone(),
        );
        assert_eq!(replies.len(), results.len());
        for (reply, result) in replies.iter().zip(results) {
            assert_eq!(
                ((reply.request, reply.result.clone()), reply.root),
                (result, replies[0].root)
            );
            assert!(reply.is_signed(&CLIENT, &committee), "{count}");
            assert!(reply.path.len() <= count.next_power_of_two().ilog2() as usize);
            let tampered = [
                SignedReply { result: "other".into(), ..reply.clone() },
                SignedReply { request: Hash([99; 32]), ..reply.clone() },
                SignedReply { path: [&reply.path[..], &[Hash::ZERO]].concat(), ..reply.clone() },
            ];
            assert!(tampered.iter().all(|reply| !reply.is_signed(&CLIENT, &committee)), "{count}");
        }
    }
}

#[test]
fn accepts_f_plus_1_replies_and_reports_dissenter() {
    let mut replies = ReplyCollector::new(REQUEST);
    let mut add = |voter, result| replies.add(&CLIENT, &founders(), &reply(voter, result));
    assert_eq!([add(1, "lie"), add(1, "lie"), add(2, "truth")], [None, None, None]);
    let agreed = add(3, "truth").expect("two members agree");
    assert_eq!(agreed.result, Bytes::from("truth"));
    assert_eq!((agreed.signers, agreed.dissenters), (vec![id(2), id(3)], vec![id(1)]));
}

#[test]
fn ignores_reply_of_removed_member() {
    let old_committee = Committee { roster: roster(1..=7), ..founders() };
    let new_committee = Committee { roster: roster(2..=7), ..founders() };
    let mut replies = ReplyCollector::new(REQUEST);
    assert_eq!(replies.add(&CLIENT, &old_committee, &reply(1, "lie")), None);
    assert_eq!(replies.add(&CLIENT, &new_committee, &reply(2, "lie")), None);
}
