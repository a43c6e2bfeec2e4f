//! Record files, which store the records of streams.
//!
//! Each keyspace has a sequence of files. Applying an entry appends its records to the last,
//! *active* file, which rolls over at a size limit. The same entries therefore produce the same
//! bytes on every member, and rewriting them, after a crash or from another member's copy, is
//! idempotent.
//!
//! A full file ends with an [index](index) of its records.
//!
//! Only snapshots wait for these files, because the log also holds the records until a snapshot is
//! durable. A snapshot lists the files that it needs, with their lengths.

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
