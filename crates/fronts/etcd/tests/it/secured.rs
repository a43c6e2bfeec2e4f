//! A test server with authentication enabled.

use synod_etcd_proto::authpb::permission::Type;
use synod_etcd_proto::authpb::{Permission, UserAddOptions};
use synod_etcd_proto::etcdserverpb::auth_client::AuthClient;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use synod_etcd_proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
};

use crate::test_server::{EtcdTestServer, GrpcTestConnection, bytes, origin};

pub(crate) struct SecuredServer {
    pub(crate) server: EtcdTestServer,
    pub(crate) root: AuthClient<GrpcTestConnection>,
}

impl SecuredServer {
    pub(crate) async fn new() -> Self {
        Self::from_server(EtcdTestServer::new().await).await
    }

    pub(crate) async fn from_server(server: EtcdTestServer) -> Self {
        let root = AuthClient::with_origin(server.connect_as("root").await, origin());
        let mut secured = Self { server, root };
        secured.add_user("root", "root").await;
        secured.root.auth_enable(AuthEnableRequest {}).await.unwrap();
        secured
    }

    /// Adds a user with one role and no password.
    pub(crate) async fn add_user(&mut self, name: &str, role: &str) {
        let options = Some(UserAddOptions { no_password: true });
        let user = AuthUserAddRequest { name: name.into(), options, ..Default::default() };
        self.root.user_add(user).await.unwrap();
        let grant = AuthUserGrantRoleRequest { user: name.into(), role: role.into() };
        self.root.user_grant_role(grant).await.unwrap();
    }

    pub(crate) async fn add_role(&mut self, name: &str, kind: Type, key: &str, end: &str) {
        self.root.role_add(AuthRoleAddRequest { name: name.into() }).await.unwrap();
        self.grant(name, kind, key, end).await;
    }

    pub(crate) async fn grant(&mut self, role: &str, kind: Type, key: &str, end: &str) {
        let perm =
            Some(Permission { perm_type: kind.into(), key: bytes(key), range_end: bytes(end) });
        let grant = AuthRoleGrantPermissionRequest { name: role.into(), perm };
        self.root.role_grant_permission(grant).await.unwrap();
    }

    pub(crate) async fn revoke(&mut self, role: &str, key: &str, end: &str) {
        let (key, range_end) = (bytes(key), bytes(end));
        let revoke = AuthRoleRevokePermissionRequest { role: role.into(), key, range_end };
        self.root.role_revoke_permission(revoke).await.unwrap();
    }

    pub(crate) async fn kv(&self, user: &str) -> KvClient<GrpcTestConnection> {
        KvClient::with_origin(self.server.connect_as(user).await, origin())
    }
}
