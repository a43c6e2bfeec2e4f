//! Translates retries.

use std::time::Duration;

use synod_spec::Retry;

use super::matcher::any_method;
use crate::XdsClientKind;
use crate::proto::{Any, RetryBackOff, RetryHostPredicate, RetryPolicy};

/// The gRPC statuses that xDS can retry, by the HTTP status that they count as.
const GRPC_STATUSES: [(u16, &str); 3] =
    [(500, "internal"), (503, "unavailable"), (504, "deadline-exceeded")];

pub(super) fn policy(retry: Option<&Retry>, kind: XdsClientKind) -> Option<RetryPolicy> {
    let retry = retry.filter(|retry| retry.attempts > 1);
    if kind == XdsClientKind::Grpc {
        return retry.filter(|it| it.methods.iter().any(|method| method == "POST")).map(common);
    }
    let type_name = "envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate";
    let retry_host_predicate = vec![RetryHostPredicate {
        name: "envoy.retry_host_predicates.previous_hosts".into(),
        typed_config: Some(Any::new(type_name, &())),
    }];
    let Some(retry) = retry else {
        // As in the gateway, a request that no instance has received goes to another.
        return Some(RetryPolicy {
            retry_on: "connect-failure,refused-stream,reset-before-request".into(),
            num_retries: Some(2),
            retry_host_predicate,
            ..RetryPolicy::default()
        });
    };
    let common = common(retry);
    Some(RetryPolicy {
        retry_on: format!("reset,retriable-status-codes,{}", common.retry_on),
        per_try_timeout: retry.timeout.map(Into::into),
        retry_host_predicate,
        retriable_status_codes: retry.on.iter().copied().map(u32::from).collect(),
        retriable_request_headers: vec![any_method(&retry.methods)],
        ..common
    })
}

fn common(retry: &Retry) -> RetryPolicy {
    let statuses = GRPC_STATUSES.into_iter().filter(|(status, _)| retry.on.contains(status));
    // Clients reject a delay of zero.
    let backoff = retry.backoff.max(Duration::from_millis(1));
    RetryPolicy {
        retry_on: Vec::from_iter(statuses.map(|(_, name)| name)).join(","),
        num_retries: Some(retry.attempts - 1),
        retry_back_off: Some(RetryBackOff {
            base_interval: Some(backoff.into()),
            max_interval: Some(backoff.saturating_mul(8).into()),
        }),
        ..RetryPolicy::default()
    }
}
