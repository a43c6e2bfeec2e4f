//! Roles, and the keys that they may use.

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
use crate::call::{Call, Shared};

impl Call for AuthRoleAddRequest {
    type Answer = AuthRoleAddResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthRoleAddResponse, Error> {
        let result = shared.auth.add_role(&shared.permit, &self.name).await;
        Ok(AuthRoleAddResponse { header: Some(change_header(shared, result)?) })
    }
}

impl Call for AuthRoleGetRequest {
    type Answer = AuthRoleGetResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Role(self.role.clone())
    }

    async fn serve(self, shared: &Shared) -> Result<AuthRoleGetResponse, Error> {
        let permissions = shared.auth.role_permissions(&self.role).await?;
        let perm = permissions.into_iter().map(to_wire).collect();
        Ok(AuthRoleGetResponse { header: Some(shared.standing.header()), perm })
    }
}

impl Call for AuthRoleListRequest {
    type Answer = AuthRoleListResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthRoleListResponse, Error> {
        let roles = shared.auth.role_names().await?;
        Ok(AuthRoleListResponse { header: Some(shared.standing.header()), roles })
    }
}

impl Call for AuthRoleDeleteRequest {
    type Answer = AuthRoleDeleteResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthRoleDeleteResponse, Error> {
        let result = shared.auth.delete_role(&shared.permit, &self.role).await;
        Ok(AuthRoleDeleteResponse { header: Some(change_header(shared, result)?) })
    }
}

impl Call for AuthRoleGrantPermissionRequest {
    type Answer = AuthRoleGrantPermissionResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthRoleGrantPermissionResponse, Error> {
        let permission = from_wire(self.perm.ok_or(Error::PermissionNotGiven)?);
        let result = shared.auth.grant_permission(&shared.permit, &self.name, permission).await;
        Ok(AuthRoleGrantPermissionResponse { header: Some(change_header(shared, result)?) })
    }
}

impl Call for AuthRoleRevokePermissionRequest {
    type Answer = AuthRoleRevokePermissionResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<AuthRoleRevokePermissionResponse, Error> {
        let Self { role, key, range_end } = self;
        let result = shared.auth.revoke_permission(&shared.permit, &role, &key, &range_end).await;
        Ok(AuthRoleRevokePermissionResponse { header: Some(change_header(shared, result)?) })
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
