//! The crate's error type.

use std::path::PathBuf;

use synod_controller::CorruptValueError;

use crate::SecretValue;

/// An operation on a secret or a key failed. No message contains a value or a key.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error(transparent)]
    Corrupt(#[from] CorruptValueError),
    #[error(transparent)]
    Crypto(#[from] synod_crypto::Error),
    #[error(
        "the value of secret {app}/{name} must have between 1 byte and {} KiB",
        SecretValue::BYTES_MAX >> 10
    )]
    InvalidSize { app: String, name: String },
    #[error("cannot use the key file {}: {reason}", path.display())]
    KeyFile { path: PathBuf, reason: String },
    #[error(
        "the store's secrets use root key {id}, which is not in {}; run `synod secret key export \
         FILE` where the key is, and `synod secret key import FILE` here. If the key is lost, run \
         `synod secret key rotate --force` and set the secrets again",
        path.display()
    )]
    KeyMismatch { id: String, path: PathBuf },
    #[error(
        "the root key is unchanged, because every server must get the new one: {reason}; start that \
         server, or remove it with `synod node remove`"
    )]
    KeyNotReplicated { reason: String },
    #[error("app {app} has no secret {name}; `synod secret ls --app {app}` lists its secrets")]
    NotFound { app: String, name: String },
    #[error(
        "secret {app}/{name} is not generated, so a rotation needs the new value; pass it on \
         standard input or with --file"
    )]
    NotGenerated { app: String, name: String },
    #[error(
        "secret {app}/{name} was removed, and its source may still hold the removed value; set a \
         new one with `synod secret set {name} --app {app}`"
    )]
    Removed { app: String, name: String },
    #[error(
        "a rotation of secret {app}/{name} is in progress; finish it first with `synod secret \
         rotate {name} --finish --app {app}`"
    )]
    RotationOpen { app: String, name: String },
    #[error("secret {app}/{name} already has this value; a rotation needs a new one")]
    SameValue { app: String, name: String },
    #[error(transparent)]
    Store(#[from] synod_store::Error),
    #[error(
        "cannot decrypt secret {app}/{name}: its root key is not in this daemon's root.key; add \
         the key with `synod secret key import FILE`, or replace the value with `synod secret set \
         {name} --app {app}`"
    )]
    Unreadable { app: String, name: String },
    #[error(
        "secret {app}/{name} has no value; {alternative}run `synod secret set {name} --app {app}`"
    )]
    Unset {
        app: String,
        name: String,
        /// The advice for the secret's source, or empty.
        alternative: String,
    },
    #[error("version {version} of secret {app}/{name} was replaced, and its value is not kept")]
    VersionDropped { app: String, name: String, version: u64 },
}
