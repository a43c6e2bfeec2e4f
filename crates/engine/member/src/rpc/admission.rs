//! Handles requests to join the cluster, and issues join tokens.

use std::time::{Duration, SystemTime};

use synod_base::{MemberId, decode_all};
use synod_crypto::{JoinToken, JoinTokens, MemberIdentity};
use synod_store::{
    ClusterChangeError, Compare, CompareOp, Consistency, Error, KeyCheck, KeyRange, NewMember, Op,
    Put, RangeRequest, Revision, SYNOD, Store, Txn,
};

use crate::join::{JoinRejection, JoinResponse, WireJoinRequest, encode_response};
use crate::leader_rpc::{LeaderRequest, LeaderResponse};
use crate::roster::MemberRoster;
use crate::rpc::RpcHandler;
use crate::store::MemberStore;
use crate::url::{is_same_address, split_url};

/// The store key of the unredeemed join tokens.
const TOKENS_KEY: &str = "join-tokens";

/// Handles an encoded join request, and returns the encoded response.
pub(crate) async fn handle_join(rpc: &RpcHandler, bytes: &[u8]) -> Vec<u8> {
    let response = match decode_all::<WireJoinRequest>(bytes) {
        Ok(request) => admit(rpc, request).await,
        Err(error) => Err(format!("failed to decode the join request: {error}").into()),
    };
    encode_response(&response)
}

async fn admit(rpc: &RpcHandler, request: WireJoinRequest) -> Result<JoinResponse, JoinRejection> {
    let store = MemberStore::new(rpc.leader.clone());
    let view = rpc.leader.view().await?;
    if request.feature_level < view.feature_level {
        return Err(format!(
            "the cluster has feature level {}, and the joining release supports only {}; start a \
             newer release",
            view.feature_level, request.feature_level
        )
        .into());
    }
    let member = match rpc.requires_certificates {
        true => find_or_add_with_token(rpc, &store, &request).await?,
        false => find_or_add(rpc, &store, &request).await?.member(),
    };
    let records = MemberRoster::read(&store, Consistency::Linearizable).await?.records.into_iter();
    // Filter the records by membership, because a restored cluster still has those of the old
    // cluster's members.
    let members: Vec<MemberId> = rpc.leader.view().await?.membership.members().collect();
    let others = records.filter(|(id, _)| *id != member && members.contains(id));
    let addresses = others.map(|(id, record)| (id, record.peer_urls));
    let certificates = match (rpc.authority(), request.csr) {
        (Some(authority), Some(csr)) if rpc.requires_certificates => {
            let hosts: Vec<String> = request.peer_urls.iter().filter_map(|url| host(url)).collect();
            let identity = MemberIdentity { cluster: rpc.cluster, member };
            authority.issue_to(identity, &csr, &hosts).map_err(|error| error.to_string())?
        }
        _ => Vec::new(),
    };
    Ok(JoinResponse {
        cluster: rpc.cluster,
        member,
        addresses: addresses.collect(),
        certificates: certificates.iter().map(|certificate| certificate.to_vec()).collect(),
    })
}

fn host(url: &str) -> Option<String> {
    split_url(url).ok().map(|(host, _, _)| host.to_owned())
}

/// The id assigned to a joining member, and whether this request added it.
enum AssignedMember {
    Added(MemberId),
    Existing(MemberId),
}

impl AssignedMember {
    fn member(&self) -> MemberId {
        let (Self::Added(member) | Self::Existing(member)) = self;
        *member
    }
}

/// Checks the join token, and finds or adds the member. The token is redeemed last, so that a
/// failed attempt can be retried.
async fn find_or_add_with_token(
    rpc: &RpcHandler,
    store: &MemberStore,
    request: &WireJoinRequest,
) -> Result<MemberId, JoinRejection> {
    let authority = rpc.authority();
    authority.ok_or(
        "this member can't sign certificates; join through the member that created the token",
    )?;
    let token = request.token.as_ref();
    let token = token.ok_or("a join token is needed: `synod member invite` makes one")?;
    let token: JoinToken =
        token.parse().map_err(|error: synod_crypto::JoinTokenError| error.to_string())?;
    // Without the lock, two requests with the same token could both add a member. Do not wait for
    // it: the client might be gone by then.
    let Ok(_guard) = rpc.join_lock.try_lock() else {
        return Err(JoinRejection {
            reason: "another member is joining".into(),
            is_retryable: true,
        });
    };
    let redeem = |tokens: &mut JoinTokens| {
        tokens.redeem(&token, SystemTime::now()).map_err(|error| error.to_string())
    };
    redeem(&mut read_tokens(store).await?.0)?;
    let assigned = find_or_add(rpc, store, request).await?;
    if let Err(rejection) = update_tokens(store, redeem).await {
        if let AssignedMember::Added(member) = assigned
            && let Err(error) = rpc.leader.call(LeaderRequest::RemoveMember(member)).await
        {
            tracing::warn!(%member, %error, "failed to undo an incomplete join; remove the member");
        }
        return Err(rejection);
    }
    Ok(assigned.member())
}

