//! etcd's Cluster service, which lists and changes members.

use std::time::Duration;

use http::Uri;
use synod_access::RequiredAccess;
use synod_etcd_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse,
};
use synod_store::{Consistency, MemberId, MemberInfo, NewMember};

use crate::call::{CallContext, UnaryCall};
use crate::{Error, EtcdFrontOptions, unverified};

/// The time that a membership change waits for a linearizable member list.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

impl UnaryCall for MemberListRequest {
    type Response = MemberListResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(Vec::new())
    }

    async fn serve(self, ctx: &CallContext) -> Result<MemberListResponse, Error> {
        let consistency = match self.linearizable {
            true => Consistency::Linearizable,
            false => Consistency::Serializable,
        };
        let members = members(ctx, consistency).await?;
        Ok(MemberListResponse { header: Some(ctx.status_cache.header_without_revision()), members })
    }
}

impl UnaryCall for MemberAddRequest {
    type Response = MemberAddResponse;

    fn check(&self, _: &EtcdFrontOptions) -> Result<(), Error> {
        check_urls(&self.peer_ur_ls)
    }

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<MemberAddResponse, Error> {
        let new = NewMember { peer_urls: self.peer_ur_ls, is_learner: self.is_learner };
        let mut members = members_before_change(ctx).await?;
        let added = to_wire(ctx.cluster.add_member(new).await?);
        members.push(added.clone());
        members.sort_unstable_by_key(|member| member.id);
        Ok(MemberAddResponse {
            header: Some(ctx.status_cache.header_without_revision()),
            member: Some(added),
            members,
        })
    }
}

impl UnaryCall for MemberRemoveRequest {
    type Response = MemberRemoveResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<MemberRemoveResponse, Error> {
        let mut members = members_before_change(ctx).await?;
        ctx.cluster.remove_member(MemberId::new(self.id)).await?;
        members.retain(|member| member.id != self.id);
        Ok(MemberRemoveResponse {
            header: Some(ctx.status_cache.header_without_revision()),
            members,
        })
    }
}

impl UnaryCall for MemberUpdateRequest {
    type Response = MemberUpdateResponse;

    fn check(&self, _: &EtcdFrontOptions) -> Result<(), Error> {
        check_urls(&self.peer_ur_ls)
    }

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<MemberUpdateResponse, Error> {
        let mut members = members_before_change(ctx).await?;
        ctx.cluster.update_member(MemberId::new(self.id), self.peer_ur_ls.clone()).await?;
        if let Some(member) = members.iter_mut().find(|member| member.id == self.id) {
            member.peer_ur_ls = self.peer_ur_ls;
        }
        Ok(MemberUpdateResponse {
            header: Some(ctx.status_cache.header_without_revision()),
            members,
        })
    }
}

impl UnaryCall for MemberPromoteRequest {
    type Response = MemberPromoteResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<MemberPromoteResponse, Error> {
        let mut members = members_before_change(ctx).await?;
        ctx.cluster.promote_member(MemberId::new(self.id)).await?;
        if let Some(member) = members.iter_mut().find(|member| member.id == self.id) {
            member.is_learner = false;
        }
        Ok(MemberPromoteResponse {
            header: Some(ctx.status_cache.header_without_revision()),
            members,
        })
    }
}

/// Reads the member list before a membership change. The handler edits this list to build its
/// response.
///
/// The list cannot be read after the change: a local read can be stale, and a linearizable one
/// fails on a member that the change has removed or disconnected.
async fn members_before_change(ctx: &CallContext) -> Result<Vec<Member>, Error> {
    match tokio::time::timeout(LIST_TIMEOUT, members(ctx, Consistency::Linearizable)).await {
        Ok(Ok(members)) => Ok(members),
        // Fall back to the local list. The change may still succeed, and otherwise reports its own
        // error.
        Ok(Err(_)) | Err(_) => members(ctx, Consistency::Serializable).await,
    }
}

async fn members(ctx: &CallContext, consistency: Consistency) -> Result<Vec<Member>, Error> {
    let members = ctx.cluster.members(consistency).await?;
    let mark_name =
        |it: Member| Member { name: unverified::mark_name(&*ctx.cluster, it.name), ..it };
    Ok(members.into_iter().map(to_wire).map(mark_name).collect())
}

fn to_wire(info: MemberInfo) -> Member {
    Member {
        id: info.id.get(),
        name: info.name,
        peer_ur_ls: info.peer_urls,
        client_ur_ls: info.client_urls,
        is_learner: info.is_learner,
    }
}

/// Checks that there is at least one URL, and that each has a known scheme, a port and no path.
fn check_urls(urls: &[String]) -> Result<(), Error> {
    let is_valid = |url: &String| {
        url.parse::<Uri>().is_ok_and(|uri| {
            let is_known_scheme =
                matches!(uri.scheme_str(), Some("http" | "https" | "unix" | "unixs"));
            is_known_scheme && uri.port().is_some() && matches!(uri.path(), "" | "/")
        })
    };
    if !urls.is_empty() && urls.iter().all(is_valid) { Ok(()) } else { Err(Error::BadMemberUrls) }
}
