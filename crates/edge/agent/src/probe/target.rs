//! Sends a single probe or reload request to an instance.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use regex_lite::Regex;
use synod_http_client::{ProbeError, StatusProbe};
use synod_logs::{LogQuery, LogReader};
use synod_placement::ProbeFailure;
use synod_spec::ProbeAction;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;

use super::mask::SecretMask;
use super::{exec, grpc};
use crate::instance_command::instance_command;
use crate::one_line::one_line;
use crate::process_set::ProcessSet;

/// The longest wait for the body of an error response, which often names the cause.
const BODY_TIMEOUT: Duration = Duration::from_millis(50);
/// The longest wait for the response to a reload request.
const POST_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum length of a quoted response body.
const QUOTE_CHARS_MAX: usize = 120;
/// The same for a reload, whose error often has long paths before the cause.
const RELOAD_QUOTE_CHARS_MAX: usize = 400;

/// A failed probe attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HealthCheckError {
    pub(crate) failure: ProbeFailure,
    /// A one-line description of the failure.
    pub(crate) text: String,
}

/// The instance to probe.
#[derive(Clone, Debug)]
pub(crate) struct ProbeTarget {
    pub(crate) app: String,
    pub(crate) service: String,
    pub(crate) instance: String,
    /// The number of its data directory, if the service has data.
    pub(crate) directory: u32,
    pub(crate) ports: BTreeMap<String, u16>,
    /// The virtual address of a container with a private network.
    pub(crate) address: Option<Ipv4Addr>,
    /// The process id of its shim, from which its processes descend.
    pub(crate) shim_pid: u32,
    pub(crate) started_ms: u64,
    pub(crate) logs: LogReader,
    pub(crate) data_dir: PathBuf,
    /// The marker in the environment of the instance's processes.
    pub(crate) mark: String,
    /// Whether the manifest closes its standard input.
    pub(crate) close_stdin: bool,
    pub(crate) has_secrets: bool,
}

impl ProbeTarget {
    /// Describes the probe for messages.
    pub(crate) fn describe(&self, action: &ProbeAction) -> String {
        match action {
            ProbeAction::Exec { command } => format!("`{command}`"),
            ProbeAction::ExecArgs { args } => format!("`{}`", args.join(" ")),
            ProbeAction::Grpc { port, .. } => {
                format!("gRPC health check on port {}", self.port_label(port))
            }
            ProbeAction::Http { port, path } => {
                format!("GET {path} on port {}", self.port_label(port))
            }
            ProbeAction::Log { pattern } => format!("a line that matches `{pattern}`"),
            ProbeAction::Tcp { port } => format!("a connection to port {}", self.port_label(port)),
        }
    }

    /// Runs the probe once. For a network probe, returns the address at which it reached the
    /// instance.
    pub(crate) async fn probe(
        &self,
        action: &ProbeAction,
    ) -> Result<Option<IpAddr>, HealthCheckError> {
        let result = match action {
            ProbeAction::Exec { command } => {
                let args = ["/bin/sh", "-c", command].map(str::to_owned);
                self.probe_exec(command, &args).await.map(|()| None)
            }
            ProbeAction::ExecArgs { args } => {
                self.probe_exec(&args.join(" "), args).await.map(|()| None)
            }
            ProbeAction::Grpc { port, service } => self.probe_grpc(port, service).await,
            ProbeAction::Http { port, path } => self.probe_http(port, path).await,
            ProbeAction::Log { pattern } => self
                .wait_for_log_line(pattern)
                .await
                .map(|()| None)
                .map_err(HealthCheckError::no_response),
            ProbeAction::Tcp { port } => self.connect(port).await.map(|(_, address)| Some(address)),
        };
        result.map_err(|error| {
            let text = match action {
                ProbeAction::Exec { .. }
                | ProbeAction::ExecArgs { .. }
                | ProbeAction::Log { .. } => error.text,
                _ => format!("{} {}", self.describe(action), error.text),
            };
            HealthCheckError { text: one_line(&text), ..error }
        })
    }

