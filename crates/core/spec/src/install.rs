//! Detects builds that only install packages, and finds their dependency files.
//!
//! An interpreted service should not spend seconds fetching its packages each time a source file is
//! saved.

use std::path::Path;

use synod_shell::{SimpleCommand, is_assignment, split_script};

use crate::Build;

struct PackageManager {
    name: &'static str,
    /// The subcommands that install packages; `""` if the bare program does.
    subcommands: &'static [&'static str],
    /// File names, or extensions with a leading `.`.
    dependency_files: &'static [&'static str],
}

const fn manager(
    name: &'static str,
    subcommands: &'static [&'static str],
    dependency_files: &'static [&'static str],
) -> PackageManager {
    PackageManager { name, subcommands, dependency_files }
}

const PYTHON_EXTENSIONS: [&str; 7] = [".cfg", ".in", ".lock", ".pip", ".toml", ".txt", ".whl"];

const MANAGERS: [PackageManager; 12] = [
    manager("bun", &["ci", "i", "install"], &["bun.lock", "bun.lockb", "package.json"]),
    manager("bundle", &["", "install"], &[".gemspec", "Gemfile", "Gemfile.lock"]),
    manager("composer", &["i", "install"], &["composer.json", "composer.lock"]),
    manager("go", &["mod download"], &["go.mod", "go.sum", "go.work"]),
    manager(
        "npm",
        &["ci", "clean-install", "i", "install"],
        &["npm-shrinkwrap.json", "package-lock.json", "package.json"],
    ),
    manager("pip", &["install"], &PYTHON_EXTENSIONS),
    manager("pipenv", &["install", "sync"], &["Pipfile", "Pipfile.lock"]),
    manager("pnpm", &["i", "install"], &["package.json", "pnpm-lock.yaml", "pnpm-workspace.yaml"]),
    manager("poetry", &["install", "sync"], &["poetry.lock", "poetry.toml", "pyproject.toml"]),
    manager("uv", &["sync"], &["pyproject.toml", "uv.lock", "uv.toml"]),
    manager("uv", &["pip install"], &PYTHON_EXTENSIONS),
    manager("yarn", &["", "install"], &["package.json", "yarn.lock"]),
];

/// Options of `pip install` whose value is a dependency file and not a package.
const REQUIREMENTS_OPTIONS: [&str; 4] = ["--constraint", "--requirement", "-c", "-r"];

/// Options that make the package manager read the project's sources.
const SOURCE_OPTIONS: [&str; 5] =
    ["--classmap-authoritative", "--no-editable", "--optimize-autoloader", "-a", "-o"];

/// Keys of a dependency file that make the installation run or read the project's own code.
const HOOKS: [&str; 7] = [
    r#""classmap""#,
    r#""install""#,
    r#""post-install-cmd""#,
    r#""postinstall""#,
    r#""preinstall""#,
    r#""prepare""#,
    r#""prepublish""#,
];

impl Build {
    /// Returns a predicate that matches the dependency files of `command`, if it only installs
    /// packages.
    #[must_use]
    pub fn dependency_file_filter(command: &str) -> Option<impl Fn(&Path) -> bool + use<>> {
        let mut commands = split_script(command);
        for SimpleCommand { words, .. } in &mut commands {
            let assignments = words.iter().take_while(|word| is_assignment(word)).count();
            words.drain(..assignments);
        }
        commands.retain(|command| !command.words.is_empty());
        let managers: Vec<&PackageManager> =
            commands.iter().filter_map(find_package_manager).collect();
        if managers.is_empty() || !commands.iter().all(is_install_or_setup) {
            return None;
        }
        let words: Vec<String> = commands.into_iter().flat_map(|command| command.words).collect();
        Some(move |file: &Path| {
            let name = file.file_name().unwrap_or_default().to_string_lossy();
            let matches_pattern = |pattern: &&str| {
                if pattern.starts_with('.') { name.ends_with(*pattern) } else { name == **pattern }
            };
            let is_path_of_file = |word: &String| {
                // As in `--requirement=../list.txt`.
                let path = word.rsplit('=').next().unwrap_or(word);
                let path = path.trim_start_matches("../").trim_start_matches("./");
                !path.is_empty() && file.ends_with(path)
            };
            managers.iter().any(|manager| manager.dependency_files.iter().any(&matches_pattern))
                || words.iter().any(is_path_of_file)
        })
    }

