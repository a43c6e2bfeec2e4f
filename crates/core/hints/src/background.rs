//! Programs that put themselves into the background, where Synod cannot look after them.

use std::path::{Path, PathBuf};

use synod_shell::Command;
use synod_spec::{Service, resolve_path};

/// What tells whether a program goes into the background. Each is one or more whole words.
enum Sign {
    /// It goes when it is given one of these.
    Goes(&'static [&'static str]),
    /// It goes unless it is given one of these.
    Stays(&'static [&'static str]),
}

use Sign::{Goes, Stays};

/// The programs, and how they are told to stay.
const PROGRAMS: [(&str, Sign, &str); 27] = [
    ("apache2ctl", Goes(&["restart", "start"]), "apache2ctl -DFOREGROUND"),
    ("apachectl", Goes(&["restart", "start"]), "apachectl -DFOREGROUND"),
    ("caddy", Goes(&["start"]), "caddy run"),
    ("celery", Goes(&["--detach", "-D", "multi"]), "celery worker"),
    ("dnsmasq", Stays(&["-d", "-k", "--keep-in-foreground", "--no-daemon"]), "dnsmasq -k"),
    ("elasticsearch", Goes(&["-d", "--daemonize"]), "elasticsearch"),
    ("gunicorn", Goes(&["-D", "--daemon"]), "gunicorn without it"),
    ("haproxy", Goes(&["-D"]), "haproxy -db"),
    ("kafka-server-start.sh", Goes(&["-daemon"]), "kafka-server-start.sh without it"),
    ("keydb-server", Goes(&["--daemonize yes"]), "keydb-server --daemonize no"),
    ("memcached", Goes(&["-d", "--daemon"]), "memcached without it"),
    ("mongod", Goes(&["--fork"]), "mongod without it"),
    ("mosquitto", Goes(&["-d", "--daemon"]), "mosquitto without it"),
    ("mysqld", Goes(&["-D", "--daemonize"]), "mysqld without it"),
    (
        "nginx",
        Stays(&["daemon off", "-h", "-s", "-t", "-T", "-v", "-V"]),
        "nginx -g \"daemon off;\"",
    ),
    ("pg_ctl", Goes(&["restart", "start"]), "postgres -D DIR"),
    ("pg_ctlcluster", Goes(&["restart", "start"]), "postgres -D DIR"),
    ("pm2", Goes(&["start"]), "pm2-runtime start"),
    ("rabbitmq-server", Goes(&["-detached"]), "rabbitmq-server without it"),
    ("redis-server", Goes(&["--daemonize yes"]), "redis-server --daemonize no"),
    ("sshd", Stays(&["-D", "-d", "-t", "-T"]), "sshd -D"),
    ("supervisord", Stays(&["-n", "--nodaemon"]), "supervisord -n"),
    ("systemctl", Goes(&["restart", "start"]), "the program that it starts"),
    ("uwsgi", Goes(&["-d", "--daemonize"]), "uwsgi without it"),
    ("valkey-server", Goes(&["--daemonize yes"]), "valkey-server --daemonize no"),
    ("varnishd", Stays(&["-C", "-d", "-F"]), "varnishd -F"),
    ("zkServer.sh", Goes(&["restart", "start"]), "zkServer.sh start-foreground"),
];

/// What to write where the service's last program goes into the background. Those before it may.
pub(crate) fn background(
    service: &Service,
    commands: &[Command],
    text_at: &dyn Fn(&Path) -> Option<String>,
) -> Option<String> {
    let (name, last) = (&service.name, commands.last()?);
    let program = last.program();
    if last.is_background && !commands.iter().any(|command| command.program() == "wait") {
        return Some(format!(
            "service {name} lets go of {program} at the end of its script, and what a script leaves \
             behind is ended with it: leave out the last &"
        ));
    }
    let (_, sign, stays) = PROGRAMS.iter().find(|(known, ..)| *known == program)?;
    let words = format!(" {} ", last.words[1..].join(" ").replace(';', " "));
    let is_given = |sign: &&&str| words.contains(&format!(" {sign} "));
    let configured = configured(service, last, text_at);
    let why = match sign {
        Goes(signs) => match signs.iter().find(is_given) {
            Some(sign) => format!(" by {sign}"),
            None if configured == Some(true) && !words.contains(" --daemonize no ") => {
                " by its configuration".to_owned()
            }
            None => return None,
        },
        Stays(signs) if configured == Some(false) || signs.iter().any(|sign| is_given(&sign)) => {
            return None;
        }
        Stays(_) => String::new(),
    };
    Some(format!(
        "service {name} runs {program}, which{why} goes into the background, where Synod cannot look \
         after it: write {stays}"
    ))
}

