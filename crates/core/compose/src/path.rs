//! Lexical path operations. The project root is `.`.

/// Joins `path` to `dir`, and normalizes `.` and `..`.
pub fn join(dir: &str, path: &str) -> String {
    let whole = if path.starts_with('/') { path.to_owned() } else { format!("{dir}/{path}") };
    let mut parts: Vec<&str> = Vec::new();
    for part in whole.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    match (whole.starts_with('/'), parts.join("/")) {
        (true, joined) => format!("/{joined}"),
        (false, joined) if joined.is_empty() => ".".to_owned(),
        (false, joined) => joined,
    }
}

pub fn parent(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some(("", _)) => "/",
        Some((parent, _)) => parent,
        None => ".",
    }
}

pub fn name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Returns `path` relative to `dir`. The result starts with `.` or `/`, so that a program is not
/// looked up in `PATH`.
pub fn relative(dir: &str, path: &str) -> String {
    if path.starts_with('/') {
        return path.to_owned();
    }
    let parts = |path| str::split(path, '/').filter(|part| *part != ".").collect::<Vec<_>>();
    let (dir, path) = (parts(dir), parts(path));
    let shared = dir.iter().zip(&path).take_while(|(a, b)| a == b).count();
    let up = if shared == dir.len() { vec!["."] } else { vec![".."; dir.len() - shared] };
    [&up[..], &path[shared..]].concat().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_normalizes() {
        for (dir, path, expected) in [
            (".", "./web/", "web"),
            ("docker", "..", "."),
            (".", "../../api", "../../api"),
            ("web", "/etc/../srv", "/srv"),
        ] {
            assert_eq!(join(dir, path), expected);
        }
    }

    #[test]
    fn relative_path_starts_with_dot() {
        assert_eq!(relative(".", "bin/run"), "./bin/run");
        assert_eq!(relative("web", "web"), ".");
        assert_eq!(relative("apps/web", "db/password"), "../../db/password");
    }
}
