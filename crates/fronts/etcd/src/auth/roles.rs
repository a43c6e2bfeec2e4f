//! Handlers that manage roles and their key permissions.

use synod_access::{Permission, RequiredAccess};
use synod_etcd_proto::authpb;
use synod_etcd_proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse, AuthRoleListRequest, AuthRoleListResponse,
    AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse,
};

use super::change_header;
use crate::Error;
use crate::call::{CallContext, UnaryCall};

impl UnaryCall for AuthRoleAddRequest {
    type Response = AuthRoleAddResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthRoleAddResponse, Error> {
        let result = ctx.auth.add_role(&ctx.permit, &self.name).await;
        Ok(AuthRoleAddResponse { header: Some(change_header(ctx, result)?) })
    }
}

impl UnaryCall for AuthRoleGetRequest {
    type Response = AuthRoleGetResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Role(self.role.clone())
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthRoleGetResponse, Error> {
        let permissions = ctx.auth.role_permissions(&self.role).await?;
        let perm = permissions.into_iter().map(to_wire).collect();
        Ok(AuthRoleGetResponse { header: Some(ctx.status_cache.header()), perm })
    }
}

impl UnaryCall for AuthRoleListRequest {
    type Response = AuthRoleListResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthRoleListResponse, Error> {
        let roles = ctx.auth.role_names().await?;
        Ok(AuthRoleListResponse { header: Some(ctx.status_cache.header()), roles })
    }
}

impl UnaryCall for AuthRoleDeleteRequest {
    type Response = AuthRoleDeleteResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthRoleDeleteResponse, Error> {
        let result = ctx.auth.delete_role(&ctx.permit, &self.role).await;
        Ok(AuthRoleDeleteResponse { header: Some(change_header(ctx, result)?) })
    }
}

impl UnaryCall for AuthRoleGrantPermissionRequest {
    type Response = AuthRoleGrantPermissionResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthRoleGrantPermissionResponse, Error> {
        let permission = from_wire(self.perm.ok_or(Error::PermissionNotGiven)?);
        let result = ctx.auth.grant_permission(&ctx.permit, &self.name, permission).await;
        Ok(AuthRoleGrantPermissionResponse { header: Some(change_header(ctx, result)?) })
    }
}

impl UnaryCall for AuthRoleRevokePermissionRequest {
    type Response = AuthRoleRevokePermissionResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthRoleRevokePermissionResponse, Error> {
        let Self { role, key, range_end } = self;
        let result = ctx.auth.revoke_permission(&ctx.permit, &role, &key, &range_end).await;
        Ok(AuthRoleRevokePermissionResponse { header: Some(change_header(ctx, result)?) })
    }
}

fn from_wire(permission: authpb::Permission) -> Permission {
    let authpb::Permission { perm_type, key, range_end } = permission;
    Permission { kind: perm_type, key, range_end }
}

fn to_wire(permission: Permission) -> authpb::Permission {
    let Permission { kind, key, range_end } = permission;
    authpb::Permission { perm_type: kind, key, range_end }
}
