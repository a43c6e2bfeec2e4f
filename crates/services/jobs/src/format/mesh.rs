//! The serialization of an app's mesh settings.

use std::collections::BTreeMap;

use synod_mesh::RetiredRule;
use synod_spec::{AllowRule, EgressRule, Mesh, MeshMode};

use super::{fields, words};

fields!(Mesh { mode: MeshMode } optional {
    allow: BTreeMap<String, Vec<AllowRule>>,
    egress: BTreeMap<String, Vec<EgressRule>>,
});

words!(MeshMode { Audit = "audit", Enforce = "enforce" });

fields!(AllowRule { caller: String } optional {
    port: Option<String>,
    methods: Vec<String>,
    path: Option<String>,
});

fields!(RetiredRule { target: String, rule: AllowRule } optional { version: Option<String> });

fields!(EgressRule { host: String } optional { port: Option<u16> });
