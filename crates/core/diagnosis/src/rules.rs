//! The table of known error messages, with their explanations and remedies.
//!
//! If several rules match a line, the first wins. In a pattern, `{}` matches up to the following
//! literal, or to the next whitespace if it comes last, and `{..}` matches the rest of the line.
//! The captures fill the explanation's placeholders in order. Matching ignores case. Each pattern
//! is listed with the program that prints it, and has a real sample in `testdata/printed.txt`.

/// A known kind of problem.
pub(crate) struct OutputRule {
    /// The stable, machine-readable id.
    pub(crate) name: &'static str,
    /// Entries of `(program, pattern, explanation)`.
    pub(crate) patterns: &'static [(&'static str, &'static str, &'static str)],
    pub(crate) remedy: &'static str,
}

/// The id for a restarted instance whose crash matches no rule.
pub(crate) const CRASHED: &str = "crashed";
/// The id for an error that matches no rule.
pub(crate) const FAILED: &str = "failed";
/// Ends the description of a failure that neither a rule nor an exception explains.
pub const UNKNOWN: &str = "the cause is unknown";
pub(crate) const UNKNOWN_REMEDY: &str =
    "read the service's logs from that time; make it log its errors, ideally with the trace id";

pub(crate) const DISK_FULL: &str = "disk-full";
/// The rule for an outgoing connection that was refused or closed.
pub const CONNECTION_FAILED: &str = "nobody-listens";
pub(crate) const PORT_TAKEN: &str = "port-taken";
pub(crate) const OUT_OF_MEMORY: &str = "out-of-memory";
pub(crate) const SLOW_QUERY: &str = "slow-query";

