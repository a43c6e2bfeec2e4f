//! Members and backups.

use http::{Method, Response};
use hyper::body::Incoming;
use synod_api::{
    ClusterHealth, ClusterMember, InvitationResponse, JoinTokenBody, JoinTokenResponse,
    LeaderResponse, LeaderTransfer, MemberAddition, MemberList, MemberParams, MemberStatus,
    MemberUpdate, RevisionSkip, WatchList,
};

use super::{ResponseFuture, discard, with_query};
use crate::AdminClient;

impl AdminClient {
    pub fn create_join_token(&self, body: &JoinTokenBody) -> ResponseFuture<'_, JoinTokenResponse> {
        self.with_body(Method::POST, "/v1/join-tokens".into(), body)
    }

    pub fn show_status(&self) -> ResponseFuture<'_, MemberStatus> {
        self.fetch("/v1/status".into())
    }

    pub fn show_checkup(&self) -> ResponseFuture<'_, ClusterHealth> {
        self.fetch("/v1/checkup".into())
    }

    pub fn list_watchers(&self) -> ResponseFuture<'_, WatchList> {
        self.fetch("/v1/watchers".into())
    }

    pub fn list_members(&self) -> ResponseFuture<'_, MemberList> {
        self.fetch("/v1/members".into())
    }

    /// Lists the members that this member knows, which needs no quorum.
    pub fn list_members_locally(&self) -> ResponseFuture<'_, MemberList> {
        let path = with_query("/v1/members", &MemberParams { local: true });
        self.fetch(path)
    }

    pub fn add_member(&self, member: &MemberAddition) -> ResponseFuture<'_, ClusterMember> {
        self.with_body(Method::POST, "/v1/members".into(), member)
    }

    pub fn update_member(&self, id: &str, update: &MemberUpdate) -> ResponseFuture<'_, ()> {
        discard(self.with_body(Method::PUT, format!("/v1/members/{id}"), update))
    }

    pub fn remove_member(&self, id: &str) -> ResponseFuture<'_, ()> {
        discard(self.without_body(Method::DELETE, format!("/v1/members/{id}")))
    }

    pub fn promote_member(&self, id: &str) -> ResponseFuture<'_, ()> {
        discard(self.without_body(Method::POST, format!("/v1/members/{id}/promote")))
    }

    pub fn share_authority(&self, id: &str) -> ResponseFuture<'_, ()> {
        let path = format!("/v1/members/{id}/authority");
        discard(self.without_body(Method::POST, path))
    }

    pub fn transfer_leadership(&self, to: Option<String>) -> ResponseFuture<'_, LeaderResponse> {
        self.with_body(Method::POST, "/v1/leader".into(), &LeaderTransfer { to })
    }

    pub fn create_invitation(&self) -> ResponseFuture<'_, InvitationResponse> {
        self.without_body(Method::POST, "/v1/invitations".into())
    }

    pub fn skip_revisions(&self, past: u64) -> ResponseFuture<'_, ()> {
        discard(self.with_body(Method::POST, "/v1/revision".into(), &RevisionSkip { past }))
    }

    /// Downloads a backup. There is no timeout, because the member may first have to write a large
    /// snapshot.
    pub fn download_snapshot(&self) -> ResponseFuture<'_, Response<Incoming>> {
        Box::pin(self.get_raw("/v1/snapshot"))
    }
}
