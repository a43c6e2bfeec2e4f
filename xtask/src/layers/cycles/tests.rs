use std::fs;

use super::*;

fn check_files(files: &[(&str, &str)]) -> anyhow::Result<Vec<String>> {
    let root = tempfile::tempdir()?;
    for (name, text) in files {
        let path = root.path().join(name);
        fs::create_dir_all(path.with_file_name(""))?;
        fs::write(path, text)?;
    }
    check(root.path(), &root.path().join("lib.rs"))
}

/// Checks a crate in which `b` imports `a`, and `a` has the given source.
fn has_cycle(a: &str) -> bool {
    let lib = "mod a; mod b; pub use b::{B, C as Alias, inner::*}; use std::fmt; struct Root;";
    let b = "use crate::a::A; pub mod inner { use crate::Root; pub struct Globbed; }";
    !check_files(&[("lib.rs", lib), ("a.rs", a), ("b.rs", b)]).unwrap().is_empty()
}

#[test]
fn reports_file_and_line_of_each_import() {
    let found = check_files(&[
        ("lib.rs", "mod a; mod b; mod c; mod d { use crate::a::A; }"),
        ("a.rs", "mod child;"),
        ("a/child.rs", "//! Doc.\nuse crate::{\n    b::B,\n};"),
        ("b.rs", "\nfn f() { crate::c::g::<u8>() }"),
        ("c/mod.rs", "use super::a;"),
    ]);
    let expected = "\
import cycle a -> b -> c -> a; move the shared items to a module that imports none of these
  a/child.rs:3: a uses crate::b::B
  b.rs:2: b uses crate::c::g
  c/mod.rs:1: c uses crate::a";
    assert_eq!(found.unwrap(), [expected]);
}

#[test]
fn detects_all_path_forms() {
    for source in [
        "use crate::b::*;",
        "use crate::{Root, b::{self, B}};",
        "use crate::B;",
        "use crate::Alias;",
        "use crate::Globbed;",
        "mod child { use super::super::b::B; }",
        "fn f() { println!(\"{}\", crate::b::NAME); }",
        "macro_rules! m { () => { $crate::b::f() } }",
        "#[cfg(not(test))] use crate::B;",
        "#[cfg(test)] mod tests {} use crate::B;",
        "struct S { #[cfg(test)] x: u8, y: crate::B }",
    ] {
        assert!(has_cycle(source), "{source}");
    }
}

#[test]
fn ignores_tests_comments_parents_and_children() {
    for source in [
        "/// [`crate::B`]\nconst S: &str = \"crate::B\"; // crate::B",
        "#[cfg(test)] mod tests { use crate::B; }",
        "#[cfg(all(test, unix))] use crate::{B, Alias};",
        "#[cfg(test)] #[inline] fn f<T, U>() -> crate::B {}",
        "use crate::{Root, fmt};",
        "use other::b::B;",
        "pub(crate) use b::X; mod b { use super::A; } mod c { use super::b::X; }",
    ] {
        assert!(!has_cycle(source), "{source}");
    }
}

#[test]
fn separate_cycles_are_each_reported_once() {
    let lib = "mod a { use crate::{b, c}; } mod b { use crate::a; }
               mod c { use crate::d; } mod d { use crate::c; }";
    assert_eq!(check_files(&[("lib.rs", lib)]).unwrap().len(), 2);
}

#[test]
fn syntax_error_names_file() {
    let error = check_files(&[("lib.rs", "mod a;"), ("a.rs", "fn f( {")]).unwrap_err();
    assert!(error.to_string().contains("a.rs"), "{error}");
}
