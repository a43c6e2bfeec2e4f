//! Detects programs that daemonize, which Synod cannot supervise.

use std::path::{Path, PathBuf};

use synod_shell::SimpleCommand;
use synod_spec::{Service, resolve_path};

/// The arguments that decide whether a program daemonizes. Each is one or more whole words.
enum DaemonizeRule {
    DetachesWith(&'static [&'static str]),
    DetachesWithout(&'static [&'static str]),
}

use DaemonizeRule::{DetachesWith, DetachesWithout};

/// Each program, its rule, and the command that keeps it in the foreground.
const PROGRAMS: [(&str, DaemonizeRule, &str); 27] = [
    ("apache2ctl", DetachesWith(&["restart", "start"]), "apache2ctl -DFOREGROUND"),
    ("apachectl", DetachesWith(&["restart", "start"]), "apachectl -DFOREGROUND"),
    ("caddy", DetachesWith(&["start"]), "caddy run"),
    ("celery", DetachesWith(&["--detach", "-D", "multi"]), "celery worker"),
    (
        "dnsmasq",
        DetachesWithout(&["-d", "-k", "--keep-in-foreground", "--no-daemon"]),
        "dnsmasq -k",
    ),
    ("elasticsearch", DetachesWith(&["-d", "--daemonize"]), "elasticsearch"),
    ("gunicorn", DetachesWith(&["-D", "--daemon"]), "gunicorn without that option"),
    ("haproxy", DetachesWith(&["-D"]), "haproxy -db"),
    (
        "kafka-server-start.sh",
        DetachesWith(&["-daemon"]),
        "kafka-server-start.sh without that option",
    ),
    ("keydb-server", DetachesWith(&["--daemonize yes"]), "keydb-server --daemonize no"),
    ("memcached", DetachesWith(&["-d", "--daemon"]), "memcached without that option"),
    ("mongod", DetachesWith(&["--fork"]), "mongod without that option"),
    ("mosquitto", DetachesWith(&["-d", "--daemon"]), "mosquitto without that option"),
    ("mysqld", DetachesWith(&["-D", "--daemonize"]), "mysqld without that option"),
    (
        "nginx",
        DetachesWithout(&["daemon off", "-h", "-s", "-t", "-T", "-v", "-V"]),
        "nginx -g \"daemon off;\"",
    ),
    ("pg_ctl", DetachesWith(&["restart", "start"]), "postgres -D DIR"),
    ("pg_ctlcluster", DetachesWith(&["restart", "start"]), "postgres -D DIR"),
    ("pm2", DetachesWith(&["start"]), "pm2-runtime start"),
    ("rabbitmq-server", DetachesWith(&["-detached"]), "rabbitmq-server without that option"),
    ("redis-server", DetachesWith(&["--daemonize yes"]), "redis-server --daemonize no"),
    ("sshd", DetachesWithout(&["-D", "-d", "-t", "-T"]), "sshd -D"),
    ("supervisord", DetachesWithout(&["-n", "--nodaemon"]), "supervisord -n"),
    ("systemctl", DetachesWith(&["restart", "start"]), "the program that it starts"),
    ("uwsgi", DetachesWith(&["-d", "--daemonize"]), "uwsgi without that option"),
    ("valkey-server", DetachesWith(&["--daemonize yes"]), "valkey-server --daemonize no"),
    ("varnishd", DetachesWithout(&["-C", "-d", "-F"]), "varnishd -F"),
    ("zkServer.sh", DetachesWith(&["restart", "start"]), "zkServer.sh start-foreground"),
];

