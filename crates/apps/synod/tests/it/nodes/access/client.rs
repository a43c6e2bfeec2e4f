//! A client of a node's API port, with any credentials.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use synod_crypto::{NodeCredentials, pinned_client_config};
use tokio_rustls::rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::home::WAIT_TIMEOUT;
use crate::nodes::TestNode;

pub(super) struct PortClient {
    pub(super) tls: Arc<ClientConfig>,
    tls_name: String,
    pub(super) port: u16,
    headers: String,
}

fn credentials(node: &TestNode, file: &str) -> NodeCredentials {
    let pem = fs::read_to_string(node.data_dir().join("cluster").join(file)).unwrap();
    NodeCredentials::from_pem(pem).unwrap()
}

impl PortClient {
    pub(super) fn anonymous(server: &TestNode) -> Self {
        let tls = pinned_client_config(credentials(server, "node.pem").ca_digest()).unwrap();
        Self { tls, tls_name: "localhost".into(), port: server.api_port, headers: String::new() }
    }

    /// Creates a token that is named after its role.
    pub(super) fn user(server: &TestNode, role: &str) -> Self {
        let token = server.ok(&["access", "add", role, "--role", role]);
        Self { headers: format!("Authorization: Bearer {token}\r\n"), ..Self::anonymous(server) }
    }

    pub(super) fn node(server: &TestNode, caller: &TestNode, file: &str) -> Self {
        let tls = credentials(caller, file).server_client_config().unwrap();
        Self { tls, ..Self::anonymous(server) }
    }

    pub(super) fn for_worker(worker: &TestNode, caller: &TestNode) -> Self {
        let settings = fs::read(worker.data_dir().join("cluster/node.json")).unwrap();
        let settings: serde_json::Value = serde_json::from_slice(&settings).unwrap();
        let tls_name = format!("{}.worker.synod", settings["id"].as_str().unwrap());
        let tls = credentials(caller, "node.pem").node_client_config().unwrap();
        Self { tls, tls_name, ..Self::anonymous(worker) }
    }

    /// Sends a request such as `GET /` without a body. Returns the status and the open connection.
    pub(super) fn open(&self, request: &str) -> (u16, impl Read + use<>) {
        let socket = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let name = self.tls_name.clone().try_into().unwrap();
        let connection = ClientConnection::new(self.tls.clone(), name).unwrap();
        let mut stream = StreamOwned::new(connection, socket);
        let head = format!("{request} HTTP/1.0\r\nHost: localhost\r\n{}\r\n", self.headers);
        stream.write_all(head.as_bytes()).unwrap();
        let mut start = *b"HTTP/1.0 000";
        stream.read_exact(&mut start).unwrap();
        (str::from_utf8(&start[9..]).unwrap().parse().unwrap(), stream)
    }

    #[track_caller]
    pub(super) fn get(&self, path: &str) -> String {
        let (status, stream) = self.open(&format!("GET {path}"));
        assert_eq!(status, 200, "{path}");
        std::io::read_to_string(stream).unwrap()
    }
}
