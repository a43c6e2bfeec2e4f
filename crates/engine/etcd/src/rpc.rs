//! Unary gRPC calls.
//!
//! The generated clients instantiate tonic's whole request path for each method. Here tonic only
//! transports bytes, so that path is compiled once.

use prost::Message;
use prost::bytes::{Buf, BufMut, Bytes};
use synod_etcd_proto::etcdserverpb as pb;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// The request message of a unary method.
pub(crate) trait UnaryRequest: Message {
    const PATH: &'static str;
    type Response: Message + Default;
}

macro_rules! methods {
    ($($path:literal: $request:ident => $response:ident;)+) => {
        $(impl UnaryRequest for pb::$request {
            const PATH: &'static str = concat!("/etcdserverpb.", $path);
            type Response = pb::$response;
        })+
    };
}

methods! {
    "Auth/Authenticate": AuthenticateRequest => AuthenticateResponse;
    "Cluster/MemberList": MemberListRequest => MemberListResponse;
    "KV/Compact": CompactionRequest => CompactionResponse;
    "KV/Range": RangeRequest => RangeResponse;
    "KV/Txn": TxnRequest => TxnResponse;
    "Lease/LeaseGrant": LeaseGrantRequest => LeaseGrantResponse;
    "Lease/LeaseLeases": LeaseLeasesRequest => LeaseLeasesResponse;
    "Lease/LeaseRevoke": LeaseRevokeRequest => LeaseRevokeResponse;
    "Lease/LeaseTimeToLive": LeaseTimeToLiveRequest => LeaseTimeToLiveResponse;
    "Maintenance/Status": StatusRequest => StatusResponse;
}

/// Passes encoded messages through.
pub(crate) struct RawCodec;

impl Codec for RawCodec {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
