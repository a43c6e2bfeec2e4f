//! Reads and writes scripts as versioned JSON files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use synod_record::Script;

/// The version of scripts that this build reads and writes.
pub const VERSION: u32 = 1;

#[derive(Debug, thiserror::Error)]
pub enum ScriptFileError {
    /// The file cannot be read or written.
    #[error("cannot access the script {path}")]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The file is not a valid script.
    #[error("{path}, line {line}, column {column}: invalid script ({reason}); fix it, or create one \
         with `synod lab run --save`", path = path.display())]
    Malformed {
        path: PathBuf,
        /// 1-based.
        line: usize,
        /// 1-based.
        column: usize,
        reason: String,
    },
    /// The script has an unsupported version.
    #[error("{path} is a script of version {found}, and this build reads version {VERSION}; replay it with the build that wrote it, or find the failure again from its seed", path = path.display())]
    UnsupportedVersion { path: PathBuf, found: u32 },
}

/// Reads a script.
///
/// # Errors
/// Fails if the file is unreadable, invalid or of another version.
pub fn read_script(path: &Path) -> Result<Script, ScriptFileError> {
    let io = |source| ScriptFileError::Io { path: path.to_path_buf(), source };
    parse_script(path, &fs::read_to_string(path).map_err(io)?)
}

/// Writes a script, replacing any existing file.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn write_script(path: &Path, script: &Script) -> Result<(), ScriptFileError> {
    let io = |source| ScriptFileError::Io { path: path.to_path_buf(), source };
    fs::write(path, format_script(script)).map_err(io)
}

/// Formats a script as JSON with one call, fault or message fault per line, for easy editing and
/// diffing.
#[must_use]
pub fn format_script(script: &Script) -> String {
    let value = serde_json::to_value(script).expect("a script serializes to JSON");
    let fields = value.as_object().expect("a script has named fields");
    let mut text = String::from("{\n");
    for (index, (name, field)) in fields.iter().enumerate() {
        let comma = if index + 1 == fields.len() { "" } else { "," };
        match field.as_array() {
            Some(items) if !items.is_empty() => {
                text.push_str(&format!("  \"{name}\": [\n"));
                for (index, item) in items.iter().enumerate() {
                    let comma = if index + 1 == items.len() { "" } else { "," };
                    text.push_str(&format!("    {item}{comma}\n"));
                }
                text.push_str(&format!("  ]{comma}\n"));
            }
            _ => text.push_str(&format!("  \"{name}\": {field}{comma}\n")),
        }
    }
    text.push_str("}\n");
    text
}

fn parse_script(path: &Path, text: &str) -> Result<Script, ScriptFileError> {
    /// Parsed first, so that another version's fields are not reported as invalid.
    #[derive(Deserialize)]
    struct VersionHeader {
        version: u32,
    }

    let malformed = |error: &serde_json::Error| {
        let position = format!(" at line {} column {}", error.line(), error.column());
        ScriptFileError::Malformed {
            path: path.to_path_buf(),
            line: error.line(),
            column: error.column(),
            reason: error.to_string().replace(&position, ""),
        }
    };
    let header: VersionHeader = serde_json::from_str(text).map_err(|error| malformed(&error))?;
    if header.version != VERSION {
        return Err(ScriptFileError::UnsupportedVersion {
            path: path.to_path_buf(),
            found: header.version,
        });
    }
    serde_json::from_str(text).map_err(|error| malformed(&error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Profile, Swarm};

    #[test]
    fn scripts_round_trip() {
        for profile in Profile::ALL {
            let script = Swarm::new(profile).script(7);
            let text = format_script(&script);
            assert_eq!(
                parse_script(Path::new("a.json"), &text).expect("formatted text parses"),
                script
            );
        }
    }

    #[test]
    fn errors_report_position_and_version() {
        let path = Path::new("a.json");
        let text = format_script(&Swarm::new(Profile::Safety).script(7));
        let misspelled = text.replacen("\"seed\"", "\"sead\"", 1);
        let error =
            parse_script(path, &misspelled).expect_err("there is no such field").to_string();
        assert!(error.starts_with("a.json, line ") && error.contains("`sead`"), "{error}");

        let newer = text.replacen("\"version\": 1", "\"version\": 9", 1);
        let error = parse_script(path, &newer).expect_err("unsupported version").to_string();
        assert!(error.contains("version 9") && error.contains("reads version 1"), "{error}");
    }
}
