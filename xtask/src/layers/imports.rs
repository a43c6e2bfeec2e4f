//! Finds the imports between the top-level modules of a crate.
//!
//! The scanner reads tokens, so it also sees paths in macro calls. It resolves paths that start
//! with `crate` or `super`, including the names that the crate root imports. It skips test code.
//! It does not see method calls, and does not follow `#[path]` or `include!`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};

/// A reference from one top-level module to another.
#[derive(Debug)]
pub(super) struct ModuleImport {
    pub(super) from: String,
    pub(super) to: String,
    /// The imported path, relative to the crate root.
    pub(super) item: String,
    pub(super) file: PathBuf,
    pub(super) line: usize,
}

/// Returns the imports of the crate whose root file is `crate_root`, in source order.
pub(super) fn read(crate_root: &Path) -> anyhow::Result<Vec<ModuleImport>> {
    let mut scanner =
        ImportScanner { source_dir: crate_root.with_file_name(""), ..ImportScanner::default() };
    scanner.scan_file(crate_root, &[])?;
    let imports = std::mem::take(&mut scanner.imports).into_iter();
    let resolved = imports.filter_map(|import| {
        Some(ModuleImport { to: scanner.module_of(&import.to)?.clone(), ..import })
    });
    Ok(resolved.filter(|import| import.from != import.to).collect())
}

#[derive(Default)]
struct ImportScanner {
    source_dir: PathBuf,
    top_level_modules: BTreeSet<String>,
    /// The names that the root imports, each with the first segment of its path.
    root_imports: BTreeMap<String, String>,
    /// The modules that the root imports with `*`.
    root_globs: Vec<Vec<String>>,
    /// The names that each module defines or re-exports.
    names: BTreeMap<Vec<String>, BTreeSet<String>>,
    /// The unresolved imports: `to` is still a name in the crate root, which may be a re-export
    /// instead of a module.
    imports: Vec<ModuleImport>,
}

impl ImportScanner {
    /// Returns the top-level module that provides `crate::<name>`.
    fn module_of(&self, name: &str) -> Option<&String> {
        let has_name =
            |module: &&Vec<String>| self.names.get(*module).is_some_and(|all| all.contains(name));
        self.top_level_modules.get(name).or_else(|| {
            let from_glob = || self.root_globs.iter().find(has_name)?.first();
            self.top_level_modules.get(self.root_imports.get(name).or_else(from_glob)?)
        })
    }

    fn scan_file(&mut self, file: &Path, module: &[String]) -> anyhow::Result<()> {
        let text =
            fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
        let stream =
            text.parse().map_err(|error| anyhow!("cannot parse {}: {error}", file.display()))?;
        self.scan(stream, file, module)
    }

    fn scan(&mut self, stream: TokenStream, file: &Path, module: &[String]) -> anyhow::Result<()> {
        let tokens: Vec<_> = stream.into_iter().collect();
        let mut rest = tokens.as_slice();
        while let [token, tail @ ..] = rest {
            rest = match (token, tail) {
                (_, [TokenTree::Group(attribute), item @ ..]) if is_punct(token, '#') => {
                    if is_test_only(attribute) {
                        skip_item(item)
                    } else {
                        item
                    }
                }
                (_, [TokenTree::Ident(name), body, tail @ ..]) if is_word(token, &["mod"]) => {
                    self.scan_module(name.to_string(), body, file, module)?;
                    tail
                }
                _ if is_word(token, &["use"]) => self.scan_use(tail, file, module),
                _ if is_word(token, &["crate", "super"]) => {
                    let mut paths = Vec::new();
                    let tail = parse_paths(rest, Vec::new(), &mut paths);
                    paths.iter().for_each(|path| self.add_import(path, file, module));
                    tail
                }
                (_, [TokenTree::Ident(name), ..]) if is_word(token, DEFINITION_KEYWORDS) => {
                    self.names.entry(module.to_vec()).or_default().insert(name.to_string());
                    tail
                }
                (TokenTree::Group(group), _) => {
                    self.scan(group.stream(), file, module)?;
                    tail
                }
                _ => tail,
            };
        }
        Ok(())
    }

    fn scan_module(
        &mut self,
        name: String,
        body: &TokenTree,
        file: &Path,
        parent: &[String],
    ) -> anyhow::Result<()> {
        let module = [parent, &[name]].concat();
        self.top_level_modules.insert(module[0].clone());
        if let TokenTree::Group(body) = body {
            return self.scan(body.stream(), file, &module);
        }
        let dir = self.source_dir.join(module.join("/").replace("r#", ""));
        let files = [dir.with_extension("rs"), dir.join("mod.rs")];
        files.iter().filter(|file| file.exists()).try_for_each(|file| self.scan_file(file, &module))
    }

