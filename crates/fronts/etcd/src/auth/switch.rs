//! Turning authentication on and off, and who proves to be whom.

use synod_access::RequiredAccess;
use synod_etcd_proto::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse,
    AuthStatusRequest, AuthStatusResponse, AuthenticateRequest, AuthenticateResponse,
};

use super::change_header;
use crate::Error;
use crate::call::{Call, Shared};

impl Call for AuthEnableRequest {
    type Answer = AuthEnableResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthEnableResponse, Error> {
        let result = shared.auth.enable(&shared.permit).await;
        Ok(AuthEnableResponse { header: Some(change_header(shared, result)?) })
    }
}

impl Call for AuthDisableRequest {
    type Answer = AuthDisableResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthDisableResponse, Error> {
        let result = shared.auth.disable(&shared.permit).await;
        Ok(AuthDisableResponse { header: Some(change_header(shared, result)?) })
    }
}

impl Call for AuthStatusRequest {
    type Answer = AuthStatusResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthStatusResponse, Error> {
        let status = shared.auth.status().await?;
        Ok(AuthStatusResponse {
            header: Some(shared.standing.header()),
            enabled: status.is_enabled,
            auth_revision: status.change_count + 1,
        })
    }
}

impl Call for AuthenticateRequest {
    type Answer = AuthenticateResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Anyone
    }

    async fn serve(self, shared: &Shared) -> Result<AuthenticateResponse, Error> {
        let token = shared.auth.log_in(&self.name, &self.password).await?;
        Ok(AuthenticateResponse { header: Some(shared.standing.header()), token })
    }
}
