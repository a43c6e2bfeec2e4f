//! Clients of two kinds that ask the same things: etcd's protocol, and Synod's own.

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

/// How long a client waits for an answer before it calls the outcome unknown. Longer than members take
/// to say so themselves.
const CALL_TIMEOUT: Duration = Duration::from_secs(9);

/// What does the asking.
pub(crate) enum LoadClient {
    Etcd(etcd::EtcdLoadClient),
    Native(native::NativeLoadClient),
}

impl LoadClient {
    /// Asks, and waits for the answer as long as a client would.
    pub(crate) async fn call(&mut self, call: &KvCall) -> KvOutcome {
        let response = async {
            match self {
                Self::Etcd(client) => client.call(call).await,
                Self::Native(client) => client.call(call).await,
            }
        };
        let response = tokio::time::timeout(CALL_TIMEOUT, response).await;
        let outcome = response.unwrap_or_else(|_| KvOutcome::Unknown("no answer".into()));
        if let (Self::Etcd(client), KvOutcome::Unknown(_)) = (self, &outcome) {
            client.switch_member();
        }
        outcome
    }
}

/// A value that tells which write it comes from, and is as long as wanted.
fn encode_value(serial: Serial, len: usize) -> String {
    format!("{:.<len$}", format!("{serial};"))
}

/// Which write a value comes from.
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
