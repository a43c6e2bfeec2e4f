//! Validates policies against the schemas of Istio, Linkerd and Kubernetes.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use boon::{Compiler, SchemaIndex, Schemas};
use serde_json::{Value, json};
use synod_k8s::ObjectKind;

struct PolicySchemas {
    compiled: Schemas,
    /// The resource name and the schema, by API version and kind.
    kinds: BTreeMap<String, (Value, SchemaIndex)>,
}

static SCHEMAS: LazyLock<PolicySchemas> = LazyLock::new(|| {
    let text = include_str!("../../testdata/policy-schemas.json");
    let (mut compiler, mut compiled, mut kinds) =
        (Compiler::new(), Schemas::new(), BTreeMap::new());
    for (key, mut entry) in serde_json::from_str::<BTreeMap<String, Value>>(text).unwrap() {
        let url = format!("file:///{}.json", kinds.len());
        forbid_unknown_fields(&mut entry["spec"]);
        compiler.add_resource(&url, entry["spec"].take()).unwrap();
        let index = compiler.compile(&url, &mut compiled).unwrap();
        kinds.insert(key, (entry["resource"].take(), index));
    }
    PolicySchemas { compiled, kinds }
});

fn forbid_unknown_fields(schema: &mut Value) {
    for keyword in ["additionalProperties", "items"] {
        schema.get_mut(keyword).into_iter().for_each(forbid_unknown_fields);
    }
    if let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) {
        properties.values_mut().for_each(forbid_unknown_fields);
        schema["additionalProperties"] = false.into();
    }
}

pub(crate) fn validate(object: &Value) -> Result<(), String> {
    let kind = ObjectKind::of(object).ok_or("unknown kind")?;
    assert_eq!(
        (&object["apiVersion"], &object["kind"]),
        (&json!(kind.api_version()), &json!(kind.to_string()))
    );
    assert_eq!(object.as_object().unwrap().len(), 4, "{object}");
    let (resource, index) = &SCHEMAS.kinds[&format!("{} {kind}", kind.api_version())];
    assert_eq!(*resource, kind.resource());
    SCHEMAS.compiled.validate(&object["spec"], *index).map_err(|error| format!("{error:#}"))
}

#[test]
fn rejects_unknown_fields_and_wrong_values() {
    let policy = |rule: Value| {
        let (version, kind) = ("security.istio.io/v1", "AuthorizationPolicy");
        validate(
            &json!({ "apiVersion": version, "kind": kind, "metadata": {}, "spec": { "rules": [rule] } }),
        )
    };
    assert_eq!(policy(json!({ "to": [{ "operation": { "ports": ["80"] } }] })), Ok(()));
    assert!(policy(json!({ "to": [{ "operation": { "port": ["80"] } }] })).is_err());
    assert!(policy(json!({ "to": [{ "operation": { "ports": [80] } }] })).is_err());
}
