//! The command that repeats one seed.

/// The options that say what is tried.
const OF_SEEDS: [&str; 3] = ["--minutes", "--only", "--seed"];

/// This command line with one seed in the place of those it had, for a shell.
pub(super) fn repeat(args: impl Iterator<Item = String>, seed: u64, only: Option<&str>) -> String {
    let mut args = args.skip(1);
    let mut words = vec!["synod".to_owned()];
    let mut load = None;
    while let Some(word) = args.next() {
        if word == "--" {
            load = Some(word);
            break;
        }
        if OF_SEEDS.contains(&word.as_str()) {
            args.next();
        } else if !OF_SEEDS.iter().any(|option| word.starts_with(&format!("{option}="))) {
            words.push(synod_shell::quote_if_needed(&word));
        }
    }
    words.extend(["--seed".to_owned(), seed.to_string()]);
    words.extend(only.into_iter().flat_map(|service| ["--only".to_owned(), service.to_owned()]));
    words.extend(load);
    words.extend(args.map(|word| synod_shell::quote_if_needed(&word)));
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(line: &[&str], only: Option<&str>, repeated: &str) {
        assert_eq!(repeat(line.iter().map(|word| (*word).to_owned()), 7, only), repeated);
    }

    #[test]
    fn a_command_is_repeated_with_one_seed() {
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
