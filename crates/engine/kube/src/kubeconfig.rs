//! Reads and merges kubeconfig files as `kubectl` does.

use std::env;
use std::path::PathBuf;

use kube::config::{Kubeconfig, KubeconfigError};

use crate::KubeError;

pub(crate) fn read() -> Result<Kubeconfig, KubeError> {
    let list = env::var_os("KUBECONFIG").unwrap_or_default();
    read_files(env::split_paths(&list).collect())
}

/// Skips missing files and an empty `current-context`, which `kube` does not.
fn read_files(mut paths: Vec<PathBuf>) -> Result<Kubeconfig, KubeError> {
    paths.retain(|path| path.try_exists().unwrap_or(true));
    if paths.is_empty() {
        // This reads the default file if `KUBECONFIG` names none, and otherwise reports the first.
        return Kubeconfig::read().map_err(|error| KubeError::Config(summary(&error)));
    }
    let mut merged = Kubeconfig::default();
    for path in &paths {
        let in_file = |error: KubeconfigError| {
            KubeError::Config(format!("{}: {}", path.display(), summary(&error)))
        };
        let mut next = Kubeconfig::read_from(path).map_err(in_file)?;
        next.current_context = next.current_context.filter(|name| !name.is_empty());
        merged = merged.merge(next).map_err(in_file)?;
    }
    Ok(merged)
}

/// Omits the parser's excerpt of the file, which may contain credentials.
fn summary(error: &KubeconfigError) -> String {
    error.to_string().lines().next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn skips_missing_files_and_an_empty_current_context() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["missing", "unset", "set"].map(|name| dir.path().join(name));
        fs::write(&paths[1], "current-context: \"\"\n").unwrap();
        fs::write(&paths[2], "current-context: prod\n").unwrap();
        assert_eq!(read_files(paths.to_vec()).unwrap().current_context.as_deref(), Some("prod"));
    }

    #[test]
    fn parse_errors_name_the_file_and_omit_its_tokens() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("broken");
        fs::write(&path, "users: [{name: u, user: {token: hunter2}}]\ncontexts: [{\n").unwrap();
        let message = read_files(vec![path]).unwrap_err().to_string();
        assert!(message.contains("broken") && !message.contains("hunter2"), "{message}");
    }
}
