//! Queries a server over loopback, and decodes its responses with simple-dns.

mod fixture;
mod messages;
mod names;
