//! A scriptable HTTP service for the end-to-end tests. It listens on `PORT`.
//!
//! Arguments:
//!
//! - `ready-after=MS`, `never-ready`: `/healthz` returns 503 for that long, or always.
//! - `exit=CODE`, `done`: exits immediately.
//! - `exit-after=MS`: exits with code 3 after the delay.
//! - `say=TEXT`: prints a line at startup.
//!
//! Routes:
//!
//! - `/env/NAME`, `/pid`: returns the variable or the process id.
//! - `/mode`: returns the variable `MODE`, with status 500 if it contains `bad`.
//! - `/slow/MS`: responds after the delay.
//! - `/exit/CODE`: exits.
//! - `/fetch/NAME`: fetches the URL in the variable `NAME`.

use std::env;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::exit;
use std::thread;
use std::time::{Duration, Instant};

struct ReadinessConfig {
    never_ready: bool,
    ready_after: Duration,
    start: Instant,
}

fn main() {
    let mut config =
        ReadinessConfig { never_ready: false, ready_after: Duration::ZERO, start: Instant::now() };
    for word in env::args().skip(1) {
        let (option, value) = word.split_once('=').unwrap_or((&word, ""));
        match option {
            "exit" => exit(number(value)),
            "exit-after" => {
                let after = Duration::from_millis(number(value));
                thread::spawn(move || {
                    thread::sleep(after);
                    exit(3);
                });
            }
            "never-ready" => config.never_ready = true,
            "ready-after" => config.ready_after = Duration::from_millis(number(value)),
            "say" => println!("{value}"),
            "done" => return,
            _ => exit(64),
        }
    }
    let port = env::var("PORT").expect("PORT is set");
    let listener = TcpListener::bind(format!("127.0.0.1:{port}")).expect("PORT is free");
    println!("{{\"level\":\"info\",\"msg\":\"listening\",\"port\":{port}}}");
    thread::scope(|scope| {
        for stream in listener.incoming().flatten() {
            scope.spawn(|| serve(stream, &config));
        }
    });
}

fn number<T: std::str::FromStr>(text: &str) -> T {
    text.parse().unwrap_or_else(|_| exit(64))
}

fn serve(stream: TcpStream, config: &ReadinessConfig) {
    let mut reader = BufReader::new(stream);
    while let Some(StubRequest { path, wants_close }) = read_request(&mut reader) {
        let (status, body) = respond(&path, config);
        let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        if reader.get_mut().write_all(head.as_bytes()).is_err() || wants_close {
            return;
        }
    }
}

struct StubRequest {
    path: String,
    /// Whether the client wants the connection closed.
    wants_close: bool,
}

fn read_request(reader: &mut BufReader<TcpStream>) -> Option<StubRequest> {
    let mut first = String::new();
    reader.read_line(&mut first).ok().filter(|read| *read > 0)?;
    let mut length = 0;
    let mut wants_close = false;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok().filter(|read| *read > 0)?;
        let line = line.trim_end().to_ascii_lowercase();
        if line.is_empty() {
            break;
        }
        wants_close |= line == "connection: close";
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse().ok()?;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    first.split(' ').nth(1).map(|path| StubRequest { path: path.to_owned(), wants_close })
}

fn respond(path: &str, config: &ReadinessConfig) -> (&'static str, String) {
    let mut words = path.trim_start_matches('/').splitn(2, '/');
    let (word, value) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    match word {
        "healthz" if config.never_ready || config.start.elapsed() < config.ready_after => {
            ("503 Service Unavailable", "not yet".into())
        }
        "healthz" => ("200 OK", "fine".into()),
        "env" => match env::var(value) {
            Ok(value) => ("200 OK", value),
            Err(_) => ("404 Not Found", String::new()),
        },
        "mode" => match env::var("MODE").unwrap_or_default() {
            mode if mode.contains("bad") => ("500 Internal Server Error", mode),
            mode => ("200 OK", mode),
        },
        "pid" => ("200 OK", std::process::id().to_string()),
        "slow" => {
            thread::sleep(Duration::from_millis(number(value)));
            ("200 OK", "at last".into())
        }
        "exit" => exit(number(value)),
        "fetch" => match env::var(value).ok().and_then(|url| fetch(&url)) {
            Some(response) => ("200 OK", response),
            None => ("502 Bad Gateway", String::new()),
        },
        _ => ("200 OK", format!("{path} of {}", env::var("SYNOD_SERVICE").unwrap_or_default())),
    }
}

fn fetch(url: &str) -> Option<String> {
    let rest = url.strip_prefix("http://")?;
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let mut stream = TcpStream::connect(host).ok()?;
    write!(stream, "GET /{path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    response.split_once("\r\n\r\n").map(|(_, body)| body.to_owned())
}
