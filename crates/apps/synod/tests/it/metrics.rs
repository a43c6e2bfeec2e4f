//! Tests metrics from OTLP to the console's charts, and Synod's own series across restarts.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::time::Instant;

use serde_json::{Value, json};
use synod_sys::clock::now_us;

use crate::console::ConsoleLink;
use crate::home::{TestHome, WAIT_TIMEOUT, kill};

const MANIFEST: &str = "app = 'shop'\n[service.web]\nrun = '$TEST_SERVICE'\nports.http = 'auto'\n\
                        [route.site]\nto = 'web'";

/// Sends a request, and returns the body of its successful response.
fn exchange(mut socket: impl Read + Write, request: &str) -> String {
    socket.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    assert_eq!(&response[9..12], "200", "{response}");
    response.split_once("\r\n\r\n").unwrap().1.to_owned()
}

pub(crate) fn admin(home: &TestHome, path: &str) -> String {
    let socket = UnixStream::connect(home.data_dir().join("api.sock")).unwrap();
    exchange(socket, &format!("GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n"))
}

fn series(home: &TestHome, name: &str) -> Vec<Value> {
    let list: Value = admin(home, &format!("/v1/metrics?name={name}")).parse().unwrap();
    list["series"].as_array().unwrap().clone()
}

fn export(home: &TestHome, resources: &[Value]) {
    let variable = |name| home.get("shop.localhost", &format!("/env/SYNOD_{name}")).1;
    let (url, token) = (variable("URL"), variable("TOKEN"));
    let address = url.trim().trim_start_matches("http://");
    let body = json!({ "resourceMetrics": resources }).to_string();
    let request = format!(
        "POST /v1/metrics HTTP/1.0\r\nhost: {address}\r\nauthorization: Bearer {}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        token.trim(),
        body.len()
    );
    exchange(TcpStream::connect(address).unwrap(), &request);
}

/// Returns what one of four workers with identical resources exports, `minute`s after `base_ns`.
fn worker_export(base_ns: u64, worker: u64, minute: u64) -> Vec<Value> {
    let at = |minute: u64| base_ns + minute * 60_000_000_000 + worker * 1_000_000;
    let metric = |name: &str, kind: &str, start_ns: u64, mut point: Value| {
        point["startTimeUnixNano"] = start_ns.to_string().into();
        point["timeUnixNano"] = at(minute).to_string().into();
        let temporality = if name.starts_with("delta") { 1 } else { 2 };
        json!({ "name": name, kind: {
            "dataPoints": [point],
            "aggregationTemporality": temporality,
            "isMonotonic": name != "delta.queue",
        } })
    };
    let value = |value: u64| json!({ "asDouble": value });
    let count = value(9000 * worker + 150 * minute);
    // Half of the values are in (16, 32] and half in (32, 64]. The layouts differ and change.
    let (scale, offset, counts) = if minute > 55 + worker {
        (0, 3, vec![0, 60 * minute, 60 * minute])
    } else {
        (1, 8, vec![30 * minute; 4])
    };
    let exponential = json!({
        "count": 120 * minute, "sum": 4800 * minute, "scale": scale,
        "positive": { "offset": offset, "bucketCounts": counts },
    });
    let quantiles = json!([{ "quantile": 0.9, "value": 20 + worker }]);
    let gone = json!({ "asDouble": 0, "flags": 1 });
    let metrics = [
        metric("orders", "sum", at(0), count.clone()),
        metric("delta.orders", "sum", at(minute - 1), value(150)),
        metric("delta.queue", "sum", at(minute - 1), value(180)),
        metric("pool", "gauge", 0, value(10 + worker)),
        metric("gaps", "sum", at(0), if minute == 56 { gone } else { count.clone() }),
        metric("size", "exponentialHistogram", at(0), exponential),
        metric("pause", "summary", at(0), json!({ "count": minute, "quantileValues": quantiles })),
    ];
    let name = format!("w{worker}");
    let id = json!({ "key": "service.instance.id", "value": { "stringValue": name } });
    let inherited = metric("inherited", "sum", base_ns, count.clone());
    let scoped = metric("scoped", "sum", base_ns, count.clone());
    vec![
        json!({ "scopeMetrics": [{ "metrics": metrics }] }),
        json!({ "scopeMetrics": [{ "metrics": [inherited] }] }),
        json!({ "scopeMetrics": [{ "scope": { "name": name }, "metrics": [scoped] }] }),
        json!({
            "resource": { "attributes": [id] },
            "scopeMetrics": [{ "metrics": [metric("named", "sum", base_ns, count)] }],
        }),
    ]
}

