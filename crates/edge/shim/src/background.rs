//! The log notice for a program that daemonizes.

/// Hints for keeping well-known servers in the foreground.
const FOREGROUND_HINTS: [(&str, &str); 8] = [
    ("apache2", "run it with `-D FOREGROUND`"),
    ("httpd", "run it with `-D FOREGROUND`"),
    ("nginx", "run it with `-g \"daemon off;\"`"),
    ("php-fpm", "run it with `--nodaemonize`"),
    ("postgres", "use `postgres -D DIR` instead of `pg_ctl start`"),
    ("redis-server", "run it with `--daemonize no`"),
    ("sshd", "run it with `-D`"),
    ("valkey-server", "run it with `--daemonize no`"),
];

/// Returns the notice for `programs` that are still running after the main process has exited.
pub(crate) fn background_notice(programs: &[String]) -> String {
    let mut names: Vec<&str> = programs.iter().map(String::as_str).collect();
    names.sort_unstable();
    names.dedup();
    let known = names.iter().find_map(|name| {
        let found = FOREGROUND_HINTS.iter().find(|(known, _)| {
            // Allow a version suffix, as in `php-fpm8.2`.
            name.strip_prefix(known).is_some_and(|rest| !rest.contains(char::is_alphabetic))
        });
        found.map(|(_, remedy)| *remedy)
    });
    let remedy = known.unwrap_or(
        "keep it in the foreground with an option such as `--foreground`, or run it without `&`",
    );
    format!(
        "the `run` command exited and left {} in the background, which will be stopped; {remedy}",
        names.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_foreground_option() {
        let check = |programs: &[&str], parts: [&str; 2]| {
            let programs: Vec<String> = programs.iter().map(|name| (*name).to_owned()).collect();
            let text = background_notice(&programs);
            assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        };
        check(&["nginx", "nginx"], ["left nginx in", "daemon off;"]);
        check(&["sh", "postgres"], ["left postgres, sh in", "postgres -D DIR"]);
        check(&["php-fpm8.2"], ["php-fpm8.2", "--nodaemonize"]);
        check(&["sleep"], ["sleep", "without `&`"]);
        check(&["sshd-session"], ["sshd-session", "without `&`"]);
    }
}
