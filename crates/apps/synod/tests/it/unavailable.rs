//! Tests the errors for members that have no quorum yet, or are addressed incorrectly.

use synod_base::ClusterId;
use synod_crypto::ClusterCa;
use synod_etcd_proto::etcdserverpb::PutRequest;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::transport::Endpoint;

use crate::as_etcd::issue_certificate;
use crate::home::{TestHome, http_request_to};
use crate::process_cluster::ProcessCluster;

#[test]
fn commands_suggest_endpoint_if_nothing_runs() {
    let home = TestHome::new();
    for args in [&["doctor"][..], &["member", "list"]] {
        let output = home.run(args);
        output.expect_code(5);
        output.expect_stderr("--endpoint URL");
        output.expect_stderr("--data-dir");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_without_quorum_lists_missing_peers() {
    let mut cluster = ProcessCluster::empty();
    let initial_cluster = cluster.initial_cluster(3);
    cluster.start("n1", &["--initial-cluster", &initial_cluster]);
    let missing = format!("{}, {}", cluster.peer_url("n2"), cluster.peer_url("n3"));
    // The order depends on the member ids.
    let reversed = format!("{}, {}", cluster.peer_url("n3"), cluster.peer_url("n2"));
    let lists_missing = |text: &str| text.contains(&missing) || text.contains(&reversed);
    cluster.eventually("n1", "the member reports its status", || cluster.status("n1"));

    let doctor = cluster.synod("n1", &["doctor"]);
    doctor.expect_code(1);
    assert!(lists_missing(&doctor.stdout()), "{}", doctor.stdout());
    let list = cluster.synod("n1", &["member", "list"]);
    list.expect_code(1);
    assert!(lists_missing(&list.stderr()), "{}", list.stderr());
    assert!(list.stdout().contains(&cluster.peer_url("n3")), "{}", list.stdout());
    cluster.synod("n1", &["member", "list", "--local"]).expect_code(0);
    cluster.eventually("n1", "the log lists the missing peers", || {
        let logs = cluster.logs("n1");
        logs.lines().any(|line| line.contains("waiting for") && lists_missing(line)).then_some(())
    });

    // Both requests arrive before there is a quorum, and are served once there is one.
    let url = Endpoint::from_shared(cluster.client_url("n1")).expect("a URL");
    let mut early_client = KvClient::new(url.connect().await.expect("connect to member"));
    let put = PutRequest { key: b"key".to_vec().into(), ..PutRequest::default() };
    let put = tokio::spawn(async move { early_client.put(put).await.map(drop) });
    let address = format!("{}:2379", cluster.address("n1"));
    // Only the admin API's handler rejects the missing body, so a 415 proves that the request was
    // served. Retry on 503: on a busy machine, the quorum can take longer to form than a request
    // waits.
    let addition = std::thread::spawn(move || {
        let mut send = || http_request_to("POST", &address, &address, "/v1/members");
        std::iter::repeat_with(&mut send).find(|response| !matches!(response, Ok((503, _))))
    });
    cluster.start("n2", &["--initial-cluster", &initial_cluster]);
    put.await.expect("no panic").expect("the queued put succeeds");
    let (status, problem) = addition
        .join()
        .expect("no panic")
        .expect("a result other than 503")
        .expect("read response");
    assert!(status == 415 && problem.contains("unsupported-media-type"), "{status} {problem}");
    cluster.wait_until_ready("n1");
    cluster.synod("n1", &["doctor"]).expect_code(0);
}

/// Before it has a quorum, a member prefers HTTP/1.1, so that probes get a response. gRPC clients
/// offer only HTTP/2, and must wait for the quorum.
#[tokio::test(flavor = "multi_thread")]
async fn alpn_separates_probes_from_grpc_clients() {
    let mut cluster = ProcessCluster::empty();
    let (address, file) = (cluster.address("n1"), cluster.path("server.pem"));
    let authority = ClusterCa::create(ClusterId::new(1)).expect("an authority");
    issue_certificate(&authority, 1, std::slice::from_ref(&address), &file);
    let trusted = std::fs::read(&file).expect("read certificate");
    let path = file.to_str().expect("UTF-8 path");
    let url = format!("https://{address}:2379");
    let tls = ["--cert-file", path, "--key-file", path];
    let urls = ["--listen-client-urls", &url, "--advertise-client-urls", &url];
    cluster.start_as_etcd("n1", &["n1", "n2"], &[urls, tls].concat());

    let negotiate = async |offered: &[&str]| {
        let config = synod_crypto::client_config(&trusted, None, offered).expect("a configuration");
        let name = address.clone().try_into().expect("an address is a name");
        let socket = TcpStream::connect((&*address, 2379)).await.ok()?;
        let stream = TlsConnector::from(config).connect(name, socket).await.ok()?;
        stream.get_ref().1.alpn_protocol().map(<[u8]>::to_vec)
    };
    let list = ["member", "list", "--endpoint", &url, "--cacert", path];
    cluster.eventually("n1", "the member reports its status", || {
        (cluster.synod("n1", &list).0.status.code() == Some(1)).then_some(())
    });
    let plain = format!("http://{address}:2379");
    let output = cluster.synod("n1", &["member", "list", "--endpoint", &plain]);
    output.expect_code(2);
    output.expect_stderr(&format!("uses TLS: use {url}"));
    assert_eq!(negotiate(&["h2", "http/1.1"]).await.as_deref(), Some(&b"http/1.1"[..]));
    assert_eq!(negotiate(&["h2"]).await.as_deref(), Some(&b"h2"[..]));

    cluster.start_as_etcd("n2", &["n1", "n2"], &[]);
    cluster.eventually("n1", "there is a quorum", || {
        (cluster.synod("n1", &list).0.status.code() == Some(0)).then_some(())
    });
    let plain = cluster.client_url("n2");
    let list = ["member", "list", "--endpoint", &plain.replace("http", "https"), "--cacert", path];
    let output = cluster.synod("n2", &list);
    output.expect_code(2);
    output.expect_stderr(&format!("uses plain HTTP: use {plain}"));
}
