//! Checks that references in the docs resolve and that code blocks are valid.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process;

use regex_lite::Regex;
use serde_json::Value;
use synod_manual::{CodeSnippet, DocCommand, DocPage, commands_of, files, pages, repository};

#[track_caller]
fn assert_no_errors(errors: impl IntoIterator<Item = String>) {
    let errors: Vec<String> = errors.into_iter().collect();
    assert!(errors.is_empty(), "\n{}", errors.join("\n"));
}

fn all_code() -> Vec<CodeSnippet> {
    pages().iter().flat_map(DocPage::code).collect()
}

#[test]
fn links_resolve() {
    let check = |page: &DocPage, (location, target): (String, String)| {
        let (file, anchor) = target.split_once('#').unzip();
        let path = match file.unwrap_or(&target) {
            "" => page.path.clone(),
            file => page.path.with_file_name(file),
        };
        let has_anchor = |anchor: &str| {
            DocPage::read(&path).anchors().iter().any(|candidate| candidate == anchor)
        };
        let exists = repository().join(&path).exists() && anchor.is_none_or(has_anchor);
        (!exists && !target.contains("://")).then(|| format!("{location}: broken link to {target}"))
    };
    for page in pages() {
        assert_no_errors(page.links().into_iter().filter_map(|link| check(&page, link)));
    }
}

#[test]
fn readme_links_every_page() {
    let links = DocPage::read("docs/README.md").links();
    let is_linked =
        |path: &Path| links.iter().any(|(_, target)| path == Path::new("docs").join(target));
    let pages = files("md").into_iter().filter(|path| {
        path.starts_with("docs") && !path.starts_with("docs/errors") && path.iter().count() > 2
    });
    assert_no_errors(pages.filter(|path| !is_linked(path)).map(|path| path.display().to_string()));
}

#[test]
fn mentioned_paths_exist() {
    let repo_path_pattern =
        Regex::new(r"^(\.ci|crates|docs|examples|fuzz|interop|packaging|xtask)/[\w./-]*$").unwrap();
    let missing = |command: DocCommand| {
        let is_missing =
            |word: &String| repo_path_pattern.is_match(word) && !repository().join(word).exists();
        let word = command.words.into_iter().find(is_missing)?;
        Some(format!("{}: {word} not found", command.location))
    };
    assert_no_errors(pages().iter().flat_map(DocPage::commands).filter_map(missing));
}

#[test]
fn code_blocks_are_valid() {
    let check = |code: CodeSnippet| {
        let error = match code.language.as_deref()? {
            "" => Some("the block has no language".to_owned()),
            "toml" if code.text.lines().any(|line| line.starts_with("app =")) => {
                let parsed =
                    synod_manifest::parse(&code.text, Path::new("/app.toml"), &Default::default());
                parsed.err().map(|problems| format!("{problems:?}"))
            }
            "toml" => toml_edit::Document::parse(&code.text).err().map(|error| error.to_string()),
            _ => {
                let shell =
                    process::Command::new("bash").args(["-n", "-c", &code.script()?]).output();
                let shell = shell.expect("bash runs");
                (!shell.status.success())
                    .then(|| String::from_utf8_lossy(&shell.stderr).into_owned())
            }
        };
        Some(format!("{}: {}", code.location, error?))
    };
    assert_no_errors(all_code().into_iter().filter_map(check));
}

#[test]
fn cargo_packages_and_targets_exist() {
    let metadata = process::Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(repository())
        .output();
    let metadata: Value = serde_json::from_slice(&metadata.expect("cargo runs").stdout).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    let check = |command: DocCommand| {
        let values = |flag: &'static str| {
            command
                .words
                .windows(2)
                .filter(move |pair| pair[0] == flag)
                .map(|pair| pair[1].as_str())
        };
        let package = |name: &str| packages.iter().find(|package| package["name"] == name);
        let has_target = |name: &str| {
            let mut targets = values("-p")
                .filter_map(package)
                .flat_map(|package| package["targets"].as_array().unwrap());
            targets.any(|target| target["name"] == name)
        };
        let is_workspace_package = |name: &&str| name.starts_with("synod");
        let missing =
            values("-p").filter(is_workspace_package).find(|name| package(name).is_none());
        let missing = missing
            .or_else(|| values("--bench").chain(values("--test")).find(|name| !has_target(name)));
        Some(format!("{}: unknown package or target {}", command.location, missing?))
    };
    assert_no_errors(commands_of("cargo").into_iter().filter_map(check));
}

#[test]
fn cli_page_lists_every_env_var() {
    let name = Regex::new(r"\bSYNOD_[A-Z0-9_]*[A-Z0-9]\b").unwrap();
    let names = |text: &str| -> BTreeSet<String> {
        name.find_iter(text).map(|found| found.as_str().to_owned()).collect()
    };
    let in_file = |path: &Path| names(&fs::read_to_string(repository().join(path)).unwrap());
    let sources = ["rs", "py", "sh", "js"].into_iter().flat_map(files);
    let used_in_code: BTreeSet<String> = sources.flat_map(|path| in_file(&path)).collect();
    let documented = names(&DocPage::read("docs/reference/cli.md").text);
    assert_no_errors(
        used_in_code
            .difference(&documented)
            .map(|name| format!("docs/reference/cli.md lacks {name}")),
    );
    assert_no_errors(
        documented.difference(&used_in_code).map(|name| format!("no code uses {name}")),
    );
}