    fn scan_use<'a>(
        &mut self,
        tokens: &'a [TokenTree],
        file: &Path,
        module: &[String],
    ) -> &'a [TokenTree] {
        let mut paths = Vec::new();
        let rest = parse_paths(tokens, Vec::new(), &mut paths);
        for path in paths {
            if !module.is_empty() {
                self.add_import(&path, file, module);
                // A name from the module's own children may be a re-export.
                if !matches!(path.segments[0].as_str(), "crate" | "super") {
                    self.names.entry(module.to_vec()).or_default().insert(path.name);
                }
                continue;
            }
            match path.resolve(module).as_slice() {
                [parent @ .., last] if last == "*" => self.root_globs.push(parent.to_vec()),
                [first, ..] => _ = self.root_imports.insert(path.name, first.clone()),
                [] => {}
            }
        }
        rest
    }

    fn add_import(&mut self, path: &SourcePath, file: &Path, module: &[String]) {
        let target = path.resolve(module);
        if let ([from, ..], [to, ..]) = (module, target.as_slice()) {
            self.imports.push(ModuleImport {
                from: from.clone(),
                to: to.clone(),
                item: target.join("::"),
                file: file.to_owned(),
                line: path.line,
            });
        }
    }
}

const DEFINITION_KEYWORDS: &[&str] = &["const", "enum", "fn", "static", "struct", "trait", "type"];

/// A path as written in the source, with `use` groups expanded.
struct SourcePath {
    segments: Vec<String>,
    /// The name that a `use` of the path binds.
    name: String,
    line: usize,
}

impl SourcePath {
    /// Returns the segments from the crate root. A path into another crate stays below `module`.
    fn resolve(&self, module: &[String]) -> Vec<String> {
        let mut resolved = module.to_vec();
        for segment in &self.segments {
            match segment.as_str() {
                "crate" => resolved.clear(),
                "self" => {}
                "super" => _ = resolved.pop(),
                _ => resolved.push(segment.clone()),
            }
        }
        resolved
    }
}

/// Appends the path or `use` tree at the start of `tokens` to `paths`, and returns the rest.
fn parse_paths<'a>(
    tokens: &'a [TokenTree],
    mut segments: Vec<String>,
    paths: &mut Vec<SourcePath>,
) -> &'a [TokenTree] {
    let [first, rest @ ..] = tokens else { return tokens };
    if let TokenTree::Group(group) = first {
        let tokens: Vec<_> = group.stream().into_iter().collect();
        for tree in tokens.split(|token| is_punct(token, ',')) {
            parse_paths(tree, segments.clone(), paths);
        }
        return rest;
    }
    if segments.is_empty() || !is_word(first, &["self"]) {
        segments.push(first.to_string());
    }
    let name = match rest {
        [a, b, next, ..] if is_punct(a, ':') && is_punct(b, ':') && !is_punct(next, '<') => {
            return parse_paths(&rest[2..], segments, paths);
        }
        [keyword, alias, ..] if is_word(keyword, &["as"]) => alias.to_string(),
        _ => segments[segments.len() - 1].clone(),
    };
    paths.push(SourcePath { segments, name, line: first.span().start().line });
    rest
}

fn is_test_only(attribute: &Group) -> bool {
    let is_cfg = attribute.stream().into_iter().next().is_some_and(|name| is_word(&name, &["cfg"]));
    is_cfg && {
        let text = attribute.stream().to_string().replace(' ', "");
        text == "cfg(test)" || text.starts_with("cfg(all(test,")
    }
}

/// Returns the tokens after the item, statement or field at the start of `tokens`.
fn skip_item(tokens: &[TokenTree]) -> &[TokenTree] {
    // A comma ends a field, but not an item with generics.
    let mut is_item = false;
    let end = tokens.iter().position(|token| {
        is_item |= is_word(token, DEFINITION_KEYWORDS) || is_word(token, &["impl", "let"]);
        matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Brace)
            || is_punct(token, ';')
            || (!is_item && is_punct(token, ','))
    });
    end.map_or(&[], |end| &tokens[end + 1..])
}

fn is_punct(token: &TokenTree, expected: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == expected)
}

fn is_word(token: &TokenTree, words: &[&str]) -> bool {
    matches!(token, TokenTree::Ident(ident) if words.iter().any(|word| ident == word))
}
