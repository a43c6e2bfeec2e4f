//! Encoding of key versions, events and leases.

use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{
    Bytes, Decode, DecodeError, Encode, KeyspaceId, LeaseId, LogIndex, Reader, Revision, Time,
};

use crate::codec_util::{decode_duration, encode_duration};
use crate::{AttachedKey, Event, KeyValue, Lease, OnExpiry};

impl Encode for KeyValue {
    fn encode(&self, out: &mut Vec<u8>) {
        self.key.encode(out);
        self.value.encode(out);
        self.create_revision.encode(out);
        self.mod_revision.encode(out);
        self.version.encode(out);
        self.lease.encode(out);
    }
}

impl Decode for KeyValue {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            key: Bytes::decode(input)?,
            value: Bytes::decode(input)?,
            create_revision: Revision::decode(input)?,
            mod_revision: Revision::decode(input)?,
            version: u64::decode(input)?,
            lease: Option::<LeaseId>::decode(input)?,
        })
    }
}

impl Encode for Event {
    fn encode(&self, out: &mut Vec<u8>) {
        self.index.encode(out);
        self.kv.encode(out);
        self.prev.is_some().encode(out);
        if let Some(prev) = &self.prev {
            prev.encode(out);
        }
    }
}

impl Decode for Event {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            index: LogIndex::decode(input)?,
            kv: KeyValue::decode(input).map(Arc::new)?,
            prev: Option::<KeyValue>::decode(input)?.map(Arc::new),
        })
    }
}

impl Encode for AttachedKey {
    fn encode(&self, out: &mut Vec<u8>) {
        self.keyspace.encode(out);
        self.key.encode(out);
        self.on_expiry.encode(out);
    }
}

impl Decode for AttachedKey {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            keyspace: KeyspaceId::decode(input)?,
            key: Bytes::decode(input)?,
            on_expiry: OnExpiry::decode(input)?,
        })
    }
}

impl Encode for Lease {
    fn encode(&self, out: &mut Vec<u8>) {
        self.id.encode(out);
        encode_duration(self.ttl, out);
        self.generation.encode(out);
        self.granted_at.encode(out);
    }
}

impl Decode for Lease {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            id: LeaseId::decode(input)?,
            ttl: decode_duration(input)?,
            generation: u64::decode(input)?,
            granted_at: Time::decode(input)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::codec::assert_golden;

    #[test]
    fn version_event_and_lease_encodings_are_stable() {
        let kv = KeyValue {
            key: "k".into(),
            value: "v".into(),
            create_revision: Revision::new(2),
            mod_revision: Revision::new(3),
            version: 2,
            lease: Some(LeaseId::new(9)),
        };
        let hex = "01000000 6b 01000000 76 0200000000000000 0300000000000000 \
                   0200000000000000 01 0900000000000000";
        assert_golden(&kv, hex);
        let kv = Arc::new(kv);
        let created = Event { index: LogIndex::new(8), kv: kv.clone(), prev: None };
        assert_golden(&created, &alloc::format!("0800000000000000 {hex} 00"));
        let changed = Event { prev: Some(kv), ..created };
        assert_golden(&changed, &alloc::format!("0800000000000000 {hex} 01 {hex}"));
        let lease = Lease {
            id: LeaseId::new(9),
            ttl: Duration::from_secs(4),
            generation: 1,
            granted_at: Time::from_nanos(8),
        };
        let hex = "0900000000000000 0400000000000000 00000000 0100000000000000 0800000000000000";
        assert_golden(&lease, hex);
    }
    #[test]
    fn attached_key_encoding_is_stable() {
        let (keyspace, on_expiry) = (KeyspaceId::new(1), OnExpiry::Detach);
        let attached = AttachedKey { keyspace, key: "k".into(), on_expiry };
        assert_golden(&attached, "01000000 01000000 6b 01");
    }
}
