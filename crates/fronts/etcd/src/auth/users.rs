//! Users.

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
use crate::call::{Call, Shared};

impl Call for AuthUserAddRequest {
    type Answer = AuthUserAddResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthUserAddResponse, Error> {
        let password = (!self.options.unwrap_or_default().no_password).then_some(self.password);
        let result = shared.auth.add_user(&shared.permit, &self.name, password).await;
        Ok(AuthUserAddResponse { header: Some(change_header(shared, result)?) })
    }
}

impl Call for AuthUserGetRequest {
    type Answer = AuthUserGetResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::User(self.name.clone())
    }

    async fn serve(self, shared: &Shared) -> Result<AuthUserGetResponse, Error> {
        let roles = shared.auth.user_roles(&self.name).await?;
        Ok(AuthUserGetResponse { header: Some(shared.standing.header()), roles })
    }
}

impl Call for AuthUserListRequest {
    type Answer = AuthUserListResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthUserListResponse, Error> {
        let users = shared.auth.user_names().await?;
        Ok(AuthUserListResponse { header: Some(shared.standing.header()), users })
    }
}

impl Call for AuthUserDeleteRequest {
    type Answer = AuthUserDeleteResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthUserDeleteResponse, Error> {
        let result = shared.auth.delete_user(&shared.permit, &self.name).await;
        Ok(AuthUserDeleteResponse { header: Some(change_header(shared, result)?) })
    }
}

impl Call for AuthUserChangePasswordRequest {
    type Answer = AuthUserChangePasswordResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthUserChangePasswordResponse, Error> {
        let result = shared.auth.change_password(&shared.permit, &self.name, self.password).await;
        Ok(AuthUserChangePasswordResponse { header: Some(change_header(shared, result)?) })
    }
}

impl Call for AuthUserGrantRoleRequest {
    type Answer = AuthUserGrantRoleResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthUserGrantRoleResponse, Error> {
        let result = shared.auth.grant_role(&shared.permit, &self.user, &self.role).await;
        Ok(AuthUserGrantRoleResponse { header: Some(change_header(shared, result)?) })
    }
}

impl Call for AuthUserRevokeRoleRequest {
    type Answer = AuthUserRevokeRoleResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthUserRevokeRoleResponse, Error> {
        let result = shared.auth.revoke_role(&shared.permit, &self.name, &self.role).await;
        Ok(AuthUserRevokeRoleResponse { header: Some(change_header(shared, result)?) })
    }
}
