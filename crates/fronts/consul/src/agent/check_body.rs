//! A check in a registration.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use synod_catalog::{CatalogCheck, CheckStatus};
use synod_checks::{CheckDefinition, CheckKind, HttpTarget, Probe, ProbeTarget, Thresholds};

use super::{AgentResult, first_set, refuse};
use crate::duration::GoDuration;
use crate::error::ConsulError;
use crate::wire::check_scopes;

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
const DEREGISTER_AFTER_MIN: Duration = Duration::from_secs(60);
const OUTPUT_BYTES_MAX: usize = 4096;

#[derive(Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub(super) struct CheckBody {
    id: String,
    check_id: String,
    pub(super) name: String,
    pub(super) service_id: String,
    status: String,
    notes: String,
    http: String,
    method: String,
    header: BTreeMap<String, Vec<String>>,
    body: String,
    disable_redirects: bool,
    tcp: String,
    tcp_use_tls: bool,
    grpc: String,
    grpc_use_tls: bool,
    tls_server_name: String,
    tls_skip_verify: bool,
    ttl: GoDuration,
    alias_node: String,
    alias_service: String,
    interval: GoDuration,
    timeout: GoDuration,
    success_before_passing: u32,
    failures_before_warning: u32,
    failures_before_critical: u32,
    deregister_critical_service_after: GoDuration,
    output_max_size: usize,
    // Ignored.
    token: String,
    shell: String,
    h2ping_use_tls: bool,
    // Refused.
    args: Value,
    script: Value,
    script_args: Value,
    docker_container_id: Value,
    udp: Value,
    h2ping: Value,
    os_service: Value,
    namespace: String,
    partition: String,
}

pub(super) type ParsedCheck = (CatalogCheck, CheckDefinition);

impl CheckBody {
    pub(super) fn parse(
        &self,
        service_id: &str,
        default_id: &str,
        default_name: &str,
    ) -> AgentResult<ParsedCheck> {
        refuse(
            "script or Docker checks",
            &[&self.args, &self.script, &self.script_args, &self.docker_container_id],
        )?;
        refuse("UDP, H2PING or OS service checks", &[&self.udp, &self.h2ping, &self.os_service])?;
        check_scopes(&[&self.namespace, &self.partition])?;
        let id = first_set([&self.id, &self.check_id, default_id]);
        let kind = self.kind().map_err(|problem| {
            ConsulError::bad_request(format!("Invalid check: {problem} (check {id:?})"))
        })?;
        let display =
            |duration| nonzero(duration).map(|_| duration.to_string()).unwrap_or_default();
        let check = CatalogCheck {
            id,
            name: first_set([&self.name, default_name]),
            status: parse_status(&first_set([&self.status, "critical"]))?,
            notes: self.notes.clone(),
            service_id: service_id.into(),
            kind: kind.name().into(),
            interval: display(self.interval),
            timeout: display(self.timeout),
            ..CatalogCheck::default()
        };
        let deregister_after = nonzero(self.deregister_critical_service_after)
            .filter(|_| !service_id.is_empty())
            .map(|after| after.max(DEREGISTER_AFTER_MIN));
        let output_bytes_max = match self.output_max_size {
            size @ 1..OUTPUT_BYTES_MAX => size,
            _ => OUTPUT_BYTES_MAX,
        };
        Ok((check, CheckDefinition { kind, deregister_after, output_bytes_max }))
    }

    fn kind(&self) -> Result<CheckKind, String> {
        let mut kinds = Vec::from_iter(nonzero(self.ttl).map(CheckKind::Ttl));
        if !self.alias_node.is_empty() || !self.alias_service.is_empty() {
            kinds.push(CheckKind::Alias {
                node: self.alias_node.clone(),
                service_id: self.alias_service.clone(),
            });
        }
        if !self.http.is_empty() {
            let headers = self.header.iter().flat_map(|(name, values)| {
                values.iter().map(|value| (name.clone(), value.clone()))
            });
            kinds.push(self.probe(ProbeTarget::Http(HttpTarget {
                url: self.http.clone(),
                method: first_set([&self.method, "GET"]),
                headers: headers.collect(),
                body: self.body.clone(),
                follow_redirects: !self.disable_redirects,
            }))?);
        }
        if !self.tcp.is_empty() {
            kinds.push(
                self.probe(ProbeTarget::Tcp { address: self.tcp.clone(), tls: self.tcp_use_tls })?,
            );
        }
        if !self.grpc.is_empty() {
            let (address, service) = self.grpc.split_once('/').unwrap_or((&self.grpc, ""));
            kinds.push(self.probe(ProbeTarget::Grpc {
                address: address.into(),
                service: service.into(),
                tls: self.grpc_use_tls,
            })?);
        }
        let [kind] =
            kinds.try_into().map_err(|_| "set exactly one of HTTP, TCP, GRPC, TTL and an alias")?;
        Ok(kind)
    }

    fn probe(&self, target: ProbeTarget) -> Result<CheckKind, String> {
        target.validate()?;
        let interval =
            nonzero(self.interval).ok_or("Interval must be > 0 for HTTP, TCP or gRPC checks")?;
        let critical = self.failures_before_critical;
        let warning = match self.failures_before_warning {
            0 => critical,
            warning if warning <= critical => warning,
            _ => {
                return Err(
                    "FailuresBeforeWarning can't be higher than FailuresBeforeCritical".into()
                );
            }
        };
        Ok(CheckKind::Probe(Box::new(Probe {
            target,
            interval: interval.max(INTERVAL_MIN),
            timeout: nonzero(self.timeout).unwrap_or(TIMEOUT_DEFAULT),
            thresholds: Thresholds { passing: self.success_before_passing, warning, critical },
            tls_server_name: Some(self.tls_server_name.clone()).filter(|name| !name.is_empty()),
            tls_skip_verify: self.tls_skip_verify,
        })))
    }
}

pub(super) fn parse_status(text: &str) -> AgentResult<CheckStatus> {
    CheckStatus::parse(text).ok_or_else(|| {
        ConsulError::bad_request(format!(
            "Invalid check status: '{text}'; use passing, warning or critical"
        ))
    })
}

fn nonzero(GoDuration(duration): GoDuration) -> Option<Duration> {
    (!duration.is_zero()).then_some(duration)
}
