//! The native protocol, both ways.

use std::time::Duration;

use synod_base::{ClusterId, KeyspaceId, LeaseId, MemberId, Revision, encode_to_vec};
use synod_keyspace::{CommandOutcome, KeyRange, RangeRequest};
use synod_remote::wire::{Call, Hello, Reply, RequestOrigin, ToClient, ToMember, VERSION, Welcome};
use synod_store::{Consistency, MemberInfo, NewMember, WatchRequest};

use super::codec;
use super::life::commands;
use crate::target::Target;

pub(crate) const TARGET: Target = Target {
    name: "native",
    samples: || {
        let cluster = Some(ClusterId::new(7));
        let mut samples = vec![
            encode_to_vec(&Hello { version: VERSION, cluster }),
            encode_to_vec(&Welcome::Refused { reason: "reason".into() }),
            encode_to_vec(&ToMember::Credit { id: 7, parts: 2 }),
            encode_to_vec(&ToClient::Part { id: 7, bytes: "bytes".into() }),
        ];
        samples.extend(calls().map(|call| encode_to_vec(&ToMember::Call { id: 7, call })));
        let answers = replies().map(|reply| ToClient::Answer { id: 7, answer: Ok(reply) });
        samples.extend(answers.map(|answer| encode_to_vec(&answer)));
        samples
    },
    read: |bytes| {
        codec::read::<ToClient>(bytes);
        codec::read::<ToMember>(bytes);
        codec::read::<Welcome>(bytes);
        // Of a hello in another version only the number is read.
        if bytes.starts_with(&VERSION.to_le_bytes()) {
            codec::read::<Hello>(bytes);
        }
    },
    heap_per_byte: 32,
    heap_base: 4 << 10,
};

fn calls() -> impl Iterator<Item = Call> {
    let (keyspace, range) = (KeyspaceId::new(1), KeyRange::prefix("k"));
    let read = RangeRequest::new(keyspace, range.clone());
    let from = Some(Revision::new(2));
    let peer_urls = vec!["http://127.0.0.1:1".into(), "http://127.0.0.1:2".into()];
    let others = [
        Call::Range(read, Consistency::Linearizable),
        Call::Watch(WatchRequest { keyspace, range, from }),
        Call::AddMember(NewMember { peer_urls: peer_urls.clone(), is_learner: true }),
        Call::UpdateMember(MemberId::new(7), peer_urls),
        Call::Invite(Duration::from_secs(7)),
    ];
    let writes =
        commands().into_iter().map(|command| Call::Apply(RequestOrigin::default(), command));
    writes.chain(others)
}

fn replies() -> impl Iterator<Item = Reply> {
    let member = MemberInfo { name: "n1".into(), ..MemberInfo::default() };
    [
        Reply::Applied(CommandOutcome::Compacted),
        Reply::Leases(vec![LeaseId::new(1), LeaseId::new(2)]),
        Reply::Members(vec![member.clone(), member]),
        Reply::Token("token".into()),
    ]
    .into_iter()
}