pub(crate) const RULES: &[OutputRule] = &[
    OutputRule {
        name: DISK_FULL,
        patterns: &[("the system", "no space left on device", "the disk is full")],
        remedy: "free disk space, or move the service's directory to another disk",
    },
    OutputRule {
        name: "password-refused",
        patterns: &[
            (
                "PostgreSQL",
                "password authentication failed for user \"{}\"",
                "PostgreSQL refuses the password of the user {}",
            ),
            (
                "clients of PostgreSQL",
                "fe_sendauth: no password supplied",
                "PostgreSQL requires a password, but the service sent none",
            ),
            (
                "MySQL",
                "Access denied for user '{}'@'{}' (using password: YES)",
                "MySQL refuses the password of the user {}",
            ),
            (
                "MongoDB",
                "'codeName': 'AuthenticationFailed'",
                "MongoDB refuses the user or the password",
            ),
            (
                "Redis",
                "invalid username-password pair or user is disabled",
                "Redis refuses the user or the password",
            ),
            (
                "Redis",
                "must be called with the client already authenticated",
                "Redis requires a password, but the service sent none",
            ),
        ],
        remedy: "set the correct password in `env` or `env_file` of the manifest, and run `synod up`",
    },
    OutputRule {
        name: "certificate-expired",
        patterns: &[(
            "OpenSSL, in Node.js, Python and curl",
            "certificate has expired",
            "the certificate of the server that it calls has expired",
        )],
        remedy: "renew that certificate and restart its server; `openssl x509 -noout -enddate -in \
             FILE` shows the expiry date",
    },
    OutputRule {
        name: "endless-redirect",
        patterns: &[
            ("requests", "Exceeded {} redirects", "the server that it calls redirects in a loop"),
            (
                "fetch in Node.js",
                "redirect count exceeded",
                "the server that it calls redirects in a loop",
            ),
            (
                "curl",
                "Maximum ({}) redirects followed",
                "the server that it calls redirects in a loop",
            ),
        ],
        remedy: "`synod why URL` with the URL that it calls shows the loop",
    },
    OutputRule {
        name: OUT_OF_MEMORY,
        patterns: &[
            ("Node.js", "JavaScript heap out of memory", "Node.js ran out of heap memory"),
            ("Java", "java.lang.OutOfMemoryError: {..}", "Java ran out of memory ({})"),
            ("Python", "MemoryError", "it ran out of memory"),
        ],
        remedy: "raise the limit with `--max-old-space-size` of Node.js, `-Xmx` of Java or `ulimit \
             -v`; if no limit is enough, look for a memory leak",
    },
    OutputRule {
        name: PORT_TAKEN,
        patterns: &[
            ("Node.js", "EADDRINUSE: address already in use {}", "{} is taken"),
            ("Flask", "Port {} is in use by another program", "port {} is taken"),
            (
                "gunicorn",
                "connection to ('{}', {}) failed: [Errno 98] Address already in use",
                "{}:{} is taken",
            ),
            (
                "uvicorn",
                "attempting to bind on address ('{}', {}): address already in use",
                "{}:{} is taken",
            ),
            ("Redis", "TCP listening socket {}: bind: Address already in use", "{} is taken"),
            ("nginx", "bind() to {} failed (98: Address already in use)", "{} is taken"),
            ("PostgreSQL", "postmaster already running on port {}?", "port {} is taken"),
            ("the system", "Address already in use", "its listen address is taken"),
        ],
        remedy: "make it listen on `$PORT`, or `${instance.port}` in `run`, which is reserved for \
             it; or stop the process that holds the port",
    },
    OutputRule {
        name: "too-many-connections",
        patterns: &[(
            "PostgreSQL",
            "sorry, too many clients already",
            "PostgreSQL has reached its connection limit",
        )],
        remedy: "use a connection pool, or raise `max_connections` of the server",
    },
    OutputRule {
        name: "database-missing",
        patterns: &[(
            "PostgreSQL",
            "database \"{}\" does not exist",
            "the database {} does not exist",
        )],
        remedy: "create it with `synod exec SERVICE -- createdb NAME`, ideally in a task that the \
             service needs",
    },
    OutputRule {
        name: "table-missing",
        patterns: &[(
            "PostgreSQL",
            "relation \"{}\" does not exist",
            "the table {} does not exist",
        )],
        remedy: "run the migrations, ideally in a task that the service needs",
    },
    OutputRule {
        name: SLOW_QUERY,
        patterns: &[
            (
                "PostgreSQL",
                "canceling statement due to statement timeout",
                "a query took longer than `statement_timeout`",
            ),
            (
                "PostgreSQL, with `log_min_duration_statement`",
                "duration: {} ms  statement: {..}",
                "a query took {} ms: {}",
            ),
        ],
        remedy: "`EXPLAIN ANALYZE` shows where its time goes; most often an index is missing, or another transaction \
                 holds a lock",
    },
    OutputRule {
        name: "host-unknown",
        patterns: &[
            ("Node.js", "getaddrinfo ENOTFOUND {}", "the host {} was not found"),
            ("curl", "Could not resolve host: {}", "the host {} was not found"),
            ("requests", "Failed to resolve '{}'", "the host {} was not found"),
        ],
        remedy: "correct the name; refer to a service of the app with `${service.NAME.host}`",
    },
    OutputRule {
        name: CONNECTION_FAILED,
        patterns: &[
            ("Node.js", "connect ECONNREFUSED {}", "the connection to {} was refused"),
            (
                "clients of PostgreSQL",
                "server at \"{}\", port {} failed: Connection refused",
                "the connection to {}:{} was refused",
            ),
            (
                "clients of PostgreSQL",
                "server at \"{}\", port {} failed: server closed the connection unexpectedly",
                "{}:{} closed the connection",
            ),
            ("redis-cli", "Error: Server closed the connection", "Redis closed the connection"),
            (
                "requests",
                "Connection(host='{}', port={}): Failed to establish a new connection: [Errno 111]",
                "the connection to {}:{} was refused",
            ),
            (
                "redis-py",
                "Error 111 connecting to {}. Connection refused",
                "the connection to {} was refused",
            ),
            (
                "redis-py",
                "Error while reading from {} : (104, 'Connection reset by peer')",
                "{} closed the connection",
            ),
            (
                "PyMySQL",
                "Can't connect to MySQL server on '{}' ([Errno 111] Connection refused)",
                "the connection to MySQL at {} was refused",
            ),
            (
                "PyMongo",
                "ServerSelectionTimeoutError: {}: [Errno 111] Connection refused",
                "the connection to {} was refused",
            ),
            (
                "curl",
                "Failed to connect to {} port {} after",
                "the connection to {}:{} was refused",
            ),
            ("Python", "ConnectionRefusedError: [Errno 111]", "an outgoing connection was refused"),
            (
                "Java",
                "java.net.ConnectException: Connection refused",
                "an outgoing connection was refused",
            ),
        ],
        remedy: "start the server at that address; refer to a service of the app with \
             `${service.NAME.url}`, and wait for it with `needs`",
    },
    OutputRule {
        name: "file-missing",
        patterns: &[
            ("Node.js", "ENOENT: no such file or directory, open '{}'", "the file {} is missing"),
            ("Python", "No such file or directory: '{}'", "the file {} is missing"),
            ("Redis", "can't open config file '{}'", "the file {} is missing"),
            ("nginx", "open() \"{}\" failed (2: No such file", "the file {} is missing"),
            (
                "nginx",
                "cannot load certificate \"{}\"",
                "the certificate {} is missing or can't be read",
            ),
            ("Java", "Unable to access jarfile {}", "the file {} is missing"),
        ],
        remedy: "put the file there or correct its path; relative paths start at the service's `dir`",
    },
    OutputRule {
        name: "package-missing",
        patterns: &[
            ("Node.js", "Cannot find module '{}'", "the module {} is missing"),
            ("Python", "No module named '{}'", "the module {} is missing"),
            ("Java", "Could not find or load main class {}", "the class {} is missing"),
        ],
        remedy: "install the service's dependencies, ideally in its `build`, as in `build = \"npm \
             install\"`; or correct the name",
    },
    OutputRule {
        name: "file-closed",
        patterns: &[
            (
                "Node.js",
                "EACCES: permission denied, open '{}'",
                "it has no permission to open the file {}",
            ),
            (
                "Python",
                "[Errno 13] Permission denied: '{}'",
                "it has no permission to open the file {}",
            ),
        ],
        remedy: "give the service's user access to the file, or run it as another `user`",
    },
    OutputRule {
        name: "too-many-files",
        patterns: &[
            ("Node.js", "EMFILE: too many open files", "it reached its file descriptor limit"),
            ("Python", "[Errno 24] Too many open files", "it reached its file descriptor limit"),
        ],
        remedy: "run `synod up` from a shell with a higher `ulimit -n`; if no limit is enough, look \
             for a file descriptor leak",
    },
    OutputRule {
        name: "port-of-root",
        patterns: &[(
            "Node.js",
            "listen EACCES: permission denied {}",
            "it has no permission to listen on {}",
        )],
        remedy: "ports below 1024 require root: make it listen on `$PORT`, and reach it through the \
             gateway",
    },
    OutputRule {
        name: "program-missing",
        patterns: &[
            ("dash", "sh: 1: {}: not found", "the program {} is missing"),
            ("npm", "Missing script: \"{}\"", "package.json has no script {}"),
        ],
        remedy: "install it, ideally in the service's `build`, or correct `run`",
    },
    OutputRule {
        name: "setting-unknown",
        patterns: &[
            ("Redis", ">>> '{}'", "Redis rejects the setting {}"),
            (
                "PostgreSQL",
                "unrecognized configuration parameter \"{}\"",
                "PostgreSQL does not know the setting {}",
            ),
            (
                "nginx",
                "unknown directive \"{}\" in {}",
                "nginx does not know the directive {} in {}",
            ),
            ("Node.js", "node: bad option: {}", "Node.js does not know the option {}"),
        ],
        remedy: "correct it in the file or in `run`, or install a version that supports it",
    },
    OutputRule {
        name: "directory-taken",
        patterns: &[(
            "PostgreSQL",
            "lock file \"postmaster.pid\" already exists",
            "another PostgreSQL runs in its data directory",
        )],
        remedy: "stop the other server, or give the service a directory of its own with `data`",
    },
    OutputRule {
        name: "data-missing",
        patterns: &[(
            "PostgreSQL",
            "could not access directory \"{}\": No such file",
            "the data directory {} is missing",
        )],
        remedy: "create it with `initdb`, in a task that the service needs",
    },
    OutputRule {
        name: "runs-as-root",
        patterns: &[(
            "PostgreSQL",
            "\"root\" execution of the PostgreSQL server is not permitted",
            "PostgreSQL refuses to run as root",
        )],
        remedy: "run the service as another user, such as `user = \"postgres\"`",
    },
];

/// Returns the remedy of the rule with this id.
pub(crate) fn remedy(rule: &str) -> String {
    let rule = RULES.iter().find(|known| known.name == rule);
    rule.map(|rule| rule.remedy.to_owned()).unwrap_or_default()
}
