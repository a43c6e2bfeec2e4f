//! Fuzzes the etcd front through whole connections.
//!
//! Each input gets a new front over an empty store, so that inputs are independent.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use prost_reflect::prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, Value};
use synod_etcd::{EtcdFront, EtcdFrontOptions};
use synod_etcd_proto::DESCRIPTORS;
use synod_serve::{ConnectionIo, Front as _, FrontConnection};
use synod_task::Tasks;
use synod_testkit::MemoryStore;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::static_cluster::StaticCluster;
use crate::target::FuzzTarget;

/// Ends streaming calls, which never finish. All other calls take less time.
const CALL_TIMEOUT: Duration = Duration::from_millis(5);

/// The buffer size of the pipe between client and front.
const PIPE_CAPACITY: usize = 64 << 10;

const JSON_PATHS: [(&str, &str); 8] = [
    ("/v3/kv/range", "etcdserverpb.RangeRequest"),
    ("/v3/kv/txn", "etcdserverpb.TxnRequest"),
    ("/v3/watch", "etcdserverpb.WatchRequest"),
    ("/v3/lease/grant", "etcdserverpb.LeaseGrantRequest"),
    ("/v3/auth/role/grant", "etcdserverpb.AuthRoleGrantPermissionRequest"),
    ("/v3/cluster/member/add", "etcdserverpb.MemberAddRequest"),
    ("/v3/election/campaign", "v3electionpb.CampaignRequest"),
    ("/v3/maintenance/alarm", "etcdserverpb.AlarmRequest"),
];

static DESCRIPTOR_POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(DESCRIPTORS).expect("the generated descriptors are valid")
});

/// The path and request type of each gRPC method.
static METHODS: LazyLock<Vec<(String, MessageDescriptor)>> = LazyLock::new(|| {
    let methods =
        DESCRIPTOR_POOL.services().flat_map(|service| service.methods().collect::<Vec<_>>());
    let path = |service: &str, name: &str| format!("/{service}/{name}");
    methods
        .map(|method| (path(method.parent_service().full_name(), method.name()), method.input()))
        .collect()
});

/// The input is a one-byte method index, followed by a gRPC message.
pub(crate) const GRPC: FuzzTarget = FuzzTarget {
    name: "etcd-grpc",
    samples: || {
        let methods = (0_u8..).zip(METHODS.iter());
        let samples = methods.flat_map(|(index, (_, kind))| {
            (0..4).map(move |variant| {
                [&[index], &sample_message(kind, variant, 4).encode_to_vec()[..]].concat()
            })
        });
        samples.collect()
    },
    run: |input| {
        let Some((index, message)) = input.split_first() else { return };
        let (path, _) = &METHODS[usize::from(*index) % METHODS.len()];
        exchange(&MemoryStore::new(), &grpc_call(path, message));
    },
    heap_per_byte: 1024,
    heap_base: 16 << 20,
};

/// The input is a one-byte path index, followed by a request body for the JSON gateway.
pub(crate) const JSON: FuzzTarget = FuzzTarget {
    name: "etcd-json",
    samples: || {
        let paths = (0_u8..).zip(JSON_PATHS);
        let samples = paths.flat_map(|(index, (_, kind))| {
            let kind = DESCRIPTOR_POOL.get_message_by_name(kind).expect("the message type exists");
            (0..4).map(move |variant| {
                let json = serde_json::to_vec(&sample_message(&kind, variant, 3))
                    .expect("serialize sample");
                [&[index], &json[..]].concat()
            })
        });
        samples.collect()
    },
    run: |input| {
        let Some((index, body)) = input.split_first() else { return };
        let (path, _) = JSON_PATHS[usize::from(*index) % JSON_PATHS.len()];
        exchange(&MemoryStore::new(), &post_request(path, "accept: */*", body));
    },
    heap_per_byte: 1024,
    heap_base: 16 << 20,
};

