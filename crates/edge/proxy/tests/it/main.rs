//! Black-box tests of the proxy over real sockets.

mod bad_requests;
mod causes;
mod conformance;
mod failures;
mod forwarding;
mod gateway;
mod held;
mod http2;
mod interim;
mod lifecycle;
mod messages;
mod parser_agreement;
mod plane;
mod pooling;
mod streams;
mod support;
mod traffic;
mod trailers;
mod trusted_proxies;
mod unprocessed;
