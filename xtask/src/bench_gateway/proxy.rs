//! Starts the proxies under test with equivalent configurations.
//!
//! Each uses HTTP/1.1 with unlimited keep-alive on both sides, sets `X-Forwarded-For`, has one
//! worker thread, and writes no access log.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use anyhow::Context;

use crate::child::ChildGuard;
use crate::daemon::PrivateDaemon;

/// A running proxy under test.
pub(super) struct BenchProxy {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) pid: u32,
    /// Stops the proxy when dropped.
    _guard: Box<dyn std::any::Any>,
}

/// A temporary directory for configuration files, removed on drop.
pub(super) struct ProxyConfigDir(PathBuf);

impl ProxyConfigDir {
    pub(super) fn new() -> io::Result<Self> {
        let dir = std::env::temp_dir().join(format!("bench-gateway-{}", std::process::id()));
        fs::create_dir_all(&dir)?;
        Ok(Self(dir))
    }

    fn write(&self, name: &str, content: &str) -> io::Result<PathBuf> {
        let file = self.0.join(name);
        fs::write(&file, content)?;
        Ok(file)
    }
}

impl Drop for ProxyConfigDir {
    fn drop(&mut self) {
        // Leftover temporary files are harmless.
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl BenchProxy {
    /// Starts the `request_cost` bench in `role`: as Synod's proxy, or as a baseline relay that
    /// only copies bytes.
    pub(super) fn start_role(
        role: &str,
        request_cost: &Path,
        endpoint: &str,
    ) -> anyhow::Result<Self> {
        let child = ChildGuard::start_and_read(request_cost, &[role, endpoint])?;
        let name = if role == "proxy" { "synod" } else { role };
        Ok(Self {
            name: name.to_owned(),
            address: child.first_line().to_owned(),
            pid: child.id(),
            _guard: Box::new(child),
        })
    }

    /// Starts another build of our proxy for comparison.
    pub(super) fn start_other_build(request_cost: &Path, endpoint: &str) -> anyhow::Result<Self> {
        let other = Self::start_role("proxy", request_cost, endpoint)?;
        Ok(Self { name: "beside".to_owned(), ..other })
    }
}

/// Starts the gateway of a `synod` binary, with its own copy of the endpoint as a service.
pub(super) fn start_installed_gateway(
    config_dir: &ProxyConfigDir,
    synod: &Path,
    request_cost: &Path,
) -> anyhow::Result<BenchProxy> {
    let daemon = PrivateDaemon::new(synod, &config_dir.0)?;
    let manifest = format!(
        "app = 'shop'\n[service.order]\nrun = ['{}', 'upstream']\nports.http = 'auto'\n\
         [route.web]\nto = 'order'\n",
        request_cost.display()
    );
    daemon.up("shop", &manifest, &[])?;
    let ps: serde_json::Value = serde_json::from_str(&daemon.run(&["ps", "--output", "json"])?)?;
    let address = format!("127.0.0.1:{}", ps["gateway_port"]);
    let pid = gateway_pid(daemon.dir()).context("failed to find the gateway's process")?;
    Ok(BenchProxy { name: "binary".to_owned(), address, pid, _guard: Box::new(daemon) })
}

/// Finds the process whose control socket is below `dir`.
fn gateway_pid(dir: &Path) -> Option<u32> {
    let flag = format!("\0--control\0{}/", dir.display());
    let mut processes = fs::read_dir("/proc").ok()?.flatten();
    let gateway = processes.find(|process| {
        fs::read_to_string(process.path().join("cmdline")).is_ok_and(|line| line.contains(&flag))
    })?;
    gateway.file_name().to_str()?.parse().ok()
}

/// Starts nginx as a single process.
pub(super) fn start_nginx(
    config_dir: &ProxyConfigDir,
    program: &Path,
    endpoint: &str,
) -> anyhow::Result<BenchProxy> {
    let address = free_address()?;
    let dir = config_dir.0.display();
    let temp_paths: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|name| format!("{name}_temp_path {dir}/{name};\n"))
        .concat();
    let config = format!(
        "daemon off;
        master_process off;
        worker_processes 1;
        pid {dir}/nginx.pid;
        error_log stderr crit;
        events {{ worker_connections 1024; }}
        http {{
            access_log off;
            {temp_paths}
            tcp_nodelay on;
            keepalive_requests 1000000000;
            upstream endpoint {{
                server {endpoint};
                keepalive 256;
                keepalive_requests 1000000000;
            }}
            server {{
                listen {address};
                location / {{
                    proxy_pass http://endpoint;
                    proxy_http_version 1.1;
                    proxy_set_header Connection \"\";
                    proxy_set_header Host $http_host;
                    proxy_set_header X-Forwarded-For $remote_addr;
                    proxy_set_header X-Forwarded-Proto $scheme;
                    proxy_set_header X-Forwarded-Host $http_host;
                    proxy_pass_header Date;
                }}
            }}
        }}"
    );
    let config = config_dir.write("nginx.conf", &config)?;
    let mut command = Command::new(program);
    command.arg("-p").arg(&config_dir.0).arg("-c").arg(config).args(["-e", "stderr"]);
    start("nginx", &mut command, address)
}

/// Starts Envoy with one worker thread; its main thread is idle. Statistics stay on, because they
/// cannot be disabled.
pub(super) fn start_envoy(
    config_dir: &ProxyConfigDir,
    program: &Path,
    endpoint: &str,
) -> anyhow::Result<BenchProxy> {
    let address = free_address()?;
    let socket = |address: &str| {
        let (host, port) = address.split_once(':').unwrap_or((address, "0"));
        let port = port.parse::<u16>().unwrap_or_default();
        serde_json::json!({ "socket_address": { "address": host, "port_value": port } })
    };
    let typed = |name: &str| format!("type.googleapis.com/envoy.extensions.{name}");
    let route = serde_json::json!({
        "match": { "prefix": "/" },
        "route": { "cluster": "endpoint", "timeout": "30s" },
    });
    let manager = serde_json::json!({
        "@type": typed(
            "filters.network.http_connection_manager.v3.HttpConnectionManager"
        ),
        "stat_prefix": "bench",
        "use_remote_address": true,
        "normalize_path": true,
        "merge_slashes": true,
        "generate_request_id": false,
        "route_config": {
            "virtual_hosts": [{ "name": "all", "domains": ["*"], "routes": [route] }],
        },
        "http_filters": [{
            "name": "envoy.filters.http.router",
            "typed_config": {
                "@type": typed("filters.http.router.v3.Router"),
                "dynamic_stats": false,
            },
        }],
    });
    let config = serde_json::json!({
        "static_resources": {
            "listeners": [{
                "address": socket(&address),
                "filter_chains": [{ "filters": [{
                    "name": "envoy.filters.network.http_connection_manager",
                    "typed_config": manager,
                }]}],
            }],
            "clusters": [{
                "name": "endpoint",
                "type": "STATIC",
                "connect_timeout": "2s",
                "load_assignment": {
                    "cluster_name": "endpoint",
                    "endpoints": [{ "lb_endpoints": [
                        { "endpoint": { "address": socket(endpoint) } },
                    ]}],
                },
            }],
        },
    });
    let config = config_dir.write("envoy.json", &config.to_string())?;
    let mut command = Command::new(program);
    command.arg("-c").arg(config).args(["--concurrency", "1", "--log-level", "error"]);
    // Avoids a conflict with another Envoy on this machine.
    command.arg("--disable-hot-restart");
    start("envoy", &mut command, address)
}

fn start(name: &str, command: &mut Command, address: String) -> anyhow::Result<BenchProxy> {
    let child = ChildGuard::start_and_connect(command, &address)?;
    Ok(BenchProxy { name: name.to_owned(), address, pid: child.id(), _guard: Box::new(child) })
}

/// Returns a currently free address, because neither nginx nor Envoy reports an ephemeral port. If
/// another process takes it in the meantime, the proxy fails to start.
fn free_address() -> anyhow::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").context("no free port")?;
    Ok(listener.local_addr()?.to_string())
}
