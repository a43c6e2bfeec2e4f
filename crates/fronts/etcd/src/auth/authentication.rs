//! Handlers that enable and disable authentication, and log users in.

use synod_access::RequiredAccess;
use synod_etcd_proto::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse,
    AuthStatusRequest, AuthStatusResponse, AuthenticateRequest, AuthenticateResponse,
};

use super::change_header;
use crate::Error;
use crate::call::{CallContext, UnaryCall};

impl UnaryCall for AuthEnableRequest {
    type Response = AuthEnableResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthEnableResponse, Error> {
        let result = ctx.auth.enable(&ctx.permit).await;
        Ok(AuthEnableResponse { header: Some(change_header(ctx, result)?) })
    }
}

impl UnaryCall for AuthDisableRequest {
    type Response = AuthDisableResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthDisableResponse, Error> {
        let result = ctx.auth.disable(&ctx.permit).await;
        Ok(AuthDisableResponse { header: Some(change_header(ctx, result)?) })
    }
}

impl UnaryCall for AuthStatusRequest {
    type Response = AuthStatusResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthStatusResponse, Error> {
        let status = ctx.auth.status().await?;
        Ok(AuthStatusResponse {
            header: Some(ctx.status_cache.header()),
            enabled: status.is_enabled,
            auth_revision: status.change_count + 1,
        })
    }
}

impl UnaryCall for AuthenticateRequest {
    type Response = AuthenticateResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Anyone
    }

    async fn serve(self, ctx: &CallContext) -> Result<AuthenticateResponse, Error> {
        let token = ctx.auth.log_in(&self.name, &self.password).await?;
        Ok(AuthenticateResponse { header: Some(ctx.status_cache.header()), token })
    }
}
