use kube::Config;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::WatchEvent::{Changed, Deleted, Failed, Listed, Resumed};
use super::*;

/// A response that never continues after its head.
const SILENT: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";

/// Answers one request with each response. The task returns the requests' heads.
async fn serve(responses: Vec<String>) -> (Config, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = Config::new(format!("http://{}", listener.local_addr().unwrap()).parse().unwrap());
    let server = tokio::spawn(async move {
        let (mut heads, mut open) = (Vec::new(), Vec::new());
        for response in responses {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            heads.push(head);
            stream.write_all(response.as_bytes()).await.unwrap();
            open.extend((response == SILENT).then_some(stream));
        }
        heads
    });
    (config, server)
}

fn watcher(config: Config) -> Watcher {
    Watcher::new(KubeClient::new(config).unwrap(), ObjectKind::Pod, ("labelSelector", "a".into()))
}

fn response(status: &str, lines: &[Value]) -> String {
    let body: String = lines.iter().map(|line| line.to_string() + "\n").collect();
    format!("HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{body}")
}

fn object(version: u32) -> Value {
    json!({"metadata": {"resourceVersion": version.to_string()}})
}

fn page(version: u32, token: &str) -> String {
    let mut page = object(version);
    page["metadata"]["continue"] = token.into();
    page["items"] = json!([object(version)]);
    response("200 OK", &[page])
}

fn events(events: &[(&str, u32)]) -> String {
    let lines = events.iter().map(|(kind, at)| json!({"type": kind, "object": object(*at)}));
    response("200 OK", &lines.collect::<Vec<_>>())
}

fn version(object: &Value) -> u32 {
    resource_version(object).unwrap().parse().unwrap()
}

#[tokio::test]
async fn joins_pages_and_resumes_from_bookmark() {
    let first = events(&[("ADDED", 3), ("BOOKMARK", 7)]);
    let (config, server) =
        serve(vec![page(1, "more"), page(2, ""), first, events(&[("DELETED", 8)])]).await;
    let mut watcher = watcher(config);
    for expected in [Listed(vec![1, 2]), Changed(3), Deleted(8)] {
        assert_eq!(watcher.next(version).await, expected);
    }
    let heads = server.await.unwrap();
    for (head, part) in heads.iter().zip(["continue= ", "continue=more", "Version=2", "Version=7"])
    {
        assert!(head.contains(part), "{head}");
    }
}

#[tokio::test]
async fn lists_again_after_gone_as_status_event_or_page() {
    let status = json!({"kind": "Status", "code": 410, "message": "too old"});
    let event = response("200 OK", &[json!({"type": "ERROR", "object": status})]);
    let gone = response("410 Gone", &[status]);
    let script =
        vec![page(1, ""), gone.clone(), page(2, ""), event, page(3, "more"), gone, page(4, "")];
    let mut watcher = watcher(serve(script).await.0);
    for expected in [1, 2, 4] {
        assert_eq!(watcher.next(version).await, Listed(vec![expected]));
    }
}

#[tokio::test]
async fn waits_for_retry_after() {
    let throttled = response("429 Too Many Requests\r\nretry-after: 1", &[]);
    let mut watcher = watcher(serve(vec![page(1, ""), throttled, events(&[("ADDED", 2)])]).await.0);
    watcher.next(version).await;
    let start = Instant::now();
    assert_eq!(watcher.next(version).await, Changed(2));
    assert!(start.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn resumes_after_silence_and_broken_connections() {
    let truncated = format!("{SILENT}5\r\n{{\"typ\r\n");
    for broken in [SILENT, "", &truncated] {
        let (config, server) =
            serve(vec![page(1, ""), broken.into(), events(&[("MODIFIED", 2)])]).await;
        let mut watcher = watcher(config);
        watcher.next(version).await;
        if broken == SILENT {
            watcher.open("1").await.unwrap();
            watcher.silence_max = Duration::from_millis(10);
        }
        assert!(matches!(watcher.next(version).await, Failed(KubeError::Transport(_))));
        watcher.silence_max = SILENCE_MAX;
        assert_eq!(watcher.next(version).await, Resumed);
        assert_eq!(watcher.next(version).await, Changed(2));
        assert!(server.await.unwrap()[2].contains("resourceVersion=1 "));
    }
}

#[tokio::test]
#[ignore = "takes a minute, because `kube` caches the token by the wall clock"]
async fn uses_rotated_token() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "old").unwrap();
    let mut script = vec![page(1, "")];
    // The backoff spreads these over a minute.
    script.extend(vec![response("401 Unauthorized", &[]); 34]);
    script.push(events(&[("ADDED", 2)]));
    let (mut config, server) = serve(script).await;
    config.auth_info.token_file = Some(file.path().display().to_string());
    let mut watcher = watcher(config);
    std::fs::write(&file, "new").unwrap();
    while watcher.next(version).await != Changed(2) {}
    let heads = server.await.unwrap();
    assert!(heads[0].contains("Bearer old") && heads[35].contains("Bearer new"));
}