/// Returns the unstarted member with the requested peer URLs, or adds one.
async fn find_or_add(
    rpc: &RpcHandler,
    store: &MemberStore,
    requested: &WireJoinRequest,
) -> Result<AssignedMember, JoinRejection> {
    let WireJoinRequest { peer_urls, may_add, .. } = requested;
    let roster = MemberRoster::read(store, Consistency::Linearizable).await?;
    let membership = rpc.leader.view().await?.membership;
    let members: Vec<MemberId> = membership.members().collect();
    let has_requested_urls = |urls: &[String]| {
        let is_requested =
            |url: &String| peer_urls.iter().any(|requested| is_same_address(requested, url));
        urls.len() == peer_urls.len() && urls.iter().all(is_requested)
    };
    let mut records = roster.records.into_iter().filter(|(id, _)| members.contains(id));
    match records.find(|(_, record)| has_requested_urls(&record.peer_urls)) {
        Some((id, record)) if record.name.is_empty() => return Ok(AssignedMember::Existing(id)),
        Some((id, record)) => {
            return Err(format!(
                "member {} ({id}) already uses {}; if its data is lost, remove it first: `synod \
                 member remove {id}`",
                record.name,
                peer_urls.join(" ")
            )
            .into());
        }
        None if !*may_add => {
            let urls = peer_urls.join(" ");
            return Err(
                format!("no member at {urls} was added; run `synod member add` first").into()
            );
        }
        None => {}
    }
    let new_member = NewMember { peer_urls: peer_urls.to_vec(), is_learner: false };
    match rpc.leader.call(LeaderRequest::AddMember(new_member)).await {
        Ok(LeaderResponse::Member(member)) => Ok(AssignedMember::Added(member.id)),
        Ok(other) => Err(format!("unexpected response to adding a member: {other:?}").into()),
        Err(error) => Err(error.into()),
    }
}

/// Creates and stores a join token, and returns its text.
pub(crate) async fn invite(
    rpc: &RpcHandler,
    valid_for: Duration,
) -> Result<String, ClusterChangeError> {
    let feature = "invitations on this member: use the member that was started with --init, or one that \
         received the authority from `synod member share-authority`";
    let authority = rpc.authority().ok_or(Error::Unsupported { feature: feature.into() })?;
    let create = |tokens: &mut JoinTokens| {
        let token = tokens.create(&authority, SystemTime::now(), valid_for);
        token.map(|token| token.to_string()).map_err(|error| error.to_string())
    };
    let store = MemberStore::new(rpc.leader.clone());
    let token = update_tokens(&store, create).await;
    token.map_err(|JoinRejection { reason, .. }| {
        ClusterChangeError::Store(Error::Unknown { reason })
    })
}

/// Returns the unredeemed tokens, and the revision of the read.
async fn read_tokens(store: &MemberStore) -> Result<(JoinTokens, Revision), JoinRejection> {
    let read = RangeRequest::new(SYNOD, KeyRange::key(TOKENS_KEY));
    let read = store.range(read, Consistency::Linearizable).await?;
    let tokens = read.kvs.first().map(|kv| decode_all(&kv.value)).transpose();
    Ok((tokens.map_err(|error| error.to_string())?.unwrap_or_default(), read.revision))
}

/// Applies `change` to the stored tokens, retrying on conflict.
async fn update_tokens<T>(
    store: &MemberStore,
    mut change: impl FnMut(&mut JoinTokens) -> Result<T, String>,
) -> Result<T, JoinRejection> {
    loop {
        let (mut tokens, revision) = read_tokens(store).await?;
        let output = change(&mut tokens)?;
        let check = KeyCheck::ModRevision(CompareOp::Less, revision.next());
        let put = Op::Put(Put::new(SYNOD, TOKENS_KEY, synod_base::encode_to_vec(&tokens)));
        let txn = Txn::new(vec![put]).when(Compare {
            keyspace: SYNOD,
            range: KeyRange::key(TOKENS_KEY),
            check,
        });
        if store.txn(txn).await?.succeeded {
            return Ok(output);
        }
    }
}
