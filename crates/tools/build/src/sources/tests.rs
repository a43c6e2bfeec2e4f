//! Tests of source detection for typical `run` commands.

use std::collections::BTreeMap;

use synod_manifest::ManifestOptions;

use super::*;

const FILES: [&str; 27] = [
    "app.py",
    "lib/util.py",
    "lib/data.csv",
    "venv/lib/site.py",
    "web/server.js",
    "web/part.mjs",
    "web/node_modules/x.js",
    "web/package.json",
    "conf/#app.yaml#",
    "conf/app.log.1",
    "conf/app.yaml",
    "conf/gunicorn.py",
    "pkg/__main__.py",
    "pkg/job.py",
    "migrate.py",
    "bin/tool",
    "shop.db",
    "out.log",
    "data/state.py",
    "data.1/state.py",
    "Main.jar",
    "lib/dep.jar",
    "start.sh",
    "model.bin",
    "manage.py",
    "db/migrate/1.sql",
    "db/seeds.sql",
];

const PACKAGE: &str =
    r#"{"scripts": {"start": "node server.js --conf=../conf/app.yaml", "dev": "vite"}}"#;

fn check(manifest: &str, expected: &[&str]) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    for file in FILES {
        let path = dir.path().join(file);
        fs::create_dir_all(path.parent().expect("path has a parent")).expect("a directory");
        let text = match file {
            "bin/tool" | "manage.py" => "#!/usr/bin/env python3\n",
            "web/package.json" => PACKAGE,
            _ => file,
        };
        fs::write(path, text).expect("write file");
    }
    let large = File::options().write(true).open(dir.path().join("model.bin"));
    large.and_then(|file| file.set_len(TEXT_MAX + 1)).expect("it grows");
    let text = format!("app = \"a\"\n[service.s]\n{manifest}\n");
    let app =
        synod_manifest::parse(&text, &dir.path().join("app.toml"), &ManifestOptions::default());
    let data_dir =
        DataDir::resolve(Some(dir.path().join("state"))).expect("resolve data directory");
    let found = find(&app.expect("parse manifest"), &data_dir);
    let Sources { files, trees, steps, .. } = &found.sources["s"];
    let mut all: BTreeMap<_, _> = files.iter().collect();
    trees.values().chain(steps.values()).for_each(|tree| all.extend(tree));
    let paths: Vec<_> = all.into_keys().map(String::as_str).collect();
    assert_eq!(paths, expected, "{manifest}");
}

#[test]
fn finds_service_sources() {
    let python = [
        "app.py",
        "conf/gunicorn.py",
        "lib/util.py",
        "manage.py",
        "migrate.py",
        "pkg/__main__.py",
        "pkg/job.py",
    ];
    for run in [
        "python3 -u app.py shop.db out.log model.bin",
        "python3 -m pkg.job",
        "flask run",
        "./manage.py runserver --noreload",
        "gunicorn -c conf/gunicorn.py app:app",
        "uvicorn app:app",
        "uv run app.py",
        "bin/tool",
    ] {
        let mut expected = python.to_vec();
        if run == "bin/tool" {
            expected.insert(1, run);
        }
        check(&format!("data = \"data\"\nrun = \"{run}\""), &expected);
    }
    check("run = \"python3 lib/util.py lib/data.csv\"", &["lib/data.csv", "lib/util.py"]);
    check("run = \"uvicorn app:app --reload\"", &[]);
    check("run = \"flask run --debug\"", &[]);
    check("run = \"python3 manage.py runserver\"", &["manage.py"]);
    // The program watches the file itself, and may write it.
    check("run = \"npx json-server --watch conf/app.yaml\"", &[]);
    check("run = \"java -jar Main.jar\"", &["Main.jar", "lib/dep.jar"]);
    check("run = \"./bin/server --conf=conf/app.yaml\"", &["conf/app.yaml"]);
    let web = ["../conf/app.yaml", "package.json", "part.mjs", "server.js"];
    check("dir = \"web\"\nrun = \"npm start\"", &web);
    check("dir = \"web\"\nrun = \"npm run dev\"", &web[1..2]);
    check("dir = \"web\"\nrun = \"node .\"", &web[2..]);
    for port in ["", "--port ${instance.port} ", "${env.NOT_SET_HERE:---fast} "] {
        let command = format!("cd web && exec node server.js {port}> ../start.sh");
        let shell = format!("ports.http = \"auto\"\nrun = [\"sh\", \"-c\", \"{command}\"]");
        check(&shell, &["web/part.mjs", "web/server.js"]);
    }
    let watch = "run = \"./x\"\nwatch = [\"conf\", \"shop.db\"]";
    check(watch, &["conf/app.yaml", "conf/gunicorn.py", "shop.db"]);
}

