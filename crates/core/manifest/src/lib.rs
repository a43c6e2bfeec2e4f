//! The app manifest: parsing with positions, checking, defaults and typed references.
//!
//! One TOML file describes an app, the same for a laptop and a fleet. [`parse`] turns its text
//! into an [`App`](synod_spec::App), the checked form: every default is filled in, every reference is known to
//! resolve. What is wrong comes back as a list of `Problem`s, all of them at once, each with
//! its line, its column and what to do. [`expand`] goes the other way and writes every default
//! out. Nothing here touches files, clocks or the network.
//!
//! Parsing takes four steps: TOML text to a tree of values that know their places
//! (`synod-toml`); a profile laid over it and the variables filled in (`parse`, `vars`); a first
//! look that gathers the names others may refer to (`outline`); then one reader per table of the
//! manifest (`service`, `health`, `route` and so on), which resolve references as they meet them.
//! The user's reference is `docs/manifest.md`.

mod data;
mod defaults;
mod encoding;
mod env_file;
mod expand;
mod health;
mod interpolation;
mod lifecycle;
mod name;
mod need;
mod options;
mod outline;
mod parse;
mod path;
mod port;
mod reader;
mod reference;
mod retention;
mod route;
mod saga;
mod saga_json;
mod schedule;
mod section;
mod service;
mod subscription;
mod syntax;
mod update;
mod vars;

pub use encoding::{TextError, decode_text};
pub use env_file::{EnvFileError, parse_env_file};
pub use expand::expand;
pub use options::ManifestOptions;
pub use parse::{parse, profiles};
pub use saga_json::parse_saga_json;
