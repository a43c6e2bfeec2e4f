//! The proxy from outside: bytes in, bytes out.

mod agreement;
mod bad_requests;
mod causes;
mod failures;
mod forwarding;
mod fronts;
mod gateway;
mod held;
mod http2;
mod interim;
mod lifecycle;
mod messages;
mod plane;
mod pooling;
mod streams;
mod traffic;
mod trailers;
mod unprocessed;
mod world;
