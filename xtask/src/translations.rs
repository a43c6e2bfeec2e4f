//! Finds translated pages that are out of date.
//!
//! A translation's first line names its original and that file's digest at the time:
//! `<!-- translated from README.md at 0123456789ab -->`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use sha2::{Digest, Sha256};

/// Prints the outdated pages, and returns whether all are current.
pub(crate) fn run(root: &Path) -> anyhow::Result<bool> {
    let outdated = outdated_pages(root)?;
    outdated.iter().for_each(|line| println!("{line}"));
    if outdated.is_empty() {
        eprintln!("all translations are current");
    }
    Ok(outdated.is_empty())
}

fn outdated_pages(root: &Path) -> anyhow::Result<Vec<String>> {
    let in_docs = fs::read_dir(root.join("docs/zh-CN"))?.flatten();
    let mut pages: Vec<PathBuf> =
        in_docs.map(|page| Path::new("docs/zh-CN").join(page.file_name())).collect();
    pages.push("README.zh-CN.md".into());
    pages.sort();
    let read = |path: &Path| {
        fs::read_to_string(root.join(path))
            .with_context(|| format!("cannot read {}", path.display()))
    };
    let mut outdated = Vec::new();
    for page in pages {
        let (text, page_name) = (read(&page)?, page.display());
        let format_error =
            || format!("{page_name}:1: expected <!-- translated from PAGE at DIGEST -->");
        let (original, recorded) = parse_header(&text).with_context(format_error)?;
        let current = digest(&read(Path::new(original))?);
        if current != recorded {
            outdated.push(format!(
                "{page_name}: {original} has changed; translate the change, and write {current} \
                 into line 1"
            ));
        }
    }
    Ok(outdated)
}

fn parse_header(text: &str) -> Option<(&str, &str)> {
    let line = text.lines().next()?;
    line.strip_prefix("<!-- translated from ")?.strip_suffix(" -->")?.split_once(" at ")
}

/// Returns the first 12 hex digits of the SHA-256 digest.
fn digest(text: &str) -> String {
    Sha256::digest(text).iter().take(6).map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_page_after_original_changes() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| fs::write(root.path().join(path), text).unwrap();
        fs::create_dir_all(root.path().join("docs/zh-CN")).unwrap();
        write("README.md", "abc");
        write("README.zh-CN.md", "<!-- translated from README.md at ba7816bf8f01 -->\n");
        assert_eq!(outdated_pages(root.path()).unwrap(), [""; 0]);
        write("README.md", "abcd");
        assert!(outdated_pages(root.path()).unwrap()[0].contains("write 88d4266fd4e6 into line 1"));
    }

    #[test]
    fn every_translation_names_an_original() {
        outdated_pages(synod_manual::repository()).unwrap();
    }
}
