//! Initializes a data directory as the PostgreSQL image does: creates the user and database from
//! the `POSTGRES_` variables, and runs the mounted SQL files.

use std::collections::BTreeMap;
use std::mem;

use super::ComposeFile;
use super::mounts::{INIT_SCRIPTS_DIR, Mounts};
use crate::command::{RunCommand, escape_references, shell_quote};
use crate::draft::DraftService;
use crate::path;

/// Builds the command and variables of the initialization task.
pub(super) fn prepare(
    compose: &ComposeFile,
    mounts: &mut Mounts,
    server: &mut DraftService,
) -> DraftService {
    server.stop_signal = Some("INT".to_owned());
    let [initdb, pg_ctl, createdb, psql] = ["initdb", "pg_ctl", "createdb", "psql"].map(|name| {
        if server.is_disabled {
            name.to_owned()
        } else {
            shell_quote(&server.require_program(compose.project, name))
        }
    });
    let names = escape_references("PGUSER=${POSTGRES_USER:-postgres} db=${POSTGRES_DB:-$PGUSER}");
    let initdb = with_password(
        &compose.environment(server),
        &format!(r#"{initdb} -E UTF8 -U "$PGUSER" $POSTGRES_INITDB_ARGS"#),
    );
    let mut script = format!(
        r#"test -e "$SYNOD_DATA/PG_VERSION" && exit
set -ea
{names} PGDATA=$SYNOD_DATA
{initdb}
PGHOST=$(mktemp -d)
# After a failure the next attempt starts from scratch.
trap 'code=$?; {pg_ctl} stop || true; rm -r "$PGHOST"; test $code = 0 || rm -r "$PGDATA"/*' EXIT
{pg_ctl} start -o "-c listen_addresses= -k $PGHOST"
test "$db" = postgres || {createdb} "$db"
"#
    );
    let files = sql_files(compose, mounts);
    if !files.is_empty() {
        script += &format!(
            "for file in {files}; do {psql} -X -v ON_ERROR_STOP=1 -f \"$file\" \"$db\"; done\n"
        );
    }
    let (env, env_files) = (mem::take(&mut server.env), mem::take(&mut server.env_files));
    DraftService { run: Some(RunCommand::Shell(script)), env, env_files, ..DraftService::default() }
}

/// Adds password authentication to `initdb`. Socket connections are trusted, since only the task
/// uses a socket, in a private directory.
fn with_password(environment: &BTreeMap<String, String>, initdb: &str) -> String {
    let with_auth = format!("{initdb} --auth-local=trust --auth-host=scram-sha-256 --pwfile");
    let value = |name| environment.get(name).map(String::as_str);
    match value("POSTGRES_PASSWORD_FILE") {
        _ if value("POSTGRES_HOST_AUTH_METHOD") == Some("trust") => initdb.to_owned(),
        Some(_) => format!(r#"{with_auth}="$POSTGRES_PASSWORD_FILE""#),
        None if value("POSTGRES_PASSWORD").is_none() => initdb.to_owned(),
        None => format!("printenv POSTGRES_PASSWORD | {with_auth}=/dev/stdin"),
    }
}

/// Returns the mounted SQL files as shell words. Mounts that hold other scripts stay unhandled, and
/// are reported.
fn sql_files(compose: &ComposeFile, mounts: &mut Mounts) -> String {
    let is_sql = |name: &str| name.ends_with(".sql");
    let has_only_sql = |dir: &str| {
        let entries = compose.project.entries(dir);
        !entries.is_empty() && entries.iter().all(|entry| is_sql(&entry.name))
    };
    let sources =
        mounts.claim_bind_mounts(INIT_SCRIPTS_DIR, |source| is_sql(source) || has_only_sql(source));
    let word = |source: &String| {
        shell_quote(&path::relative(".", source)) + if is_sql(source) { "" } else { "/*.sql" }
    };
    sources.iter().map(word).collect::<Vec<_>>().join(" ")
}
