//! The names of the variables that secrets are read from.
//!
//! A daemon saves its environment for its successor, so it must not inherit these variables. The
//! names are kept in a file, because commands that read no manifest start daemons too.

use std::fs::File;
use std::io::Write;

use anyhow::{Context, Result};

use crate::DataDir;

const FILE_NAME: &str = "secret-variables";

/// Returns the recorded names.
pub fn load(data_dir: &DataDir) -> Result<Vec<String>> {
    let text = DataDir::read_trusted(&data_dir.path().join(FILE_NAME))?.unwrap_or_default();
    Ok(text.lines().map(str::to_owned).collect())
}

/// Adds `names`. Each is appended in one write, so concurrent commands lose none.
pub fn record<'a>(data_dir: &DataDir, names: impl Iterator<Item = &'a str>) -> Result<()> {
    let path = data_dir.path().join(FILE_NAME);
    for name in names {
        if !load(data_dir)?.iter().any(|known| known == name) {
            data_dir.create()?;
            let file = File::options().append(true).create(true).open(&path);
            file.and_then(|mut file| file.write_all(format!("{name}\n").as_bytes()))
                .with_context(|| format!("cannot write {}", path.display()))?;
        }
    }
    Ok(())
}
