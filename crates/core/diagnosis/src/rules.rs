//! The rules: what programs print when something is wrong, what that means, and what to do.
//!
//! A rule earlier in the table wins over a later one for the same line. In a pattern, `{}` is any text up to what
//! follows it, at the end up to the next blank, and `{..}` the rest of the line. Both fill the places of the meaning in
//! their order. Case does not matter. Each pattern stands beside the program that prints the line, and has a real line
//! in `testdata/printed.txt`.

/// Something that may be wrong.
pub(crate) struct OutputRule {
    /// A name for programs, which stays.
    pub(crate) name: &'static str,
    /// Programs, what they print, and what that means.
    pub(crate) patterns: &'static [(&'static str, &'static str, &'static str)],
    /// What to do.
    pub(crate) remedy: &'static str,
}

/// No rule of the table knows why an instance ended that was started again.
pub(crate) const CRASHED: &str = "crashed";
/// No rule of the table knows the error.
pub(crate) const FAILED: &str = "failed";

pub(crate) const DISK_FULL: &str = "disk-full";
pub(crate) const CONNECTION_FAILED: &str = "nobody-listens";
pub(crate) const PORT_TAKEN: &str = "port-taken";
pub(crate) const OUT_OF_MEMORY: &str = "out-of-memory";
pub(crate) const SLOW_QUERY: &str = "slow-query";