#[test]
fn finds_task_sources() {
    let check = |run, expected: &[&str]| {
        check(&format!("kind = \"task\"\nrun = \"{run}\""), expected);
    };
    check("python3 app.py", &["app.py"]);
    // Migration tools discover their step files.
    check("./manage.py migrate", &["db/migrate/1.sql", "manage.py"]);
    check("python3 migrate.py", &["db/migrate/1.sql", "migrate.py"]);
    for tool in ["alembic upgrade head", "flask db upgrade", "npx knex migrate:latest"] {
        check(tool, &["db/migrate/1.sql"]);
    }
    check("python3 -m pkg.job", &["pkg/job.py"]);
    check("python3 -m pkg", &["pkg/__main__.py"]);
    check("./manage.py init", &["manage.py"]);
}

#[test]
fn detects_package_changes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().expect("path has a parent")).expect("a directory");
        fs::write(path, text).expect("write file");
    };
    write("api/.venv/pyvenv.cfg", "");
    write("api/.venv/bin/flask", "");
    write("api/.venv/bin/python3", "");
    write("bin/python3", "");
    write("web/server.js", "");
    let manifest = "app = \"a\"
        [service.api]\ndir = \"api\"\nrun = \".venv/bin/flask run --debug\"
        [service.uv]\ndir = \"api\"\nrun = \"uv run flask run\"
        [service.path]\ndir = \"api\"\nrun = \"python3 a.py\"
        env.PATH = \".venv/bin:${env.NOT_SET_HERE:-/bin}\"
        [service.plain]\ndir = \"api\"\nrun = \"python3 a.py\"\nenv.PATH = \"../bin\"
        [service.shell]\ndir = \"api\"\nenv.PATH = \"../bin\"
        run = [\"sh\", \"-c\", \". .venv/bin/activate && python3 a.py\"]
        [service.web]\ndir = \"web\"\nrun = \"node server.js\"
        [service.job]\nkind = \"task\"\ndir = \"api\"\nrun = \".venv/bin/flask init\"";
    let read = || {
        let path = dir.path().join("app.toml");
        let app = synod_manifest::parse(manifest, &path, &ManifestOptions::default())
            .expect("parse manifest");
        let data_dir =
            DataDir::resolve(Some(dir.path().join("state"))).expect("resolve data directory");
        find(&app, &data_dir).sources
    };
    let changed = |before: &BTreeMap<String, Sources>| {
        let now = read();
        let differs = now.into_iter().filter(|(name, now)| before[name].trees != now.trees);
        differs.map(|(name, _)| name).collect::<Vec<_>>()
    };
    write("web/node_modules/.package-lock.json", "{}");
    let before = read();
    write("api/.venv/lib/python3.11/site-packages/__pycache__/six.pyc", "");
    assert!(changed(&before).is_empty());
    write("api/.venv/lib/python3.11/site-packages/redis-5.0.dist-info/RECORD", "");
    assert_eq!(changed(&before), ["api", "path", "shell", "uv"]);
    assert!(before["api"].trees.contains_key("packages of .venv"), "{before:?}");
    let before = read();
    write("web/node_modules/.package-lock.json", "{\"packages\": 1}");
    assert_eq!(changed(&before), ["web"]);
}

#[test]
fn long_lists_are_folded() {
    let hashes = |count| (0..count).map(|n| (format!("{}/{n}", n % 3), "x".to_owned())).collect();
    assert_eq!(fold_large_tree(hashes(LISTED_MAX)).len(), LISTED_MAX);
    let folded = fold_large_tree(hashes(LISTED_MAX + 1));
    assert_eq!(folded.keys().collect::<Vec<_>>(), ["0/", "1/", "2/"]);
}
