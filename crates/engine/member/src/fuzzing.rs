//! The `cargo xtask fuzz` target for leader and join RPCs.

use synod_base::{ClusterId, MemberId, decode_all, encode_to_vec};
use synod_store::{ClusterChangeError, MemberInfo, NewMember};

use crate::join::{self, JoinResponse, WireJoinRequest};
use crate::leader_rpc::{self, LeaderRequest, LeaderResponse};

/// Returns one encoded sample of each message type.
#[must_use]
pub fn samples() -> Vec<Vec<u8>> {
    let (member, urls) = (MemberId::new(7), vec!["http://127.0.0.1:2380".to_owned()]);
    let new = NewMember { peer_urls: urls.clone(), is_learner: true };
    let info = MemberInfo { id: member, peer_urls: urls.clone(), ..MemberInfo::default() };
    let join_request = WireJoinRequest {
        peer_urls: urls.clone(),
        token: Some("token".into()),
        csr: Some(vec![7; 9]),
        may_add: true,
        feature_level: 1,
    };
    let join_response = JoinResponse {
        cluster: ClusterId::new(7),
        member,
        addresses: vec![(member, urls.clone())],
        certificates: vec![vec![7; 9]],
    };
    vec![
        LeaderRequest::AddMember(new).to_bytes(),
        LeaderRequest::UpdateMember(member, urls).to_bytes(),
        leader_rpc::encode_result(&Ok(LeaderResponse::Member(info))),
        leader_rpc::encode_result(&Err(ClusterChangeError::TooManyLearners(1))),
        encode_to_vec(&join_request),
        join::encode_response(&Ok(join_response)),
        join::encode_response(&Err("reason".into())),
    ]
}

/// Decodes the bytes as each message type.
///
/// # Panics
/// Panics if a decoded message encodes to different bytes.
pub fn read(bytes: &[u8]) {
    if let Ok(request) = LeaderRequest::from_bytes(bytes) {
        assert!(request.to_bytes() == bytes, "{request:?} does not round-trip");
    }
    if let Ok(response) = leader_rpc::decode_result(bytes) {
        assert!(leader_rpc::encode_result(&response) == bytes, "{response:?} does not round-trip");
    }
    if let Ok(join_request) = decode_all::<WireJoinRequest>(bytes) {
        assert!(encode_to_vec(&join_request) == bytes, "join request does not round-trip");
    }
    if let Ok(response) = join::decode_response(bytes) {
        assert!(join::encode_response(&response) == bytes, "join response does not round-trip");
    }
}