    /// Returns an address at which one of the instance's ports accepts connections.
    pub(crate) async fn find_address(&self) -> Option<IpAddr> {
        for port in self.ports.keys() {
            if let Ok((_, address)) = self.connect(port).await {
                return Some(address);
            }
        }
        None
    }

    /// Returns a port on which the instance listens, unless it listens on an assigned one.
    pub(crate) async fn find_wrong_port(&self) -> Option<u16> {
        let pid = self.shim_pid;
        let listening = spawn_blocking(move || synod_sys::port::listening_ports(pid)).await.ok()?;
        let uses_assigned_port = self.ports.values().any(|port| listening.contains(port));
        listening.first().copied().filter(|_| !uses_assigned_port)
    }

    /// Waits until the instance logs a line that matches `pattern`.
    pub(crate) async fn wait_for_log_line(&self, pattern: &str) -> Result<(), String> {
        let regex = Regex::new(pattern).map_err(|error| format!("`{pattern}`: {error}"))?;
        let query = LogQuery {
            services: vec![self.service.clone()],
            // Filter by instance instead of time, because the clock may have been set back.
            instance: Some(self.instance.clone()),
            follow: true,
            // The matching line may be printed in several parts.
            whole_lines: true,
            ..LogQuery::new(&self.app)
        };
        let to_error = |error: std::io::Error| format!("failed to read the log: {error}");
        let mut lines = self.logs.query(query).map_err(to_error)?;
        while let Some(line) = lines.next().await.map_err(to_error)? {
            if [Some(&line.text), line.raw.as_ref()]
                .into_iter()
                .flatten()
                .any(|text| regex.is_match(text))
            {
                return Ok(());
            }
        }
        pending().await
    }

    async fn probe_exec(&self, command: &str, args: &[String]) -> Result<(), HealthCheckError> {
        let (data_dir, app) = (self.data_dir.clone(), self.app.clone());
        let instance = self.instance.clone();
        let program = args.first().cloned().unwrap_or_default();
        // This blocking work finishes on its own, so `Tasks` need not track or cancel it.
        let process =
            spawn_blocking(move || instance_command(&data_dir, &app, &instance, program)).await;
        let process = process.unwrap_or_else(|error| Err(error.into()));
        let to_error =
            |error| HealthCheckError::no_response(format!("failed to run `{command}`: {error}"));
        let mut process = process.map_err(to_error)?;
        process.args(args.iter().skip(1));
        ProcessSet::mark_probe(&self.mark, &mut process);
        self.mask_failure(exec::run(command, process).await).await
    }

    async fn mask_failure(
        &self,
        result: Result<(), HealthCheckError>,
    ) -> Result<(), HealthCheckError> {
        let Err(HealthCheckError { failure, text }) = result else { return Ok(()) };
        Err(HealthCheckError { failure, text: self.mask(text).await })
    }

    /// Hides environment values, which may be secret, in the output of the instance or a probe.
    async fn mask(&self, output: String) -> String {
        let (data_dir, app) = (self.data_dir.clone(), self.app.clone());
        let instance = self.instance.clone();
        let has_secrets = self.has_secrets;
        let mask = move || {
            SecretMask::load(&data_dir, &app, &instance, has_secrets)
                .map(|mask| mask.apply(&output))
        };
        let masked = spawn_blocking(mask).await.unwrap_or_else(|error| Err(error.into()));
        masked.unwrap_or_else(|error| {
            format!("(output hidden: cannot read the instance's environment: {})", error.kind())
        })
    }

    /// Formats the start of a response body, to be appended after the status code.
    async fn quote_body(&self, body: &str, chars_max: usize) -> String {
        let Some(line) = body.trim().lines().next() else { return String::new() };
        // Mask first: a value that is cut in half would not be found.
        let line = self.mask(line.to_owned()).await;
        let quoted: String = line.chars().take(chars_max).collect();
        format!(": {quoted}")
    }

    async fn probe_grpc(
        &self,
        port: &str,
        service: &str,
    ) -> Result<Option<IpAddr>, HealthCheckError> {
        let (stream, address) = self.connect(port).await?;
        let number = self.ports.get(port).copied().unwrap_or_default();
        self.mask_failure(grpc::check(stream, number, service).await).await?;
        Ok(Some(address))
    }

