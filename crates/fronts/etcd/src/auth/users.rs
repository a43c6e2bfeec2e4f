//! Handlers that manage users.

use synod_access::RequiredAccess;
use synod_etcd_proto::etcdserverpb::{
    AuthUserAddRequest, AuthUserAddResponse, AuthUserChangePasswordRequest,
    AuthUserChangePasswordResponse, AuthUserDeleteRequest, AuthUserDeleteResponse,
    AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest, AuthUserGrantRoleResponse,
    AuthUserListRequest, AuthUserListResponse, AuthUserRevokeRoleRequest,
    AuthUserRevokeRoleResponse,
};

use super::change_header;
use crate::Error;
use crate::call::{CallContext, UnaryCall};

impl UnaryCall for AuthUserAddRequest {
    type Response = AuthUserAddResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthUserAddResponse, Error> {
        let password = (!self.options.unwrap_or_default().no_password).then_some(self.password);
        let result = ctx.auth.add_user(&ctx.permit, &self.name, password).await;
        Ok(AuthUserAddResponse { header: Some(change_header(ctx, result)?) })
    }
}

impl UnaryCall for AuthUserGetRequest {
    type Response = AuthUserGetResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::User(self.name.clone())
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthUserGetResponse, Error> {
        let roles = ctx.auth.user_roles(&self.name).await?;
        Ok(AuthUserGetResponse { header: Some(ctx.status_cache.header()), roles })
    }
}

impl UnaryCall for AuthUserListRequest {
    type Response = AuthUserListResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthUserListResponse, Error> {
        let users = ctx.auth.user_names().await?;
        Ok(AuthUserListResponse { header: Some(ctx.status_cache.header()), users })
    }
}

impl UnaryCall for AuthUserDeleteRequest {
    type Response = AuthUserDeleteResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthUserDeleteResponse, Error> {
        let result = ctx.auth.delete_user(&ctx.permit, &self.name).await;
        Ok(AuthUserDeleteResponse { header: Some(change_header(ctx, result)?) })
    }
}

impl UnaryCall for AuthUserChangePasswordRequest {
    type Response = AuthUserChangePasswordResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthUserChangePasswordResponse, Error> {
        let result = ctx.auth.change_password(&ctx.permit, &self.name, self.password).await;
        Ok(AuthUserChangePasswordResponse { header: Some(change_header(ctx, result)?) })
    }
}

impl UnaryCall for AuthUserGrantRoleRequest {
    type Response = AuthUserGrantRoleResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthUserGrantRoleResponse, Error> {
        let result = ctx.auth.grant_role(&ctx.permit, &self.user, &self.role).await;
        Ok(AuthUserGrantRoleResponse { header: Some(change_header(ctx, result)?) })
    }
}

impl UnaryCall for AuthUserRevokeRoleRequest {
    type Response = AuthUserRevokeRoleResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthUserRevokeRoleResponse, Error> {
        let result = ctx.auth.revoke_role(&ctx.permit, &self.name, &self.role).await;
        Ok(AuthUserRevokeRoleResponse { header: Some(change_header(ctx, result)?) })
    }
}