    /// Returns whether the dependency file `file`, with contents `text`, makes the installation
    /// depend on local sources.
    #[must_use]
    pub fn refers_to_local_sources(file: &Path, text: &str) -> bool {
        let extension =
            file.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
        let is_local = |line: &str| match extension {
            "" | "in" | "pip" | "txt" => line.starts_with(['.', '/']) || line.contains("file:"),
            // Husky only installs Git hooks, and reads no sources.
            "json" => {
                line.contains("file:")
                    || HOOKS.iter().any(|hook| line.contains(hook)) && !line.contains("husky")
            }
            _ => line.contains("file:"),
        };
        text.lines().any(|line| is_local(line.trim_start()))
    }
}

/// Returns the package manager of `command`, if it installs packages and none of them is local.
fn find_package_manager(command: &SimpleCommand) -> Option<&'static PackageManager> {
    let words: Vec<&str> = command.words.iter().map(String::as_str).collect();
    let program = command.program();
    let (program, rest) = match &words[1..] {
        ["-m", "pip", rest @ ..] if program.starts_with("python") => ("pip", rest),
        rest if program.starts_with("pip") && program != "pipenv" => ("pip", rest),
        rest => (program, rest),
    };
    let matches_subcommand = |subcommand: &&str| {
        let mut positional = rest.iter().filter(|word| !word.starts_with('-'));
        // Ignore words left over from redirections.
        let first = positional.next().filter(|word| !["/dev/null", "1", "2"].contains(*word));
        match subcommand.split_once(' ') {
            Some((one, two)) => first == Some(&one) && positional.next() == Some(&two),
            None => first.copied().unwrap_or_default() == *subcommand,
        }
    };
    let mut known = MANAGERS.iter().filter(|manager| manager.name == program);
    let manager = known.find(|manager| manager.subcommands.iter().any(&matches_subcommand))?;
    if rest.iter().any(|word| SOURCE_OPTIONS.contains(word)) {
        return None;
    }
    // The other managers take no paths to install from.
    let takes_paths = ["bun", "npm", "pip", "pnpm", "uv"].contains(&manager.name);
    (!takes_paths || !installs_local_path(rest)).then_some(manager)
}

/// Returns whether an argument is a local file or directory to install.
fn installs_local_path(words: &[&str]) -> bool {
    let is_option = |word: &str| {
        word.starts_with('-') && !["-e", "--editable"].iter().any(|local| word.starts_with(local))
    };
    let is_local = |word: &str| {
        let is_path = word.starts_with(['-', '.', '$', '~']) || word.contains('/');
        is_path && !word.starts_with('@') && !word.contains("://") && word != "/dev/null"
    };
    let mut pairs = words.windows(2);
    !pairs.all(|pair| {
        REQUIREMENTS_OPTIONS.contains(&pair[0]) || is_option(pair[1]) || !is_local(pair[1])
    })
}

/// Returns whether the commands only install packages.
pub fn is_install_only(commands: &[SimpleCommand]) -> bool {
    commands.iter().any(|command| find_package_manager(command).is_some())
        && commands.iter().all(is_install_or_setup)
}

