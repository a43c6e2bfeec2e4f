//! A test cluster with TLS and optional authentication.

use synod_base::ClusterId;
use synod_crypto::ClusterCa;
use synod_etcd_proto::authpb::Permission;
use synod_etcd_proto::authpb::permission::Type;
use synod_etcd_proto::etcdserverpb::auth_client::AuthClient;
use synod_etcd_proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest,
};
use tonic::transport::{Channel, Endpoint};

use crate::as_etcd::issue_certificate;
use crate::process_cluster::ProcessCluster;

/// The password of `root`.
pub(crate) const PASSWORD: &str = "secret";

/// One member with two client listeners: plain HTTP, and TLS with client certificates.
pub(crate) struct SecuredCluster {
    pub(crate) cluster: ProcessCluster,
    /// Holds the CA certificate, the member's certificate and its key.
    pub(crate) pem_file: String,
}

impl SecuredCluster {
    pub(crate) fn start() -> Self {
        let mut cluster = ProcessCluster::empty();
        let (plain_url, pem_file) = (cluster.client_url("n1"), cluster.path("pem"));
        let authority = ClusterCa::create(ClusterId::new(1)).expect("an authority");
        issue_certificate(&authority, 1, &[cluster.address("n1")], &pem_file);
        let pem_file = pem_file.to_str().expect("UTF-8 path").to_owned();
        let both = format!("{plain_url},https://{}:2378", cluster.address("n1"));
        let urls = ["--listen-client-urls", &both, "--advertise-client-urls", &plain_url];
        let files =
            ["--cert-file", &pem_file, "--key-file", &pem_file, "--trusted-ca-file", &pem_file];
        cluster.start_as_etcd("n1", &["n1"], &[&urls[..], &files].concat());
        cluster.wait_until_ready("n1");
        Self { cluster, pem_file }
    }

    pub(crate) fn tls_url(&self) -> String {
        format!("https://{}:2378", self.cluster.address("n1"))
    }

    pub(crate) fn auth_client(&self) -> AuthClient<Channel> {
        let endpoint = Endpoint::from_shared(self.cluster.client_url("n1")).expect("a URL");
        AuthClient::new(endpoint.connect_lazy())
    }

    /// Adds the user `reader`, with root's password and read-only access to `start..end`.
    pub(crate) async fn add_reader(&self, start: &'static str, end: &'static str) {
        let (name, password) = ("reader".to_owned(), PASSWORD.to_owned());
        let mut users = self.auth_client();
        users.role_add(AuthRoleAddRequest { name: name.clone() }).await.expect("added");
        let perm_type = Type::Read.into();
        let perm = Some(Permission { perm_type, key: start.into(), range_end: end.into() });
        let granted = AuthRoleGrantPermissionRequest { name: name.clone(), perm };
        users.role_grant_permission(granted).await.expect("granted");
        let user = AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
        users.user_add(user).await.expect("added");
        let role = AuthUserGrantRoleRequest { user: name.clone(), role: name };
        users.user_grant_role(role).await.expect("granted");
    }

    /// Adds `root` and enables authentication. Returns the path of a password file.
    pub(crate) async fn enable_auth(&self) -> String {
        let (name, mut users) = ("root".to_owned(), self.auth_client());
        let password = PASSWORD.to_owned();
        let user = AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
        users.user_add(user).await.expect("added");
        let role = AuthUserGrantRoleRequest { user: name.clone(), role: name };
        users.user_grant_role(role).await.expect("granted");
        users.auth_enable(AuthEnableRequest {}).await.expect("enabled");
        let file = self.cluster.path("password");
        std::fs::write(&file, format!("{PASSWORD}\n")).expect("written");
        file.to_str().expect("UTF-8 path").to_owned()
    }
}

/// Wraps `message` in a request that carries the auth token.
pub(crate) fn with_token<T>(message: T, token: &str) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("token", token.parse().expect("valid metadata value"));
    request
}