/// The input is a whole HTTP/1.1 or HTTP/2 connection.
pub(crate) const HTTP: FuzzTarget = FuzzTarget {
    name: "etcd-http",
    samples: || {
        let range = post_request("/v3/kv/range", "authorization: token", br#"{"key":"a2V5"}"#);
        let health = b"GET /health?serializable=true HTTP/1.1\r\nhost: x\r\n\r\n".to_vec();
        let key = [10, 3, b'k', b'e', b'y'];
        vec![range, health, grpc_call("/etcdserverpb.KV/Range", &key)]
    },
    run: |bytes| exchange(&MemoryStore::new(), bytes),
    heap_per_byte: 1024,
    heap_base: 16 << 20,
};

/// The input is a client's auth token.
pub(crate) const TOKEN: FuzzTarget = FuzzTarget {
    name: "etcd-token",
    samples: || {
        let header = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9";
        let claims = "eyJ1c2VybmFtZSI6InJvb3QiLCJleHAiOjk5OTk5OTk5OTl9";
        vec![format!("{header}.{claims}.{}", "A".repeat(43)).into(), b"simple.17".to_vec()]
    },
    run: |bytes| {
        let token = String::from_utf8_lossy(bytes).replace(['\r', '\n', '\0'], " ");
        let header = format!("authorization: Bearer {token}");
        exchange(&AUTH_STORE, &post_request("/v3/auth/status", &header, b"{}"));
    },
    heap_per_byte: 1024,
    heap_base: 16 << 20,
};

/// A store with authentication enabled.
static AUTH_STORE: LazyLock<MemoryStore> = LazyLock::new(|| {
    let store = MemoryStore::new();
    for (path, body) in [
        ("/v3/auth/user/add", r#"{"name":"root","options":{"no_password":true}}"#),
        ("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#),
        ("/v3/auth/enable", "{}"),
    ] {
        exchange(&store, &post_request(path, "accept: */*", body.as_bytes()));
    }
    store
});

fn post_request(path: &str, header: &str, body: &[u8]) -> Vec<u8> {
    let len = body.len();
    let head = format!("POST {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{header}\r\n");
    [format!("{head}content-length: {len}\r\n\r\n").as_bytes(), body].concat()
}

/// Encodes an HTTP/2 connection with one gRPC call: preface, settings, HPACK headers (RFC 7541) and
/// message. A final GOAWAY makes the front close after it responds.
fn grpc_call(path: &str, message: &[u8]) -> Vec<u8> {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        let len = u32::try_from(payload.len()).expect("short").to_be_bytes();
        [&len[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    };
    let hpack_literal = |name: u8, value: &str| {
        let len = u8::try_from(value.len()).expect("short");
        [&[0x40 | name, len], value.as_bytes()].concat()
    };
    let (path, kind) = (hpack_literal(4, path), hpack_literal(31, "application/grpc"));
    let headers = [vec![0x83, 0x86], path, hpack_literal(1, "x"), kind].concat();
    let len = u32::try_from(message.len()).expect("inputs are short").to_be_bytes();
    let body = [&[0], &len[..], message].concat();
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(frame(4, 0, 0, &[0, 3, 0, 0, 0, 100]));
    bytes.extend(frame(1, 4, 1, &headers));
    // 16 KiB is the default maximum frame size.
    body.chunks(16 << 10).for_each(|part| bytes.extend(frame(0, 0, 1, part)));
    bytes.extend([frame(0, 1, 1, &[]), frame(7, 0, 0, &[0; 8])].concat());
    bytes
}

/// Sends `bytes` to a new front, and discards the response.
fn exchange(store: &MemoryStore, bytes: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.expect("build runtime").block_on(async {
        let (store, tasks) = (Arc::new(store.clone()), Tasks::new());
        let front =
            EtcdFront::new(store, Arc::new(StaticCluster), EtcdFrontOptions::default(), &tasks)
                .await;
        let (mut client, server) = tokio::io::duplex(PIPE_CAPACITY);
        let connection = FrontConnection::new(ConnectionIo::Pipe(server));
        tokio::spawn(front.expect("create front").serve(connection));
        let client_io = async {
            client.write_all(bytes).await?;
            client.read_to_end(&mut Vec::new()).await
        };
        // The front may either close the connection or keep it open.
        let _ = tokio::time::timeout(CALL_TIMEOUT, client_io).await;
    });
}

/// Returns a message with every field set. `variant` selects the values of oneofs, enums and
/// booleans.
fn sample_message(kind: &MessageDescriptor, variant: usize, depth: usize) -> DynamicMessage {
    let mut message = DynamicMessage::new(kind.clone());
    for field in kind.fields() {
        let chosen = field
            .containing_oneof()
            .map(|oneof| oneof.fields().nth(variant % oneof.fields().len()));
        if chosen.is_some_and(|chosen| chosen.as_ref() != Some(&field)) {
            continue;
        }
        let value = match field.kind() {
            Kind::Message(_) if depth == 0 => continue,
            Kind::Message(kind) => Value::Message(sample_message(&kind, variant, depth - 1)),
            Kind::Bool => Value::Bool(variant % 2 == 1),
            Kind::Bytes => Value::Bytes("key".into()),
            Kind::Enum(_) => {
                Value::EnumNumber(i32::try_from(variant).expect("variant fits in i32"))
            }
            Kind::String => Value::String("root".into()),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Value::I32(1),
            Kind::Uint32 | Kind::Fixed32 => Value::U32(1),
            Kind::Uint64 | Kind::Fixed64 => Value::U64(1),
            Kind::Float => Value::F32(1.0),
            Kind::Double => Value::F64(1.0),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Value::I64(1),
        };
        let value = if field.is_list() { Value::List(vec![value]) } else { value };
        message.set_field(&field, value);
    }
    message
}
