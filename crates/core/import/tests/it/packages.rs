use synod_import::Error;

use crate::{check, try_import};

#[test]
fn imports_procfile_with_venv_and_release() {
    let procfile = "# heroku\r\nweb: gunicorn app:app -b :$PORT\r\nrelease: ./migrate.sh\r\nmail_worker: Q=mail celery\r\n";
    let import = check(
        &[("Procfile", procfile), ("requirements.txt", "gunicorn"), (".env", "A=1")],
        r#"app = "my-shop"
           [service.web]
           build = "python3 -m venv .venv && .venv/bin/pip install -r requirements.txt"
           run = ".venv/bin/gunicorn app:app -b :${instance.port}"
           ports.http = "auto"
           needs = ["release"]
           env_file = [".env"]
           [service.release]
           kind = "task"
           [service.mail-worker]
           run = ["sh", "-c", ". .venv/bin/activate; Q=mail celery"]
           [route.web]"#,
        &[],
    );
    assert_eq!(import.generated, [".venv"]);
}

#[test]
fn comments_out_service_with_missing_program() {
    let import = check(
        &[("Procfile", "web: node server.js\ncache: missing-server")],
        "[service.web]\n# [service.cache]\n# run = \"missing-server\"",
        &["cache: `missing-server` is not installed"],
    );
    assert_eq!((import.services, import.disabled), (vec!["web".into()], vec!["cache".into()]));
}

#[test]
fn uses_start_script_and_package_manager() {
    let package = r#"{"scripts": {"start": "node dist/main.js", "build": "tsc"}, "dependencies": {"express": "4"}}"#;
    check(
        &[
            ("package.json", package),
            ("yarn.lock", ""),
            ("src/main.ts", "app.listen(process.env.PORT)"),
        ],
        r#"build = "yarn install && yarn run build"
           run = "yarn run start"
           ports.http = "auto""#,
        &[],
    );
    check(&[("package.json", package), ("main.js", "app.listen(3000)")], "ports.http = 3000", &[]);
    check(&[("package.json", package)], "ports.http = \"auto\"", &["don't show which port"]);
}

#[test]
fn imports_workspace_apps_but_not_libraries() {
    let import = check(
        &[
            ("package.json", r#"{"workspaces": ["apps/**", "!apps/old", "ui"]}"#),
            ("apps/old/package.json", r#"{"scripts": {"start": "node old.js"}}"#),
            ("apps/site/package.json", r#"{"scripts": {"dev": "vite"}}"#),
            ("apps/jobs/mail/package.json", r#"{"scripts": {"start": "node mail.js"}}"#),
            ("ui/package.json", r#"{"scripts": {"dev": "tsc --watch"}}"#),
        ],
        r#"run = "npm --prefix ./apps/site run dev -- --port ${instance.port}""#,
        &[],
    );
    assert_eq!(import.services, ["mail", "site"]);
}

#[test]
fn picks_server_for_python_framework() {
    let pyproject = ("pyproject.toml", "[project]\nname = 'a'\ndependencies = ['fastapi>=0.1']");
    check(
        &[pyproject, ("src/shop/main.py", "api = FastAPI()")],
        r#"build = "python3 -m venv .venv && .venv/bin/pip install 'fastapi>=0.1' && .venv/bin/pip install uvicorn"
           run = ".venv/bin/uvicorn --app-dir src shop.main:api --port ${instance.port}""#,
        &[],
    );
    check(
        &[pyproject, ("uv.lock", ""), ("app.py", "app = Flask(__name__)")],
        "build = \"uv sync\"\nrun = \".venv/bin/flask --app app:app run --port ${instance.port}\"",
        &[],
    );
}

#[test]
fn reports_port_conflict_in_cargo_workspace() {
    let main = r#"TcpListener::bind("127.0.0.1:3000")"#;
    check(
        &[
            ("Cargo.toml", "[workspace]\nmembers = ['crates/*', 'xtask']"),
            ("crates/a/Cargo.toml", "[package]\nname = 'api'\n[dependencies]\naxum = '1'"),
            ("crates/a/src/main.rs", main),
            ("crates/b/Cargo.toml", "[package]\nname = 'admin'"),
            ("crates/b/src/main.rs", main),
            ("crates/c/Cargo.toml", "[package]\nname = 'shared'"),
            ("xtask/Cargo.toml", "[package]\nname = 'xtask'"),
            ("xtask/src/main.rs", ""),
        ],
        "[service.api]\nrun = \"target/release/api\"\nports.http = 3000\n# [service.admin]",
        &["admin: it listens on port 3000 (crates/b/src/main.rs:1), but service api has that port"],
    );
}

#[test]
fn imports_each_binary_once() {
    let package = "[package]\nname = 'p'\n[[bin]]\nname = 'renamed'\npath = 'src/bin/a.rs'";
    let files = ["src/main.rs", "src/bin/a.rs", "src/bin/b/main.rs"].map(|file| (file, ""));
    let import = check(&[&[("Cargo.toml", package)], &files[..]].concat(), "", &[]);
    assert_eq!(import.services, ["p", "b", "renamed"]);
}

#[test]
fn searches_subdirectories() {
    let files =
        [("services/api/go.mod", ""), ("services/api/main.go", "package main\nfunc main() {}")];
    check(
        &files,
        "[service.api]\ndir = \"services/api\"\nbuild = \"go build -o .bin/main .\"",
        &[],
    );
}

#[test]
fn errors_name_file_and_line() {
    let error = |file, text| try_import(&[(file, text)]).unwrap_err().to_string();
    assert!(error("Procfile", "web: a\nb").starts_with("Procfile:2: expected a line"));
    assert!(error("package.json", "{\n\n,").starts_with("package.json:3: not JSON"));
    assert!(error("Cargo.toml", "[a]\nb").starts_with("Cargo.toml:2: "));
    assert!(
        error("compose.yaml", "services:\n  a: {}\n  a: {}").starts_with("compose.yaml:3: the key")
    );
    assert_eq!(try_import(&[("README.md", "")]), Err(Error::NothingFound));
}

#[test]
fn lists_what_a_procfile_assumes() {
    let files = [
        ("Procfile", "worker: rq worker"),
        ("requirements.txt", "rq"),
        (".python-version", "3.12\n"),
    ];
    check(&files, "", &["needs Redis", "asks for 3.12"]);
}

#[test]
fn finds_wrapped_next_and_django_in_src() {
    let package = r#"{"scripts": {"start": "npm run with-env next start"}}"#;
    check(&[("package.json", package)], "ports.http = \"auto\"\n[route.web]", &[]);
    let files = [("requirements.txt", "django"), ("src/manage.py", "")];
    check(
        &files,
        r#"run = ".venv/bin/python src/manage.py runserver 127.0.0.1:${instance.port}""#,
        &[],
    );
}