/// Whether the program's configuration sends it into the background, where it says anything about that.
fn configured(
    service: &Service,
    command: &Command,
    text_at: &dyn Fn(&Path) -> Option<String>,
) -> Option<bool> {
    let at = |dir: &Path, file: &str| resolve_path(dir, file);
    let (file, key): (PathBuf, &str) = match command.program() {
        "nginx" => {
            let prefix = command.value("-p").map(|prefix| at(&service.dir, prefix));
            let file = command.value("-c").unwrap_or("/etc/nginx/nginx.conf");
            (at(prefix.as_deref().unwrap_or(Path::new("/etc/nginx")), file), "daemon")
        }
        "keydb-server" | "redis-server" | "valkey-server" => {
            let file = command.words.get(1).filter(|word| !word.starts_with('-'))?;
            (at(&service.dir, file), "daemonize")
        }
        _ => return None,
    };
    let text = text_at(&file)?;
    let value = text.lines().rev().find_map(|line| {
        let mut words = line.split([' ', '\t', ';']).filter(|word| !word.is_empty());
        (words.next() == Some(key)).then(|| words.next()).flatten()
    })?;
    Some(["on", "yes"].contains(&value))
}

#[cfg(test)]
mod tests {
    use crate::tests::with_files;

    #[test]
    fn programs_that_leave_are_named_with_how_they_stay() {
        let text_at = |path: &std::path::Path| {
            let text = match path.to_str()? {
                "/srv/conf/off.conf" => "# daemon on;\ndaemon off;\nhttp {}\n",
                "/srv/redis.conf" => "port 0\ndaemonize yes\n",
                _ => return None,
            };
            Some(text.to_owned())
        };
        let check = |run: &str, part: &str| {
            let mut hints =
                with_files(&format!("data = 'x'\nstop.signal = 'INT'\nrun = {run}"), &text_at);
            hints.retain(|hint| !hint.contains("no shell"));
            assert_eq!(hints.is_empty(), part.is_empty(), "{run}: {hints:?}");
            assert!(hints.join("").contains(part), "{run}: {hints:?}");
        };
        check(
            "'nginx -c /x.conf'",
            "goes into the background, where Synod cannot look after it: write nginx -g \"daemon off;\"",
        );
        check("\"nginx -g 'daemon off;'\"", "");
        check("\"nginx -g 'worker_processes 1; daemon off;'\"", "");
        check("'nginx -p conf -c off.conf'", "");
        check("'nginx -t'", "");
        check("'redis-server --daemonize yes'", "which by --daemonize yes goes");
        check("'redis-server --dir x'", "");
        check("'redis-server redis.conf'", "which by its configuration goes");
        check("'redis-server redis.conf --daemonize no'", "");
        check("'pg_ctl -D x start'", "write postgres -D DIR");
        check("'pg_ctl -D x stop'", "");
        check("['sh', '-c', 'exec gunicorn app -D']", "gunicorn without it");
        check("['sh', '-c', 'pg_ctl -D x start; psql -f x; pg_ctl -D x stop']", "");
        check("['sh', '-c', 'nginx; tail -f /var/log/nginx/access.log']", "");
        check("['sh', '-c', 'web &']", "lets go of web");
        check("['sh', '-c', 'web & worker & wait']", "");
    }
}