/// Warns if the service's last command goes into the background. Earlier commands may do so.
pub(crate) fn background_hint(
    service: &Service,
    commands: &[SimpleCommand],
    read_file: &dyn Fn(&Path) -> Option<String>,
) -> Option<String> {
    let (name, last) = (&service.name, commands.last()?);
    let program = last.program();
    if last.is_background && !commands.iter().any(|command| command.program() == "wait") {
        return Some(format!(
            "service {name} starts {program} in the background at the end of its script, so it \
             is stopped when the script exits: remove the last &"
        ));
    }
    let (_, marker, foreground_command) = PROGRAMS.iter().find(|(known, ..)| *known == program)?;
    let words = format!(" {} ", last.words[1..].join(" ").replace(';', " "));
    let has_argument = |marker: &&&str| words.contains(&format!(" {marker} "));
    let config_daemonize_flag = config_daemonizes(service, last, read_file);
    let trigger = match marker {
        DetachesWith(markers) => match markers.iter().find(has_argument) {
            Some(marker) => format!(" with {marker}"),
            None if config_daemonize_flag == Some(true) && !words.contains(" --daemonize no ") => {
                " with this configuration".to_owned()
            }
            None => return None,
        },
        DetachesWithout(markers)
            if config_daemonize_flag == Some(false)
                || markers.iter().any(|marker| has_argument(&marker)) =>
        {
            return None;
        }
        DetachesWithout(_) => String::new(),
    };
    Some(format!(
        "service {name} runs {program}, which{trigger} goes into the background, where Synod \
         cannot supervise it: write {foreground_command}"
    ))
}

/// Returns whether the program's configuration file enables daemonizing, or `None` if unknown.
fn config_daemonizes(
    service: &Service,
    command: &SimpleCommand,
    read_file: &dyn Fn(&Path) -> Option<String>,
) -> Option<bool> {
    let resolve = |dir: &Path, file: &str| resolve_path(dir, file);
    let (file, key): (PathBuf, &str) = match command.program() {
        "nginx" => {
            let prefix = command.option_value("-p").map(|prefix| resolve(&service.dir, prefix));
            let file = command.option_value("-c").unwrap_or("/etc/nginx/nginx.conf");
            (resolve(prefix.as_deref().unwrap_or(Path::new("/etc/nginx")), file), "daemon")
        }
        "keydb-server" | "redis-server" | "valkey-server" => {
            let file = command.words.get(1).filter(|word| !word.starts_with('-'))?;
            (resolve(&service.dir, file), "daemonize")
        }
        _ => return None,
    };
    let text = read_file(&file)?;
    let value = text.lines().rev().find_map(|line| {
        let mut words = line.split([' ', '\t', ';']).filter(|word| !word.is_empty());
        (words.next() == Some(key)).then(|| words.next()).flatten()
    })?;
    Some(["on", "yes"].contains(&value))
}

#[cfg(test)]
mod tests {
    use crate::tests::hints_with_files;

    #[test]
    fn detects_daemonizing_programs() {
        let read_file = |path: &std::path::Path| {
            let text = match path.to_str()? {
                "/srv/conf/off.conf" => "# daemon on;\ndaemon off;\nhttp {}\n",
                "/srv/redis.conf" => "port 0\ndaemonize yes\n",
                _ => return None,
            };
            Some(text.to_owned())
        };
        let check = |run: &str, part: &str| {
            let mut hints = hints_with_files(
                &format!("data = 'x'\nstop.signal = 'INT'\nrun = {run}"),
                &read_file,
            );
            hints.retain(|hint| !hint.contains("no shell"));
            assert_eq!(hints.is_empty(), part.is_empty(), "{run}: {hints:?}");
            assert!(hints.join("").contains(part), "{run}: {hints:?}");
        };
        check(
            "'nginx -c /x.conf'",
            "goes into the background, where Synod cannot supervise it: write nginx -g \"daemon \
             off;\"",
        );
        check("\"nginx -g 'daemon off;'\"", "");
        check("\"nginx -g 'worker_processes 1; daemon off;'\"", "");
        check("'nginx -p conf -c off.conf'", "");
        check("'nginx -t'", "");
        check("'redis-server --daemonize yes'", "which with --daemonize yes goes");
        check("'redis-server --dir x'", "");
        check("'redis-server redis.conf'", "which with this configuration goes");
        check("'redis-server redis.conf --daemonize no'", "");
        check("'pg_ctl -D x start'", "write postgres -D DIR");
        check("'pg_ctl -D x stop'", "");
        check("['sh', '-c', 'exec gunicorn app -D']", "gunicorn without that option");
        check("['sh', '-c', 'pg_ctl -D x start; psql -f x; pg_ctl -D x stop']", "");
        check("['sh', '-c', 'nginx; tail -f /var/log/nginx/access.log']", "");
        check("['sh', '-c', 'web &']", "starts web in the background");
        check("['sh', '-c', 'web & worker & wait']", "");
    }
}
