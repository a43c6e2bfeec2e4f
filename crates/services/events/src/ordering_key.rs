//! The keys by which a subscription orders its events.
//!
//! A key includes the attribute's name, as in `subject=order-7`. A stored backlog thus stays
//! meaningful after the manifest switches to another attribute.

use synod_base::{Bytes, checksum};
use synod_delivery::Checkpoint;
use synod_spec::Subscription;

use crate::CloudEvent;

/// Longer values are hashed. A collision only makes two keys wait for each other.
const VALUE_MAX: usize = 64;

/// Returns the ordering key of an event. Events that lack the attribute share one key.
pub(crate) fn event_key(event: &CloudEvent, attribute: &str) -> Bytes {
    match event.attribute(attribute) {
        None => attribute.into(),
        Some(value) if value.len() <= VALUE_MAX => format!("{attribute}={value}").into(),
        Some(value) => format!("{attribute}#{:016x}", checksum(0, value.as_bytes())).into(),
    }
}

/// Returns the attribute that holds the ordering key. A change in the manifest takes effect only
/// once no key has a backlog.
pub(crate) fn key_attribute(checkpoint: &Checkpoint, spec: &Subscription) -> Option<String> {
    let Some(key) = checkpoint.backlogs.keys().next() else { return spec.key.clone() };
    let name = key.split(|byte| matches!(byte, b'=' | b'#')).next().unwrap_or_default();
    Some(String::from_utf8_lossy(name).into_owned())
}

#[cfg(test)]
mod tests {
    use synod_delivery::KeyBacklog;
    use synod_store::Position;

    use super::*;

    #[test]
    fn key_includes_attribute_name() {
        let event = |subject: &str| {
            CloudEvent::new("1", "/test", "x").unwrap().with("subject", subject).unwrap()
        };
        let long = "7".repeat(65);
        for (subject, expected) in [("7", "subject=7"), (&long, "subject#")] {
            let key = event_key(&event(subject), "subject");
            assert!(key.starts_with(expected.as_bytes()) && key.len() < 30, "{key:?}");
            let backlog = KeyBacklog { from: Position::new(1), count: 1 };
            let checkpoint =
                Checkpoint { backlogs: [(key, backlog)].into(), ..Checkpoint::default() };
            let spec = synod_manifest::parse(
                "app = 'a'\n[service.a]\nrun = 'x'\n[subscription.a]\non = '*'\nkey = 'id'\n",
                std::path::Path::new("/app.toml"),
                &synod_manifest::ManifestOptions::default(),
            );
            let spec = spec.unwrap().subscriptions.remove("a").unwrap();
            assert_eq!(key_attribute(&checkpoint, &spec).as_deref(), Some("subject"));
            assert_eq!(key_attribute(&Checkpoint::default(), &spec).as_deref(), Some("id"));
        }
        assert_eq!(event_key(&event("7"), "tenant"), Bytes::from("tenant"));
    }
}