#[test]
fn console_sums_writers_and_scopes() {
    let home = TestHome::new();
    let link = ConsoleLink::find_in(&home.up(&home.manifest("app.toml", MANIFEST)).stderr());
    let (cookie, now_us) = (link.open(), now_us());
    for minute in 50..60 {
        let base_ns = (now_us - 3_600_000_000) * 1000;
        let all = (0..4).flat_map(|worker| worker_export(base_ns, worker, minute));
        export(&home, &Vec::from_iter(all));
    }
    let page = |name: &str| {
        let until_ms = now_us / 1000 - 90_000;
        let request = format!("GET /metrics?app=shop&range=5m&until={until_ms}&name={name}");
        link.request(&request, &[&cookie])
    };
    // The last, mean and highest value of the line.
    let drawn = |name: &str| -> Vec<f64> {
        let number = |cell: &str| cell.split(['<', '/']).next()?.parse().ok();
        page(name).split("<td class=\"n\">").filter_map(number).collect()
    };
    let expected = [
        ("orders", 10.0),
        ("named", 10.0),
        ("scoped", 10.0),
        ("gaps", 10.0),
        ("delta.orders", 10.0),
        ("delta.queue", 12.0),
        ("pool", 46.0),
        ("size&stat=p50", 32.0),
        ("size&stat=rate", 8.0),
        ("pause&stat=p90", 23.0),
    ];
    assert_eq!(
        expected.map(|(name, _)| (name, drawn(name))),
        expected.map(|(name, value)| (name, vec![value; 3]))
    );
    assert!(page("delta.queue").contains("change per second"));
    assert!(page("inherited").contains("several processes share") && drawn("inherited").is_empty());

    let named = series(&home, "named");
    assert_eq!((named.len(), &named[0]["writer"]), (4, &json!("w0")));
    assert_eq!(named[0]["instance"], home.instance("web").0);
    assert_eq!(series(&home, "scoped")[3]["scope"], "w3");
    assert_eq!(series(&home, "gaps")[0]["points"][6].get("value"), None);
}

#[test]
fn service_series_survive_restarts() {
    let home = TestHome::new();
    home.up(&home.manifest("app.toml", MANIFEST));
    let wait_for = |samples: &[(&str, u64)]| {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let line = |(name, value): &(&str, u64)| {
            format!("\nsynod_service_{name}{{app=\"shop\",service=\"web\"}} {value}\n")
        };
        loop {
            let page = admin(&home, "/metrics");
            if samples.iter().all(|sample| page.contains(&line(sample))) {
                return page;
            }
            assert!(Instant::now() < deadline, "no {samples:?} in {page}");
        }
    };
    let page = wait_for(&[("restarts_total", 0), ("request_errors_total", 0)]);
    assert!(page.contains("\nsynod_disk_available_bytes "), "{page}");
    kill(home.instance("web").1, "KILL");
    wait_for(&[("restarts_total", 1), ("instances_ready", 1)]);
    home.run(["restart", "shop/web"]).expect_code(0);
    wait_for(&[("restarts_total", 1), ("instances_ready", 1)]);

    // Each daemon stores a sample when it starts.
    for point_count in [1, 2] {
        home.run(["daemon", "restart"]).expect_code(0);
        wait_for(&[("restarts_total", 0)]);
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let all = series(&home, "synod.service.cpu");
            if matches!(&all[..], [one] if one["points"].get(point_count - 1).is_some()) {
                break;
            }
            assert!(Instant::now() < deadline, "{all:?}");
        }
    }
}