/// Returns whether the command installs packages, or is a setup step that reads no sources.
fn is_install_or_setup(command: &SimpleCommand) -> bool {
    let second = command.words.get(1).map(String::as_str);
    let third = command.words.get(2).map(String::as_str);
    match command.program() {
        "[" | "cd" | "corepack" | "echo" | "set" | "test" | "true" | "virtualenv" => true,
        "." | "source" => second.is_some_and(|script| script.ends_with("bin/activate")),
        "bundle" if second == Some("config") => true,
        "uv" if second == Some("venv") => true,
        python if python.starts_with("python") && second == Some("-m") => {
            third == Some("venv") || find_package_manager(command).is_some()
        }
        _ => find_package_manager(command).is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn install_depends_only_on_dependency_files() {
        let check = |command: &str, dependency_file: &str| {
            let is_dependency_file = Build::dependency_file_filter(command).expect(command);
            for source in ["main.py", "server.js", "main.go", "app.rb", "templates/index.html"] {
                assert!(
                    !is_dependency_file(&Path::new("/app").join(source)),
                    "{command}: {source}"
                );
            }
            assert!(
                is_dependency_file(&Path::new("/app").join(dependency_file)),
                "{command}: {dependency_file}"
            );
        };
        for command in [
            "pip install -r requirements.txt",
            "python3 -m venv venv && venv/bin/pip install -q -r requirements.txt",
            "test -d .venv || python3.12 -m venv .venv; .venv/bin/python -m pip install flask",
            "[ -d v ] || virtualenv v\n. v/bin/activate\npip3 install -r reqs/dev -c limits.txt",
            "pip install -r requirements.txt >/dev/null 2>&1",
            "uv venv && uv pip install -r requirements.txt git+https://example.org/x",
        ] {
            check(command, "requirements.txt");
        }
        check("pip install -r reqs/dev", "reqs/dev");
        check("npm install", "package.json");
        check("CI=1 npm ci --no-audit >/dev/null 2>&1", "package-lock.json");
        check("cd web && npm i @scope/tool", "web/package.json");
        check("[ -d node_modules ] || npm install", "package.json");
        check("yarn", "yarn.lock");
        check("yarn --frozen-lockfile 2>&1", "yarn.lock");
        check("corepack enable && pnpm install", "pnpm-lock.yaml");
        check("bundle config set path vendor/bundle && bundle install", "Gemfile.lock");
        check("bundle install --path vendor/bundle", "shop.gemspec");
        check("go mod download", "go.sum");
        check("composer install --no-dev", "composer.lock");
        check("poetry install && true", "pyproject.toml");
        check("uv sync --frozen", "uv.lock");
    }

    #[test]
    fn other_builds_have_no_filter() {
        for command in [
            "make",
            "npm run install",
            "npm install && npm run build",
            "npm install ./lib",
            "yarn build",
            "go mod tidy",
            "go build ./...",
            "composer install -o",
            "uv sync --no-editable",
            "uv build",
            "bundle exec rake",
            "python3 -m venv venv",
            "pip install .",
            "pip install -e .",
            "pip install --editable=lib",
            "pip install ./lib -r requirements.txt",
            "pip install -r requirements.txt && python3 generate.py",
            "pip install -r requirements.txt && make",
            "pip wheel lib",
            "",
        ] {
            assert!(Build::dependency_file_filter(command).is_none(), "{command}");
        }
    }

    #[test]
    fn detects_local_sources() {
        let check = |file: &str, text: &str, expected| {
            assert_eq!(
                Build::refers_to_local_sources(Path::new(file), text),
                expected,
                "{file}: {text}"
            );
        };
        check("requirements.txt", "flask\n./lib\n", true);
        check("requirements.txt", "flask\nlib @ file:///srv/lib\n", true);
        check("requirements.txt", "flask==3.0\n", false);
        check("package.json", r#"{"scripts": {"start": "node ."}}"#, false);
        check("package.json", r#"{"scripts": {"postinstall": "prisma generate"}}"#, true);
        check("package.json", r#"  "prepare": "husky","#, false);
        check("package.json", r#"  "lib": "file:../lib""#, true);
        check("pnpm-lock.yaml", "importers:\n  .:\n", false);
    }
}