pub(crate) const RULES: &[OutputRule] = &[
    OutputRule {
        name: DISK_FULL,
        patterns: &[("the system", "no space left on device", "the disk is full")],
        remedy: "make room on the disk, or give the service a directory on another one",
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
                "PostgreSQL wants a password, and the service gives none",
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
                "Redis wants a password, and the service gives none",
            ),
        ],
        remedy: "give the service the password that the server knows, in `env` or `env_file` of the manifest, and call \
                 `synod up`",
    },
    OutputRule {
        name: "certificate-expired",
        patterns: &[(
            "OpenSSL, in Node.js, Python and curl",
            "certificate has expired",
            "the certificate of the server that it calls has expired",
        )],
        remedy: "renew that certificate and restart its server; `openssl x509 -noout -enddate -in FILE` tells until \
                 when one is good",
    },
    OutputRule {
        name: "endless-redirect",
        patterns: &[
            ("requests", "Exceeded {} redirects", "the server that it calls redirects without end"),
            (
                "fetch in Node.js",
                "redirect count exceeded",
                "the server that it calls redirects without end",
            ),
            (
                "curl",
                "Maximum ({}) redirects followed",
                "the server that it calls redirects without end",
            ),
        ],
        remedy: "`synod why URL` with the URL that it calls shows the circle",
    },
    OutputRule {
        name: OUT_OF_MEMORY,
        patterns: &[
            (
                "Node.js",
                "JavaScript heap out of memory",
                "it needs more memory than Node.js gives it",
            ),
            (
                "Java",
                "java.lang.OutOfMemoryError: {..}",
                "it needs more memory than Java gives it ({})",
            ),
            ("Python", "MemoryError", "it needs more memory than it may have"),
        ],
        remedy: "let it have more, by `--max-old-space-size` of Node.js, `-Xmx` of Java or `ulimit -v`; if it never has \
                 enough, it keeps what it should let go",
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
            (
                "the system",
                "Address already in use",
                "the address where it wants to listen is taken",
            ),
        ],
        remedy: "have it listen on `$PORT`, or `${instance.port}` in `run`, which nobody else gets; or end what listens \
                 there",
    },
    OutputRule {
        name: "too-many-connections",
        patterns: &[(
            "PostgreSQL",
            "sorry, too many clients already",
            "PostgreSQL has as many connections as it takes",
        )],
        remedy: "have services share connections in a pool, or raise `max_connections` of the server",
    },
    OutputRule {
        name: "database-missing",
        patterns: &[(
            "PostgreSQL",
            "database \"{}\" does not exist",
            "the database {} does not exist",
        )],
        remedy: "make it with `synod exec SERVICE -- createdb NAME`, best in a task that the service needs",
    },
    OutputRule {
        name: "table-missing",
        patterns: &[(
            "PostgreSQL",
            "relation \"{}\" does not exist",
            "the table {} does not exist",
        )],
        remedy: "run the migrations, best in a task that the service needs",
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
            ("Node.js", "getaddrinfo ENOTFOUND {}", "there is no host {}"),
            ("curl", "Could not resolve host: {}", "there is no host {}"),
            ("requests", "Failed to resolve '{}'", "there is no host {}"),
        ],
        remedy: "correct the name; a service of the app is found by `${service.NAME.host}`",
    },
    OutputRule {
        name: CONNECTION_FAILED,
        patterns: &[
            ("Node.js", "connect ECONNREFUSED {}", "nobody listens at {}, which it calls"),
            (
                "clients of PostgreSQL",
                "server at \"{}\", port {} failed: Connection refused",
                "nobody listens at {}:{}, which it calls",
            ),
            (
                "clients of PostgreSQL",
                "server at \"{}\", port {} failed: server closed the connection unexpectedly",
                "{}:{}, which it calls, ends the connection",
            ),
            (
                "redis-cli",
                "Error: Server closed the connection",
                "the Redis that it calls ends the connection",
            ),
            (
                "requests",
                "Connection(host='{}', port={}): Failed to establish a new connection: [Errno 111]",
                "nobody listens at {}:{}, which it calls",
            ),
            (
                "redis-py",
                "Error 111 connecting to {}. Connection refused",
                "nobody listens at {}, which it calls",
            ),
            (
                "redis-py",
                "Error while reading from {} : (104, 'Connection reset by peer')",
                "{}, which it calls, ends the connection",
            ),
            (
                "PyMySQL",
                "Can't connect to MySQL server on '{}' ([Errno 111] Connection refused)",
                "no MySQL listens at {}, which it calls",
            ),
            (
                "PyMongo",
                "ServerSelectionTimeoutError: {}: [Errno 111] Connection refused",
                "nobody listens at {}, which it calls",
            ),
            (
                "curl",
                "Failed to connect to {} port {} after",
                "nobody listens at {}:{}, which it calls",
            ),
            (
                "Python",
                "ConnectionRefusedError: [Errno 111]",
                "nobody listens at the address that it calls",
            ),
            (
                "Java",
                "java.net.ConnectException: Connection refused",
                "nobody listens at the address that it calls",
            ),
        ],
        remedy: "start what should listen there; a service of the app is found by `${service.NAME.url}`, and waited for \
                 with `needs`",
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
        remedy: "put the file there or correct its path; a relative one begins at `dir` of the service",
    },
    OutputRule {
        name: "package-missing",
        patterns: &[
            ("Node.js", "Cannot find module '{}'", "the module {} is missing"),
            ("Python", "No module named '{}'", "the module {} is missing"),
            ("Java", "Could not find or load main class {}", "the class {} is missing"),
        ],
        remedy: "install what the service needs, best by its `build`, as in `build = \"npm install\"`; or correct the name",
    },
    OutputRule {
        name: "file-closed",
        patterns: &[
            ("Node.js", "EACCES: permission denied, open '{}'", "it may not open the file {}"),
            ("Python", "[Errno 13] Permission denied: '{}'", "it may not open the file {}"),
        ],
        remedy: "let the user whom the service runs as read the file, or run it as another `user`",
    },
    OutputRule {
        name: "too-many-files",
        patterns: &[
            (
                "Node.js",
                "EMFILE: too many open files",
                "it has as many files and connections open as it may",
            ),
            (
                "Python",
                "[Errno 24] Too many open files",
                "it has as many files and connections open as it may",
            ),
        ],
        remedy: "call `synod up` from a shell with a higher `ulimit -n`; if it never has enough, it does not close what \
                 it opens",
    },
    OutputRule {
        name: "port-of-root",
        patterns: &[("Node.js", "listen EACCES: permission denied {}", "it may not listen on {}")],
        remedy: "ports below 1024 are for root: have it listen on `$PORT`, and reach it through the gateway",
    },
    OutputRule {
        name: "program-missing",
        patterns: &[
            ("dash", "sh: 1: {}: not found", "the program {} is missing"),
            ("npm", "Missing script: \"{}\"", "package.json has no script {}"),
        ],
        remedy: "install it, best by `build` of the service, or correct `run`",
    },
    OutputRule {
        name: "setting-unknown",
        patterns: &[
            ("Redis", ">>> '{}'", "Redis does not take the setting {}"),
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
        remedy: "correct it in the file or in `run`, or install the release that knows it",
    },
    OutputRule {
        name: "directory-taken",
        patterns: &[(
            "PostgreSQL",
            "lock file \"postmaster.pid\" already exists",
            "another PostgreSQL runs in its data directory",
        )],
        remedy: "end the other one, or give the service a directory of its own with `data`",
    },
    OutputRule {
        name: "data-missing",
        patterns: &[(
            "PostgreSQL",
            "could not access directory \"{}\": No such file",
            "the data directory {} is missing",
        )],
        remedy: "have a task that the service needs make it with `initdb`",
    },
    OutputRule {
        name: "runs-as-root",
        patterns: &[(
            "PostgreSQL",
            "\"root\" execution of the PostgreSQL server is not permitted",
            "PostgreSQL refuses to run as root",
        )],
        remedy: "name another one in `user` of the service, such as `user = \"postgres\"`",
    },
];

/// What to do about what the rule finds.
pub(crate) fn remedy(rule: &str) -> String {
    let rule = RULES.iter().find(|known| known.name == rule);
    rule.map(|rule| rule.remedy.to_owned()).unwrap_or_default()
}
