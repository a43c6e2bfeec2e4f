//! Tests binding and inheriting listeners.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use synod_serve::{BindError, FrontListener};

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("read metadata").permissions().mode() & 0o777
}

#[tokio::test]
async fn unix_socket_is_private() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let path = dir.path().join("own/api.sock");
    drop(FrontListener::unix(&path).expect("bind socket"));
    assert_eq!((mode(&path), mode(&dir.path().join("own"))), (0o600, 0o700));
    FrontListener::unix(&path).expect("replace stale socket");
    let long = dir.path().join("own").join("x".repeat(120));
    let error = FrontListener::unix(&long).expect_err("a path of more than 107 bytes");
    assert!(error.to_string().contains("cannot listen on"), "{error}");
}

#[tokio::test]
async fn rejects_insecure_directory() {
    let dir = tempfile::tempdir().expect("create temp dir");
    let open = dir.path().join("open");
    fs::create_dir(&open).expect("create directory");
    fs::set_permissions(&open, fs::Permissions::from_mode(0o750)).expect("set permissions");
    let error =
        FrontListener::unix(&open.join("api.sock")).expect_err("the directory is not private");
    assert!(matches!(error, BindError::InsecureDirectory { mode: 0o750, .. }), "{error}");
    assert!(error.to_string().contains("make it 0700"), "{error}");
}

#[tokio::test]
async fn bind_error_names_address() {
    let first = FrontListener::tcp(([127, 0, 0, 1], 0).into()).await.expect("bind port");
    let address = first.address().expect("a TCP listener has an address");
    let error = FrontListener::tcp(address).await.expect_err("the port is taken");
    assert!(error.to_string().contains(&address.to_string()), "{error}");
}

#[tokio::test]
async fn inherits_tcp_and_unix_listeners() {
    let tcp = std::net::TcpListener::bind("127.0.0.1:0").expect("bind port");
    let address = tcp.local_addr().expect("read address");
    let tcp = FrontListener::inherited(tcp.into()).expect("inherit listener");
    assert_eq!(tcp.address(), Some(address));
    let dir = tempfile::tempdir().expect("create temp dir");
    let unix = std::os::unix::net::UnixListener::bind(dir.path().join("a.sock"));
    let unix =
        FrontListener::inherited(unix.expect("bind socket").into()).expect("inherit listener");
    assert_eq!(unix.address(), None);
    let file = fs::File::open(dir.path()).expect("open directory");
    FrontListener::inherited(file.into()).expect_err("a directory is not a socket");
}
