//! Converts health checks.

use serde_json::{Value, json};
use synod_spec::{Probe, ProbeAction, ProbeRole, Service};

use super::{escape, seconds};
use crate::shape::port_numbers;

pub(super) fn render(service: &Service, role: ProbeRole, probe: Option<&Probe>) -> Option<Value> {
    let probe = probe?;
    let ports = port_numbers(service);
    let mut rendered = match &probe.action {
        ProbeAction::Exec { command } => {
            json!({ "exec": { "command": ["sh", "-c", escape(command)] } })
        }
        ProbeAction::ExecArgs { args } => {
            json!({ "exec": { "command": args.iter().map(|word| escape(word)).collect::<Value>() } })
        }
        ProbeAction::Grpc { port, service } => {
            json!({ "grpc": { "port": ports.get(port)?, "service": service } })
        }
        ProbeAction::Http { port, path } => {
            json!({ "httpGet": { "port": ports.get(port)?, "path": path } })
        }
        ProbeAction::Log { .. } => return None,
        ProbeAction::Tcp { port } => json!({ "tcpSocket": { "port": ports.get(port)? } }),
    };
    let (period, failures) = (seconds(probe.interval).max(1), u64::from(probe.failure_threshold));
    let (period, failures) = match role {
        ProbeRole::Live => (seconds(service.health.live_interval()), failures),
        // The kubelet has one period for starting and for healthy Pods. A short one must tolerate
        // a slow response.
        ProbeRole::Ready if probe.explicit_interval(role).is_none() => (2, failures.max(3)),
        ProbeRole::Ready => (period, failures),
        ProbeRole::Start => (period, seconds(probe.grace).div_ceil(period)),
    };
    rendered["periodSeconds"] = period.into();
    rendered["failureThreshold"] = failures.max(1).into();
    rendered["timeoutSeconds"] = seconds(probe.timeout).into();
    if role == ProbeRole::Live && !probe.grace.is_zero() {
        rendered["initialDelaySeconds"] = seconds(probe.grace).into();
    }
    Some(rendered)
}
