//! Detects programs that refuse to run as root. Applies if the daemon runs as root.

use synod_shell::SimpleCommand;
use synod_spec::Service;

/// Each program, and the user that its packages create.
const PROGRAMS: [(&str, &str); 3] =
    [("elasticsearch", "elasticsearch"), ("initdb", "postgres"), ("postgres", "postgres")];

/// Wrappers that switch to another user.
const USER_SWITCHERS: [&str; 8] =
    ["chpst", "doas", "gosu", "runuser", "setpriv", "setuidgid", "su", "sudo"];

/// Suggests a `user` if the service would run one of these programs as root.
pub(crate) fn root_hint(service: &Service, commands: &[SimpleCommand]) -> Option<String> {
    let switches_user =
        |word: &str| word.split(['/', ' ']).any(|part| USER_SWITCHERS.contains(&part));
    if service.user.is_some() || service.run_words().iter().any(|word| switches_user(word)) {
        return None;
    }
    let find_program =
        |command: &SimpleCommand| PROGRAMS.iter().find(|(name, _)| *name == command.program());
    let (program, user) = commands.iter().find_map(find_program)?;
    let name = &service.name;
    Some(format!(
        "service {name} runs {program}, which refuses to run as root: with `user = \"{user}\"` it runs as \
         that user"
    ))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use synod_manifest::{ManifestOptions, parse};

    use crate::hints;

    #[test]
    fn suggests_user_under_root() {
        let check = |lines: &str, expected: bool| {
            let text = format!("app = 'a'\n[service.s]\n{lines}\n");
            let app = parse(&text, Path::new("/app.toml"), &ManifestOptions::default()).unwrap();
            let hinted = |is_root| {
                let hints = hints(&app, is_root, &|_| None);
                hints.iter().any(|hint| hint.contains("refuses to run as root"))
            };
            assert_eq!((hinted(true), hinted(false)), (expected, false), "{lines}");
        };
        check("run = 'postgres -D x'", true);
        check("run = ['sh', '-c', 'test -e x || initdb -D x']", true);
        check("run = 'postgres -D x'\nuser = 'postgres'", false);
        check("run = '/usr/sbin/runuser -u postgres -- postgres -D x'", false);
        check("run = ['sh', '-c', 'exec gosu postgres postgres -D x']", false);
        check("run = 'redis-server'", false);
    }
}
