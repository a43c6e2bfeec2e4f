//! Builds the command that reproduces one seed.

/// The flags that select seeds and targets.
const SEARCH_FLAGS: [&str; 3] = ["--minutes", "--only", "--seed"];

/// Returns `args` as a shell command, with the search flags replaced by `seed` and `only`.
pub(super) fn for_seed(
    args: impl Iterator<Item = String>,
    seed: u64,
    only: Option<&str>,
) -> String {
    let mut args = args.skip(1);
    let mut words = vec!["synod".to_owned()];
    let mut separator = None;
    while let Some(arg) = args.next() {
        if arg == "--" {
            separator = Some(arg);
            break;
        }
        if SEARCH_FLAGS.contains(&arg.as_str()) {
            args.next();
        } else if !SEARCH_FLAGS.iter().any(|option| arg.starts_with(&format!("{option}="))) {
            words.push(synod_shell::quote_if_needed(&arg));
        }
    }
    words.extend(["--seed".to_owned(), seed.to_string()]);
    words.extend(only.into_iter().flat_map(|service| ["--only".to_owned(), service.to_owned()]));
    words.extend(separator);
    words.extend(args.map(|arg| synod_shell::quote_if_needed(&arg)));
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(line: &[&str], only: Option<&str>, expected: &str) {
        assert_eq!(for_seed(line.iter().map(|arg| (*arg).to_owned()), 7, only), expected);
    }

    #[test]
    fn replaces_search_flags_with_seed() {
        check(
            &[
                "/bin/synod",
                "rehearse",
                "app.toml",
                "--minutes",
                "3",
                "--seed=1",
                "--",
                "sh",
                "-c",
                "x $A",
                "--seed",
            ],
            None,
            "synod rehearse app.toml --seed 7 -- sh -c 'x $A' --seed",
        );
        check(&["synod", "rehearse", "--only", "a"], Some("b"), "synod rehearse --seed 7 --only b");
    }
}
