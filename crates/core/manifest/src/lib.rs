//! Parses and validates app manifests.
//!
//! One TOML file describes an app, on a laptop or a fleet. [`parse`] turns its text into an
//! [`App`](synod_spec::App), with every default filled in and every reference checked. On failure
//! it returns all problems at once, each with a line, a column and a hint. [`expand`] does the
//! reverse, and writes every default out. This crate uses no files, clocks or network.
//!
//! Parsing has four steps. First, `synod-toml` builds a tree of values with spans. Second, `parse`
//! and `vars` apply the profile and the variables. Third, `outline` collects the names that
//! references may use. Last, one module per table (`service`, `health`, `route` and so on) reads
//! the values and resolves references. `docs/reference/manifest.md` is the user's reference.

mod command;
mod config;
mod config_table;
mod container;
mod data;
mod defaults;
mod encoding;
mod env_file;
mod expand;
mod external;
mod files;
mod health;
mod http_syntax;
mod instances;
mod interpolation;
mod lifecycle;
mod listing;
mod mesh;
mod name;
mod need;
mod options;
mod outline;
mod parse;
mod path;
mod percentage;
mod place;
mod policy;
mod port;
mod reader;
mod reference;
mod resilience;
mod resources;
mod retention;
mod route;
mod saga;
mod saga_json;
mod schedule;
mod secret;
mod section;
mod service;
mod subscription;
mod syntax;
mod task_schedule;
mod update;
mod vars;

pub use encoding::{TextError, decode_text};
pub use env_file::{EnvFileError, parse_env_file};
pub use expand::expand;
pub use options::ManifestOptions;
pub use parse::{parse, profiles};
pub use saga_json::parse_saga_json;
