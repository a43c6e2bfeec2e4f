//! The files that keep the records of streams.
//!
//! Each keyspace has a row of them. A record goes to the end of the last one when its entry is applied, and a file
//! that has grown long is followed by the next. So the same entries give the same bytes on every member, and
//! whatever is written twice, after a crash or from another member's copy, is written alike.
//!
//! A full file ends with an [index](index) of its records.
//!
//! Nothing waits for these files but snapshots: until one is durable, the log has the records, too. A snapshot names
//! the files that it needs, and how long each was.

mod cursor;
mod file;
mod index;
mod page;
mod part;
mod replay;
mod store;
mod tail;
mod verifier;

pub(crate) use self::file::{ActiveIndexes, RecordFile, RecordFileList, sync_ops};
pub(crate) use self::page::{PageReader, PageReads};
pub(crate) use self::replay::ReplayVerifier;
pub(crate) use self::store::RecordStore;
pub(crate) use self::verifier::RecordFileVerifier;
