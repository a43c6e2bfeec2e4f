//! `exec:` probes, which run a command with the instance's directory, environment and user.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use synod_sys::process::signal_group;
use synod_sys::signal::Signal;
use synod_sys::spawn;
use tokio::net::unix::pipe;

use super::target::HealthCheckError;

/// The maximum length of the retained output line.
const LINE_BYTES_MAX: usize = 4096;
/// The capacity of a pipe.
const PIPE_BYTES: usize = 1 << 16;

/// Kills a command's process group on drop: when the command exits, times out or is cancelled.
struct ProcessGroupGuard(u32);

impl Drop for ProcessGroupGuard {
    fn drop(&mut self) {
        // The group may already be empty.
        let _ = signal_group(self.0, Signal::KILL);
    }
}

/// Runs `process`, which messages call `command`. If it fails, the error contains the last line of its output.
pub(super) async fn run(command: &str, mut process: Command) -> Result<(), HealthCheckError> {
    let to_error = |error: io::Error| {
        HealthCheckError::no_response(format!("failed to run `{command}`: {error}"))
    };
    let (read, write) = spawn::pipe().map_err(to_error)?;
    let output = pipe::Receiver::from_owned_fd(read).map_err(to_error)?;
    let mut child = {
        process
            .stdin(Stdio::null())
            .stdout(write.try_clone().map_err(to_error)?)
            .stderr(write)
            .process_group(0);
        // Dropping the command closes our write ends of the pipe.
        tokio::process::Command::from(process).spawn().map_err(to_error)?
    };
    let group = child.id().map(ProcessGroupGuard);
    let mut last_line = LastLine::default();
    let status = loop {
        tokio::select! {
            biased;
            status = child.wait() => break status.map_err(to_error)?,
            readable = output.readable(), if !last_line.is_eof => {
                readable.map_err(to_error)?;
                last_line.read(&output);
            }
        }
    };
    // Kill background processes, so that they write no more output.
    drop(group);
    last_line.read(&output);
    if status.success() {
        return Ok(());
    }
    Err(HealthCheckError::unhealthy(last_line.text().unwrap_or_else(|| {
        let outcome = match status.code() {
            Some(code) => format!("exited with code {code}"),
            None => "was killed".to_owned(),
        };
        format!("`{command}` {outcome}")
    })))
}

/// The last non-blank line of a command's output.
#[derive(Default)]
struct LastLine {
    line: Vec<u8>,
    is_complete: bool,
    is_eof: bool,
}

impl LastLine {
    /// Reads the available output, but at most one pipe's capacity, because a process may keep
    /// writing.
    fn read(&mut self, output: &pipe::Receiver) {
        let mut chunk = [0; 4096];
        for _ in 0..PIPE_BYTES / chunk.len() {
            match output.try_read(&mut chunk) {
                Ok(0) => return self.is_eof = true,
                Ok(count) => self.add(&chunk[..count]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(_) => return self.is_eof = true,
            }
        }
    }

    fn add(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            if byte == b'\n' {
                self.is_complete = !self.line.is_empty();
                continue;
            }
            if self.is_complete && !byte.is_ascii_whitespace() {
                self.line.clear();
                self.is_complete = false;
            }
            let is_leading = self.line.is_empty() && byte.is_ascii_whitespace();
            if !self.is_complete && !is_leading && self.line.len() < LINE_BYTES_MAX {
                self.line.push(byte);
            }
        }
    }

    fn text(&self) -> Option<String> {
        let text = String::from_utf8_lossy(&self.line).trim().to_owned();
        (!text.is_empty()).then_some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_last_non_blank_line() {
        for (chunks, expected) in [
            (&["a\nb", "c\n"][..], Some("bc")),
            (&["a\n", " \n\n"], Some("a")),
            (&["  no newline  "], Some("no newline")),
            (&["a\r\n", "  b\r\n"], Some("b")),
            (&["\n \n"], None),
            (&[], None),
        ] {
            let mut last_line = LastLine::default();
            chunks.iter().for_each(|chunk| last_line.add(chunk.as_bytes()));
            assert_eq!(last_line.text().as_deref(), expected, "{chunks:?}");
        }
        let mut last_line = LastLine::default();
        last_line.add(&vec![b'x'; 2 * LINE_BYTES_MAX]);
        assert_eq!(last_line.text().unwrap().len(), LINE_BYTES_MAX);
    }

    #[tokio::test]
    async fn reports_command_failure() {
        let run = async |command: &str| {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", command]).current_dir("/").env("X", "why");
            run(command, shell).await
        };
        assert_eq!(run("test $PWD = / && echo fine").await, Ok(()));
        let text = async |command| run(command).await.unwrap_err().text;
        assert_eq!(text("echo first; echo $X >&2; exit 3").await, "why");
        assert_eq!(text("exit 3").await, "`exit 3` exited with code 3");
        assert_eq!(text("kill -9 $$").await, "`kill -9 $$` was killed");
        // A helper that keeps the output open is not waited for.
        assert_eq!(text("sleep 1000 & echo hung; exit 1").await, "hung");
        assert_eq!(text("yes & sleep 0.1; exit 1").await, "y");
    }
}
