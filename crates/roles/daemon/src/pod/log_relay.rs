//! Copies the log files of the member and the data plane to the container's output.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

pub(super) struct LogRelay {
    data_dir: PathBuf,
    /// The number of bytes that were copied from each segment.
    offsets: BTreeMap<PathBuf, u64>,
}

impl LogRelay {
    /// Skips the output of earlier containers.
    pub(super) fn new(data_dir: &Path) -> Self {
        let ends =
            segments(data_dir).filter_map(|path| Some((path.clone(), path.metadata().ok()?.len())));
        Self { data_dir: data_dir.to_owned(), offsets: ends.collect() }
    }

    pub(super) fn copy_to(&mut self, output: &mut dyn Write) {
        let offset = |path: PathBuf| (path.clone(), self.offsets.get(&path).copied().unwrap_or(0));
        self.offsets = segments(&self.data_dir).map(offset).collect();
        for (path, offset) in &mut self.offsets {
            // The segment may just have been deleted.
            let _ = copy_records(path, offset, output);
        }
    }
}

fn segments(data_dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries =
        |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path());
    let processes = entries(data_dir.join("proxy")).chain([data_dir.join("cluster/member")]);
    processes.flat_map(move |process| entries(process.join("logs")))
}

fn copy_records(path: &Path, offset: &mut u64, output: &mut dyn Write) -> io::Result<()> {
    let (mut file, mut record) = (BufReader::new(File::open(path)?), Vec::new());
    file.seek(SeekFrom::Start(*offset))?;
    while file.read_until(b'\n', &mut record)? > 0 && record.ends_with(b"\n") {
        *offset += record.len() as u64;
        // A record starts with its time and stream, which the process's name follows.
        output.write_all(record.splitn(3, |byte| *byte == b' ').nth(2).unwrap_or_default())?;
        record.clear();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_each_new_record_once() {
        let directory = tempfile::tempdir().unwrap();
        let logs = directory.path().join("proxy/1/logs");
        fs::create_dir_all(&logs).unwrap();
        let mut file = File::create(logs.join("1.log")).unwrap();
        file.write_all(b"1 e proxy old\n").unwrap();
        let (mut relay, mut output) = (LogRelay::new(directory.path()), Vec::new());
        for part in ["2 e proxy one\n3 e pro", "xy two\n", ""] {
            file.write_all(part.as_bytes()).unwrap();
            relay.copy_to(&mut output);
        }
        assert_eq!(output, b"proxy one\nproxy two\n");
    }
}
