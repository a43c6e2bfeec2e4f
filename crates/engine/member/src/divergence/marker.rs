//! The file that keeps a diverged member from starting again.

use std::io;
use std::path::Path;

use synod_base::MemberId;
use synod_sys::file::{Durability, replace};

const FILE_NAME: &str = "diverged";

/// Marks the directory as diverged. Only the file's existence counts; its text is for the operator.
pub(super) fn write(data_dir: &Path, member: MemberId) -> io::Result<()> {
    let text = reason(member) + "\n";
    replace(&data_dir.join(FILE_NAME), text.as_bytes(), Durability::Durable)
}

/// Returns the error message for `member` if its directory is marked.
pub(crate) fn read(data_dir: &Path, member: MemberId) -> io::Result<Option<String>> {
    Ok(data_dir.join(FILE_NAME).try_exists()?.then(|| reason(member)))
}

pub(super) fn reason(member: MemberId) -> String {
    format!(
        "member {member} has diverged: a majority of the voters has applied a different log. Keep its \
         data directory, which may hold acknowledged writes that the cluster lacks, and replace the \
         member; `synod explain SYN-0020` lists the steps [SYN-0020]"
    )
}
