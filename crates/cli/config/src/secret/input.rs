//! Reads a secret's value from a file, a pipe or the terminal.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use synod_cli_session::CliSession;
use synod_operation::{Failure, FailureKind};
use synod_secrets::SecretValue;
use synod_sys::terminal::RawInput;

/// Enough to detect a value that is too large even without its byte order mark and line ending.
const READ_BYTES_MAX: usize = SecretValue::BYTES_MAX + 6;

const CTRL_C: u8 = 3;
const CTRL_D: u8 = 4;
const BACKSPACE: u8 = 8;
const CTRL_U: u8 = 21;
const DELETE: u8 = 127;

#[derive(Debug, Args)]
pub(super) struct ValueArgs {
    /// Read the value from this file, or from standard input for -
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,

    /// Keep the line ending and byte order mark of a single line of text
    #[arg(long)]
    raw: bool,

    /// Catches unexpected arguments, which clap would repeat in its error
    #[arg(hide = true, allow_hyphen_values = true)]
    unexpected: Vec<OsString>,
}

impl ValueArgs {
    pub(super) fn is_explicit(&self) -> bool {
        self.file.is_some() || self.raw
    }

    /// Rejects `NAME VALUE` and `NAME=VALUE`, without repeating the value.
    pub(super) fn reject_inline_value(&self, name: &str) -> Result<(), Failure> {
        if self.unexpected.is_empty() && !name.contains('=') {
            return Ok(());
        }
        let message = "unexpected argument; see --help. Pass the value on standard input or with \
                       --file, because other users and the shell's history can see arguments";
        Err(Failure::new(FailureKind::Usage, message))
    }

    pub(super) fn read(&self, session: &CliSession) -> Result<SecretValue, Failure> {
        let file = self.file.as_deref().filter(|path| *path != Path::new("-"));
        let bytes = match file {
            Some(path) => File::open(path).and_then(read_bounded),
            None if io::stdin().is_terminal() => prompt(session),
            None => read_bounded(io::stdin()),
        };
        let bytes = bytes.map_err(|error| {
            if error.kind() == io::ErrorKind::Interrupted {
                return Failure::new(FailureKind::Interrupted, "interrupted; nothing was changed");
            }
            let source = file.unwrap_or(Path::new("standard input")).display();
            Failure::new(FailureKind::Usage, format!("cannot read {source}: {error}"))
        })?;
        Ok(if self.raw { SecretValue::new(bytes) } else { SecretValue::from_file_content(bytes) })
    }
}

fn read_bounded(input: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(READ_BYTES_MAX as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn prompt(session: &CliSession) -> io::Result<Vec<u8>> {
    let _raw = RawInput::enable()?;
    session.terminal.error("Type the value and press Enter. It is not shown.");
    read_typed_line(&mut io::stdin())
}

/// Reads one line from a terminal in raw mode, and applies its editing keys.
fn read_typed_line(terminal: &mut dyn Read) -> io::Result<Vec<u8>> {
    let (mut line, mut buffer) = (Vec::new(), vec![0; READ_BYTES_MAX]);
    loop {
        let len = terminal.read(&mut buffer)?;
        if len == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        for (index, &byte) in buffer[..len].iter().enumerate() {
            match byte {
                CTRL_C => return Err(io::ErrorKind::Interrupted.into()),
                CTRL_U => line.clear(),
                // Remove the continuation bytes of a UTF-8 character too.
                BACKSPACE | DELETE => {
                    while line.pop().is_some_and(|last: u8| last & 0xc0 == 0x80) {}
                }
                CTRL_D | b'\r' | b'\n' if buffer[index + 1..len].trim_ascii().is_empty() => {
                    return Ok(line);
                }
                b'\t' | b' '.. => line.push(byte),
                _ => {
                    return Err(io::Error::other(
                        "use --file for several lines or control characters",
                    ));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_typed_line() {
        let read = |keys: &str| read_typed_line(&mut keys.as_bytes()).map_err(|error| error.kind());
        assert_eq!(read("wrong\x15aé\x7fb\r\n"), Ok(b"ab".to_vec()));
        assert_eq!(read("ab\x03"), Err(io::ErrorKind::Interrupted));
        assert_eq!(read("pasted\rlines\r"), Err(io::ErrorKind::Other));
        assert_eq!(read("hung up"), Err(io::ErrorKind::UnexpectedEof));
    }
}
