//! The pipes that capture an instance's stdout and stderr.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use synod_logs::{LogStream, LogWriter};
use synod_sys::clock::now_us;
use synod_sys::spawn;

const CHUNK_BYTES: usize = 64 << 10;
/// The most bytes read from one pipe per call, so that it cannot starve other work.
const READ_BUDGET_BYTES: usize = 1 << 20;

/// The read ends of the pipes. Each stays open until its last writer is gone.
#[derive(Debug)]
pub(crate) struct OutputPipes {
    open: Vec<(LogStream, File)>,
    chunk: Vec<u8>,
}

impl OutputPipes {
    /// Creates the pipes, and returns them with the write ends for stdout and stderr.
    pub(crate) fn new() -> io::Result<(Self, [OwnedFd; 2])> {
        let (out, stdout) = spawn::pipe()?;
        let (err, stderr) = spawn::pipe()?;
        let open = vec![(LogStream::Stdout, File::from(out)), (LogStream::Stderr, File::from(err))];
        for (_, file) in &open {
            synod_sys::poll::set_nonblocking(file)?;
        }
        Ok((Self { open, chunk: vec![0; CHUNK_BYTES] }, [stdout, stderr]))
    }

    pub(crate) fn descriptors(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.open.iter().map(|(_, file)| file.as_fd())
    }

    /// Copies available output to the log, up to [`READ_BUDGET_BYTES`] per pipe. Returns whether
    /// there was any.
    pub(crate) fn drain(&mut self, log: &mut LogWriter) -> bool {
        let mut had_output = false;
        let chunk = &mut self.chunk;
        self.open.retain_mut(|(stream, file)| {
            let mut total = 0;
            while total < READ_BUDGET_BYTES {
                match file.read(chunk) {
                    Ok(0) => return false,
                    Ok(count) => {
                        log.print(now_us(), *stream, &chunk[..count]);
                        total += count;
                        had_output = true;
                    }
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return error.kind() == io::ErrorKind::WouldBlock,
                }
            }
            true
        });
        had_output
    }
}