    async fn probe_http(&self, port: &str, path: &str) -> Result<Option<IpAddr>, HealthCheckError> {
        self.request("GET", port, path, &[("user-agent", "synod-probe")], 200..400).await.map(Some)
    }

    /// Sends a reload request. The error is masked, like that of a probe.
    pub(crate) async fn post(&self, port: &str, path: &str) -> Result<(), String> {
        // Spring's actuator endpoints consume only JSON.
        let headers = [
            ("user-agent", "synod-reload"),
            ("content-type", "application/json"),
            ("content-length", "0"),
        ];
        let request = self.request("POST", port, path, &headers, 200..300);
        let problem = match tokio::time::timeout(POST_TIMEOUT, request).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) => error.text,
            Err(_) => format!("got no response within {POST_TIMEOUT:?}"),
        };
        Err(format!("POST {path} on port {} {problem}", self.port_label(port)))
    }

    async fn request(
        &self,
        method: &str,
        port: &str,
        path: &str,
        headers: &[(&str, &str)],
        successful: Range<u16>,
    ) -> Result<IpAddr, HealthCheckError> {
        let (stream, address) = self.connect(port).await?;
        let host = format!("localhost:{}", self.ports.get(port).copied().unwrap_or_default());
        let traceparent = super::unsampled_traceparent();
        let common = [("host", &*host), ("accept", "*/*"), ("traceparent", &traceparent)];
        let response = StatusProbe::send(stream, method, path, &[&common, headers].concat()).await;
        let response = response.map_err(|error| match error {
            // A server that has too many connections closes some without a response.
            ProbeError::Closed => HealthCheckError::no_response("got no HTTP response".into()),
            ProbeError::Io(error) => HealthCheckError::no_response(format!("failed: {error}")),
            ProbeError::NotHttp => HealthCheckError::unhealthy("got no HTTP response".into()),
        })?;
        let status = response.status;
        if successful.contains(&status) {
            return Ok(address);
        }
        let chars_max = if method == "POST" { RELOAD_QUOTE_CHARS_MAX } else { QUOTE_CHARS_MAX };
        let quote = self.quote_body(&response.body_start(BODY_TIMEOUT).await, chars_max).await;
        Err(HealthCheckError::unhealthy(format!("returned {status}{quote}")))
    }

    /// Connects over IPv4, then IPv6. Many development servers listen only on `::1`, where browsers
    /// find them as `localhost`.
    async fn connect(&self, port: &str) -> Result<(TcpStream, IpAddr), HealthCheckError> {
        let number = self.ports.get(port).copied().unwrap_or_default();
        let mut refused = false;
        let ipv4 = IpAddr::from(self.address.unwrap_or(Ipv4Addr::LOCALHOST));
        let ipv6 = self.address.is_none().then_some(Ipv6Addr::LOCALHOST.into());
        for address in [ipv4].into_iter().chain(ipv6) {
            match synod_netns::connect((address, number).into()).await {
                // Without a listener, the kernel may connect a socket to itself.
                Ok(stream) if stream.local_addr().ok() != stream.peer_addr().ok() => {
                    return Ok((stream, address));
                }
                Err(error) if error.kind() != io::ErrorKind::ConnectionRefused => {
                    // If IPv4 was refused, treat unavailable IPv6 as refused too.
                    if !refused {
                        return Err(HealthCheckError::no_response(format!("failed: {error}")));
                    }
                }
                _ => refused = true,
            }
        }
        let text = "failed: connection refused".to_owned();
        Err(HealthCheckError { failure: ProbeFailure::Refused, text })
    }

    fn port_label(&self, port: &str) -> String {
        self.ports.get(port).map_or_else(|| port.to_owned(), u16::to_string)
    }
}

impl HealthCheckError {
    /// Creates the error for an instance that responded but is unhealthy.
    pub(super) fn unhealthy(text: String) -> Self {
        Self { failure: ProbeFailure::Unhealthy, text }
    }

    /// Creates the error for a probe that got no response or could not be run.
    pub(super) fn no_response(text: String) -> Self {
        Self { failure: ProbeFailure::NoResponse, text }
    }
}
