//! `synod test --saga`: checks that a saga's steps are safe to repeat.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Result;
use serde_json::value::RawValue;
use synod_api::ServiceUrls;
use synod_caller::ServiceClient;
use synod_client::AdminClient;
use synod_operation::{Failure, FailureKind};
use synod_rehearsal::compare_bodies;
use synod_sagas::{IdMismatch, IdempotencyReport, check_idempotency, http_transport};
use synod_spec::{App, Listener, SagaAction, SagaSpec};
use synod_term::Terminal;
use synod_text::did_you_mean;

/// The value of `--saga`: a saga's name and input.
#[derive(Clone, Debug)]
pub(super) struct SagaArg {
    name: String,
    input: Box<RawValue>,
}

impl std::str::FromStr for SagaArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, input) = text.split_once('=').unwrap_or((text, "null"));
        let input = serde_json::from_str(input).map_err(|error| {
            format!("expected JSON after the first `=`, as in checkout='{{\"total\":9}}': {error}")
        })?;
        Ok(Self { name: name.to_owned(), input })
    }
}

/// Looks up each saga in the manifest, and pairs it with its input.
pub(super) fn resolve(app: &App, args: &[SagaArg]) -> Result<Vec<(SagaSpec, Box<RawValue>)>> {
    let find = |SagaArg { name, input }: &SagaArg| match app.sagas.get(name) {
        Some(saga) => Ok((saga.clone(), input.clone())),
        None => {
            let suggestion = did_you_mean(name, app.sagas.keys().map(String::as_str));
            let message = format!("{} has no saga {name:?}{suggestion}", app.name);
            Err(Failure::new(FailureKind::NotFound, message).into())
        }
    };
    args.iter().map(find).collect()
}

/// Runs the sagas and prints the steps that are unsafe to repeat. Returns whether all are safe.
pub(super) async fn check_all(
    client: &AdminClient,
    terminal: &Terminal,
    app: &str,
    sagas: Vec<(SagaSpec, Box<RawValue>)>,
) -> Result<bool> {
    let service_addresses = socket_addresses(&client.addresses(app).await);
    let address = move |_: &str, to: &Listener| {
        service_addresses.get(&(to.service.clone(), to.port.clone())).copied()
    };
    let transport = http_transport(ServiceClient::new(Arc::new(address)));
    let mut all_safe = true;
    terminal.info("the services really execute these steps, on their current data");
    for (saga, input) in sagas {
        let name = saga.name.clone();
        let nested = saga.steps.iter().filter_map(|step| match &step.action {
            SagaAction::Saga(nested) => {
                Some(format!("{name}: {} is tested by --saga {nested}", step.name))
            }
            _ => None,
        });
        nested.for_each(|line| terminal.info(&line));
        if !saga.steps.iter().any(|step| matches!(step.action, SagaAction::Call(_))) {
            terminal.print(&format!("{name}: no step calls a service, so nothing was tested"))?;
            continue;
        }
        let steps_with_undo: Vec<String> = saga
            .steps
            .iter()
            .filter(|step| matches!(step.action, SagaAction::Call(_)) && step.undo.is_some())
            .map(|step| step.name.clone())
            .collect();
        let IdempotencyReport { violations, steps_without_id, failed_step: failed } =
            check_idempotency(app, saga, input, Arc::clone(&transport), find_id_mismatch).await;
        for (step, problem) in &violations {
            terminal.print(&format!("{name}: {step} {problem}"))?;
        }
        if let Some((step, reason)) = &failed {
            terminal.print(&format!("{name}: {step} cannot be tested: {reason}"))?;
            terminal.info(&format!("pass an input that all steps accept: --saga {name}='{{…}}'"));
        }
        if violations.is_empty() && failed.is_none() {
            let text = "each step took effect once when it was repeated, sent late, or sent after its \
                 undo";
            terminal.print(&format!("{name}: {text}"))?;
        }
        if !steps_without_id.is_empty() {
            let steps = steps_without_id.join(" and ");
            terminal.print(&format!(
                "{name}: the responses of {steps} contain no id, so only their status was \
                 compared and duplicate work cannot be detected; return the id of the created \
                 object"
            ))?;
        }
        if !steps_with_undo.is_empty() && failed.is_none() {
            let steps = steps_with_undo.join(" and ");
            terminal.print(&format!(
                "{name}: the undo of {steps} was not verified: only its status was checked, so \
                 check in the service's data that a repeated undo changes nothing"
            ))?;
        }
        all_safe &= violations.is_empty() && failed.is_none();
    }
    Ok(all_safe)
}

fn socket_addresses(urls: &ServiceUrls) -> BTreeMap<(String, String), SocketAddr> {
    let ports = urls.iter().flat_map(|(service, ports)| {
        ports.iter().filter_map(move |(port, url)| {
            let (_, address) = url.split_once("://")?;
            Some(((service.clone(), port.clone()), address.parse().ok()?))
        })
    });
    ports.collect()
}

fn find_id_mismatch(first: &[u8], second: &[u8]) -> Option<IdMismatch> {
    let difference = compare_bodies(first, second)?;
    Some(IdMismatch { field: difference.field, first: difference.first, second: difference.second })
}
