//! Why a request was not taken, in the words of both protocols.

use http::StatusCode;
use prost::Message;
use tonic::{Code, Status};

/// Why a request was not taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ExportError {
    /// There is no room now.
    Busy,
    /// It is packed by something else than gzip.
    UnsupportedEncoding(String),
    /// It is a fault of ours.
    Internal,
    /// It is neither protobuf nor JSON.
    UnsupportedFormat(String),
    Malformed(String),
    TooLarge {
        max: usize,
    },
    /// It broke off.
    IncompleteBody,
}

/// When to come again after [`ExportError::Busy`].
const RETRY_AFTER_SECONDS: &str = "1";
/// `google.rpc.RetryInfo` with the same.
const RETRY_INFO: [u8; 4] = [10, 2, 8, 1];

/// `google.rpc.Status`, which OTLP has as the body of errors.
#[derive(Clone, PartialEq, Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<StatusDetail>,
}

/// `google.protobuf.Any`.
#[derive(Clone, PartialEq, Message)]
struct StatusDetail {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

impl ExportError {
    /// Seconds after which it may go well.
    pub(crate) fn retry_after(&self) -> Option<&'static str> {
        (*self == Self::Busy).then_some(RETRY_AFTER_SECONDS)
    }

    pub(crate) fn text(&self) -> String {
        match self {
            Self::Busy => {
                "too much comes at a time; nothing of this was taken, send it again later".into()
            }
            Self::UnsupportedEncoding(encoding) => {
                format!("messages can be packed with gzip, and not with {encoding:?}")
            }
            Self::Internal => {
                "it was not taken because of a fault in Synod; its log says more".into()
            }
            Self::UnsupportedFormat(format) => {
                format!("send application/x-protobuf or application/json, and not {format:?}")
            }
            Self::Malformed(reason) => format!("this is no such message of OTLP: {reason}"),
            Self::TooLarge { max } => format!(
                "a request may have {max} bytes, also unpacked; have the exporter send fewer at a time, \
                 as with OTEL_BSP_MAX_EXPORT_BATCH_SIZE or OTEL_BLRP_MAX_EXPORT_BATCH_SIZE"
            ),
            Self::IncompleteBody => "the request broke off".into(),
        }
    }

    /// Clients try again after some of them, and must not when that can't help.
    fn code(&self) -> Code {
        match self {
            Self::Busy => Code::ResourceExhausted,
            Self::UnsupportedEncoding(_) => Code::Unimplemented,
            Self::Internal => Code::Internal,
            Self::UnsupportedFormat(_)
            | Self::Malformed(_)
            | Self::TooLarge { .. }
            | Self::IncompleteBody => Code::InvalidArgument,
        }
    }

    pub(crate) fn status_code(&self) -> StatusCode {
        match self {
            Self::Busy => StatusCode::SERVICE_UNAVAILABLE,
            Self::UnsupportedEncoding(_) | Self::UnsupportedFormat(_) => {
                StatusCode::UNSUPPORTED_MEDIA_TYPE
            }
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Malformed(_) | Self::IncompleteBody => StatusCode::BAD_REQUEST,
            Self::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
        }
    }

    /// The body of an answer by HTTP, in protobuf.
    pub(crate) fn to_protobuf(&self) -> Vec<u8> {
        let retry_info = || StatusDetail {
            type_url: "type.googleapis.com/google.rpc.RetryInfo".into(),
            value: RETRY_INFO.into(),
        };
        let details = self.retry_after().map(|_| retry_info()).into_iter().collect();
        RpcStatus { code: self.code() as i32, message: self.text(), details }.encode_to_vec()
    }

    /// The same in JSON.
    pub(crate) fn to_json(&self) -> Vec<u8> {
        let json = serde_json::json!({ "code": self.code() as i32, "message": self.text() });
        json.to_string().into_bytes()
    }
}

impl From<ExportError> for Status {
    fn from(error: ExportError) -> Self {
        Self::with_details(error.code(), error.text(), error.to_protobuf().into())
    }
}
