//! A common client interface over the etcd and native protocols.

pub(crate) mod consul;
mod coordination;
pub(crate) mod etcd;
pub(crate) mod leases;
pub(crate) mod load;
pub(crate) mod locks;
pub(crate) mod native;
mod watch_stream;
pub(crate) mod watcher;
pub(crate) mod worker;

use std::time::Duration;

use crate::history::{INTERNAL_SERIAL, KvCall, KvOutcome, Serial};

/// After this time a call's outcome is unknown. Longer than the members' own request timeout.
const CALL_TIMEOUT: Duration = Duration::from_secs(9);

pub(crate) enum LoadClient {
    Etcd(etcd::EtcdLoadClient),
    Native(native::NativeLoadClient),
}

impl LoadClient {
    /// Makes a call with a timeout. After an unknown outcome, an etcd client switches to the next
    /// member.
    pub(crate) async fn call(&mut self, call: &KvCall) -> KvOutcome {
        let response = async {
            match self {
                Self::Etcd(client) => client.call(call).await,
                Self::Native(client) => client.call(call).await,
            }
        };
        let response = tokio::time::timeout(CALL_TIMEOUT, response).await;
        let outcome = response.unwrap_or_else(|_| KvOutcome::Unknown("timed out".into()));
        if let (Self::Etcd(client), KvOutcome::Unknown(_)) = (self, &outcome) {
            client.switch_member();
        }
        outcome
    }
}

/// Encodes `serial` as a value, padded to `len` bytes.
fn encode_value(serial: Serial, len: usize) -> String {
    format!("{:.<len$}", format!("{serial};"))
}

/// Returns the serial of the write that produced `value`.
fn decode_serial(value: &[u8]) -> Serial {
    let digits = value.split(|byte| *byte == b';').next().unwrap_or_default();
    std::str::from_utf8(digits)
        .ok()
        .and_then(|digits| digits.parse().ok())
        .unwrap_or(INTERNAL_SERIAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serial_round_trips() {
        assert_eq!(decode_serial(encode_value(42, 0).as_bytes()), 42);
        assert_eq!(
            (decode_serial(encode_value(42, 100).as_bytes()), encode_value(42, 100).len()),
            (42, 100)
        );
        assert_eq!(decode_serial(b""), INTERNAL_SERIAL);
    }
}
