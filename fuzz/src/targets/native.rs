//! Fuzzes the native protocol's messages in both directions.

use std::time::Duration;

use synod_base::{ClusterId, KeyspaceId, LeaseId, MemberId, Revision, encode_to_vec};
use synod_keyspace::{CommandOutcome, KeyRange, RangeRequest};
use synod_remote::wire::{
    HelloResponse, NativeCall, NativeHello, NativeReply, RequestOrigin, ToClient, ToMember, VERSION,
};
use synod_store::{Consistency, MemberInfo, NewMember, WatchRequest};

use super::codec;
use super::member_fixture::commands;
use crate::target::FuzzTarget;

pub(crate) const TARGET: FuzzTarget = FuzzTarget {
    name: "native",
    samples: || {
        let cluster = Some(ClusterId::new(7));
        let mut samples = vec![
            encode_to_vec(&NativeHello { version: VERSION, cluster }),
            encode_to_vec(&HelloResponse::Rejected { reason: "reason".into() }),
            encode_to_vec(&ToMember::Credit { id: 7, parts: 2 }),
            encode_to_vec(&ToClient::Part { id: 7, bytes: "bytes".into() }),
        ];
        samples.extend(calls().map(|call| encode_to_vec(&ToMember::Call { id: 7, call })));
        let responses = replies().map(|reply| ToClient::Response { id: 7, result: Ok(reply) });
        samples.extend(responses.map(|response| encode_to_vec(&response)));
        samples
    },
    run: |bytes| {
        codec::round_trip::<ToClient>(bytes);
        codec::round_trip::<ToMember>(bytes);
        codec::round_trip::<HelloResponse>(bytes);
        // For another protocol version only the version number is decoded, so the hello would not
        // round-trip.
        if bytes.starts_with(&VERSION.to_le_bytes()) {
            codec::round_trip::<NativeHello>(bytes);
        }
    },
    heap_per_byte: 32,
    heap_base: 4 << 10,
};

fn calls() -> impl Iterator<Item = NativeCall> {
    let (keyspace, range) = (KeyspaceId::new(1), KeyRange::prefix("k"));
    let read = RangeRequest::new(keyspace, range.clone());
    let from = Some(Revision::new(2));
    let peer_urls = vec!["http://127.0.0.1:1".into(), "http://127.0.0.1:2".into()];
    let others = [
        NativeCall::Range(read, Consistency::Linearizable),
        NativeCall::Watch(WatchRequest { keyspace, range, from }),
        NativeCall::AddMember(NewMember { peer_urls: peer_urls.clone(), is_learner: true }),
        NativeCall::UpdateMember(MemberId::new(7), peer_urls),
        NativeCall::Invite(Duration::from_secs(7)),
    ];
    let writes =
        commands().into_iter().map(|command| NativeCall::Apply(RequestOrigin::default(), command));
    writes.chain(others)
}

fn replies() -> impl Iterator<Item = NativeReply> {
    let member = MemberInfo { name: "n1".into(), ..MemberInfo::default() };
    [
        NativeReply::Applied(CommandOutcome::Compacted),
        NativeReply::Leases(vec![LeaseId::new(1), LeaseId::new(2)]),
        NativeReply::Members(vec![member.clone(), member]),
        NativeReply::Token("token".into()),
    ]
    .into_iter()
}
