//! Checks that the permission table covers every method, and every field that names a resource.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};
use serde_json::Value;
use synod_etcd_proto::DESCRIPTORS;

use super::table::{PermissionCase, RequiredPermission, cases};

/// Fields that do not affect authorization.
const EXEMPT_FIELDS: &[&str] = &[
    // Options of reads, compares and writes.
    "limit",
    "revision",
    "sort_order",
    "sort_target",
    "serializable",
    "keys_only",
    "count_only",
    "min_mod_revision",
    "max_mod_revision",
    "min_create_revision",
    "max_create_revision",
    "value",
    "ignore_value",
    "ignore_lease",
    "compare.result",
    "compare.target",
    "compare.version",
    "compare.create_revision",
    "compare.mod_revision",
    "compare.value",
    // This lease is only the operand of a compare.
    "compare.lease",
    // Options that shape the response.
    "create_request.start_revision",
    "create_request.progress_notify",
    "create_request.filters",
    "create_request.prev_kv",
    "create_request.watch_id",
    "create_request.fragment",
    "cancel_request.watch_id",
    "linearizable",
    "memberID",
    "alarm",
    // Proofs of leadership, which are checked against the key.
    "leader.name",
    "leader.rev",
    "Resign/leader.lease",
    // Every user may grant or renew a lease.
    "LeaseGrant/TTL",
    "LeaseGrant/ID",
    "LeaseKeepAlive/ID",
    // Logins and health checks are open to anonymous clients.
    "Authenticate/name",
    "Authenticate/password",
    "service",
];

#[test]
fn table_covers_every_method_and_field() {
    let cases = cases();
    let mut missing = Vec::new();
    for service in DescriptorPool::decode(DESCRIPTORS).unwrap().services() {
        for method in service.methods() {
            let call = format!("{}/{}", service.full_name(), method.name());
            let cases: Vec<_> = cases.iter().filter(|case| case.method == call).collect();
            if cases.is_empty() {
                missing.push(call);
            } else if cases.iter().any(|case| case.required != RequiredPermission::Root) {
                let fields = fields(&method.input());
                let is_exempt = |field: &String| {
                    let full = format!("{}/{field}", method.name());
                    EXEMPT_FIELDS.contains(&&**field) || EXEMPT_FIELDS.contains(&&*full)
                };
                let checked = fields.into_iter().filter(|field| !is_exempt(field));
                missing.extend(
                    checked
                        .filter(|field| !affects_authorization(&cases, field))
                        .map(|field| format!("{call}: {field}")),
                );
            }
        }
    }
    assert!(missing.is_empty(), "missing permission cases: {missing:#?}");
}

/// Returns a request's fields, including nested ones. A transaction's operations are skipped,
/// because they reuse the cases of the standalone methods.
fn fields(message: &MessageDescriptor) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for field in message.fields() {
        match field.kind() {
            Kind::Message(part) if part.name() == "RequestOp" => {
                let kinds: Vec<_> = part.fields().map(|field| field.name().to_owned()).collect();
                let known = ["request_range", "request_put", "request_delete_range", "request_txn"];
                assert_eq!(kinds, known, "the table has cases for each kind of operation");
            }
            Kind::Message(part) => {
                found.extend(fields(&part).iter().map(|inner| format!("{}.{inner}", field.name())));
            }
            _ => {
                found.insert(field.name().to_owned());
            }
        }
    }
    found
}

/// Returns whether two cases differ only in `field`, and require different permissions.
fn affects_authorization(cases: &[&PermissionCase], field: &str) -> bool {
    let cases: Vec<_> = cases.iter().map(|case| (flatten(&case.request), case.required)).collect();
    cases.iter().any(|(one, required)| {
        cases.iter().filter(|(_, other)| other != required).any(|(other, _)| {
            let names: BTreeSet<_> = one.keys().chain(other.keys()).collect();
            let mut changed = names.into_iter().filter(|name| one.get(*name) != other.get(*name));
            changed.next().is_some_and(|name| name == field) && changed.next().is_none()
        })
    })
}

/// Returns the fields that are set in a request, by dotted path.
fn flatten(request: &Value) -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    for (name, value) in request.as_object().into_iter().flatten() {
        let parts = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        for part in parts {
            if part.is_object() {
                found.extend(
                    flatten(part)
                        .into_iter()
                        .map(|(inner, value)| (format!("{name}.{inner}"), value)),
                );
            } else {
                found.insert(name.clone(), part.clone());
            }
        }
    }
    found
}
