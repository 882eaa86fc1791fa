//! The linters of all languages other than the workspace's Rust. They check only *new* files: those
//! that `lint/old-files.txt` does not list. That folder also has their versions and settings. A
//! linter is installed and started only if its language has a new file.

use crate::command::{output, passes, plain, target_folder};
use crate::{clients, files};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const OLD_FILES: &str = include_str!("../lint/old-files.txt");
/// Vite writes these scripts.
const BUILT_CONSOLE: &str = "crates/api/http/console";
/// This crate needs a C compiler for WebAssembly. Its `build.sh` runs clippy, and `tidy` fails until
/// that script has run.
const ENGINE: &str = "functions/sdk/js/engine";

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Language {
    Python,
    /// Includes TypeScript.
    Javascript,
    /// The types of all files of the console.
    Console,
    Go,
    Shell,
    /// Crates outside the workspace.
    Rust,
}

/// The files of a checkout, as paths from its root.
struct Tree<'a> {
    root: &'a Path,
    paths: Vec<PathBuf>,
}

impl Language {
    pub fn lint(self, root: &Path) -> Result<(), String> {
        let tree = Tree::list(root)?;
        match self {
            Self::Python => python(&tree),
            Self::Javascript => javascript(&tree),
            Self::Console => console(root),
            Self::Go => go(&tree),
            Self::Shell => shell(&tree),
            Self::Rust => rust(&tree),
        }
    }
}

fn python(tree: &Tree<'_>) -> Result<(), String> {
    let new = tree.new_files(&["py", "pyi"]);
    if new.is_empty() {
        return Ok(());
    }
    let tools = clients::install_requirements("lint-python", &settings().join("python.txt"))?;
    let mut ruff = tree.command(tools.join("bin/ruff"));
    ruff.args(["check", "--quiet", "--no-cache", "--isolated"]);
    passes(ruff.arg("--target-version=py314").args(&new))?;
    // One run refuses two scripts of the same name.
    for path in new.into_iter().filter(|path| !is_python_test(path)) {
        let mut mypy = tree.command(tools.join("bin/mypy"));
        mypy.arg("--config-file").arg(settings().join("mypy.ini"));
        mypy.arg("--cache-dir").arg(tools.join("cache"));
        passes(mypy.arg("--no-error-summary").arg(path))?;
    }
    Ok(())
}

fn javascript(tree: &Tree<'_>) -> Result<(), String> {
    let mut new = tree.new_files(&["js", "jsx", "mjs", "cjs", "ts", "tsx", "mts", "cts"]);
    new.retain(|path| !path.starts_with(BUILT_CONSOLE));
    if new.is_empty() {
        return Ok(());
    }
    // The configuration imports its plugins, so it must be beside them.
    let names = ["package.json", "eslint.config.mjs"];
    let tools = clients::install_npm("lint-javascript", &settings(), &names)?;
    let mut eslint = tree.command(tools.join("node_modules/.bin/eslint"));
    eslint.arg("--config").arg(tools.join(names[1]));
    passes(eslint.arg("--max-warnings=0").args(new))
}

fn console(root: &Path) -> Result<(), String> {
    let source = root.join("console");
    let names = ["package.json", "package-lock.json"];
    let tools = clients::install_npm("lint-console", &source, &names)?;
    // `tsc` looks for packages in the folders above the sources.
    let copy = TempDir::new_in(&tools).map_err(files::failed(&tools))?;
    for name in ["src", "tsconfig.json"] {
        files::install(&source.join(name), &copy.path().join(name), files::TEXT)?;
    }
    let mut tsc = Command::new(tools.join("node_modules/.bin/tsc"));
    passes(tsc.arg("--noEmit").current_dir(&copy))
}

fn go(tree: &Tree<'_>) -> Result<(), String> {
    let new = tree.new_files(&["go"]);
    for (module, paths) in tree.by_manifest(&new, "go.mod")? {
        let unformatted = output(tree.command("gofmt").arg("-l").args(&paths))?;
        if !unformatted.is_empty() {
            return Err(format!("run `gofmt -w` on:\n{unformatted}"));
        }
        let copy = tree.copy()?;
        let manifest = copy.path().join(&module).join("go.mod");
        let sdk = format!("=> {:?}", copy.path().join("functions/sdk/go"));
        let text = files::read(&manifest)?;
        files::write(&manifest, &text.replace("=> ./sdk", &sdk))?;
        // `go vet` skips the files of other systems, and functions are built for WASI.
        let is_function = text.split_whitespace().any(|word| word == "millstream");
        let wasi = [("GOOS", "wasip1"), ("GOARCH", "wasm")];
        for system in [&[][..]]
            .into_iter()
            .chain(is_function.then_some(&wasi[..]))
        {
            let mut vet = Command::new("go");
            vet.args(["vet", "-json", "-tags=millstream_http", "./..."]);
            vet.envs(system.iter().copied());
            reports_none_of(&mut vet, copy.path(), &module, &paths)?;
        }
    }
    Ok(())
}

fn shell(tree: &Tree<'_>) -> Result<(), String> {
    let has_shell_line = |path: &&Path| {
        let text = files::read(&tree.root.join(path)).unwrap_or_default();
        let first = text.lines().next().filter(|line| line.starts_with("#!"));
        let mut words = first.unwrap_or_default().split(['/', ' ']);
        words.any(|word| word == "sh" || word == "bash")
    };
    let mut new = tree.new_files(&["sh", "bash"]);
    new.extend(tree.new_files(&[""]).into_iter().filter(has_shell_line));
    if new.is_empty() {
        return Ok(());
    }
    let tools = clients::install_requirements("lint-shell", &settings().join("shell.txt"))?;
    let mut shellcheck = tree.command(tools.join("bin/shellcheck"));
    // Follows `source`, without reporting the faults of the sourced file.
    shellcheck.args(["--external-sources", "--source-path=SCRIPTDIR"]);
    passes(shellcheck.args(new))
}

fn rust(tree: &Tree<'_>) -> Result<(), String> {
    let new = tree.new_files(&["rs"]);
    for (package, paths) in tree.by_manifest(&new, "Cargo.toml")? {
        let text = files::read(&tree.root.join(&package).join("Cargo.toml"))?;
        let is_member = text.contains("workspace = true");
        if is_member || package == Path::new(ENGINE) {
            continue;
        }
        let copy = tree.copy()?;
        let folder = copy.path().join(&package);
        let sdk = format!("path = {:?}", copy.path().join("functions/sdk/rust"));
        let text = text.replace("path = \"sdk\"", &sdk);
        files::write(&folder.join("Cargo.toml"), &text)?;
        let lock = tree.root.join("Cargo.lock");
        if lock.exists() && !folder.join("Cargo.lock").exists() {
            // Newer versions of the dependencies could need a newer compiler.
            files::install(&lock, &folder.join("Cargo.lock"), files::TEXT)?;
        }
        let mut clippy = plain("cargo");
        clippy.env("CARGO_TARGET_DIR", target_folder(tree.root).join("lint"));
        clippy.args(["clippy", "--quiet", "--all-targets", "--no-deps"]);
        clippy.args(["--message-format=short", "--", "--cap-lints=warn"]);
        reports_none_of(&mut clippy, copy.path(), &package, &paths)?;
    }
    Ok(())
}

impl<'a> Tree<'a> {
    /// Lists all files that no `.gitignore` excludes. CI's checkout has no repository, so git gets an
    /// empty one, in which every file is untracked.
    fn list(root: &'a Path) -> Result<Self, String> {
        let repository = TempDir::new().map_err(|error| error.to_string())?;
        let git = |arguments: &[&str]| {
            let mut git = Command::new("git");
            git.env("GIT_DIR", repository.path());
            git.env("GIT_WORK_TREE", root).env_remove("GIT_INDEX_FILE");
            output(git.args(arguments).current_dir(root))
        };
        git(&["init", "--quiet"])?;
        let listed = git(&["ls-files", "-z", "--others", "--exclude-standard"])?;
        let paths = listed.split_terminator('\0').map(PathBuf::from).collect();
        Ok(Self { root, paths })
    }

    fn new_files(&self, extensions: &[&str]) -> Vec<&Path> {
        let old = BTreeSet::from_iter(OLD_FILES.lines().map(Path::new));
        let is_wanted = |path: &&Path| {
            let extension = path.extension().unwrap_or_default();
            extensions.iter().any(|it| extension == *it) && !old.contains(path)
        };
        let paths = self.paths.iter().map(PathBuf::as_path);
        paths.filter(is_wanted).collect()
    }

    /// Groups files by the nearest folder above them that has a file named `manifest`.
    fn by_manifest<'p>(
        &self,
        paths: &[&'p Path],
        manifest: &str,
    ) -> Result<BTreeMap<PathBuf, Vec<&'p Path>>, String> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for &path in paths {
            // The manifest of the root is no package.
            let mut folders = path.ancestors().filter(|it| it.parent().is_some());
            let folder = folders
                .find(|folder| self.root.join(folder).join(manifest).exists())
                .ok_or_else(|| format!("{}: its package has no {manifest}", path.display()))?;
            groups.entry(folder.to_owned()).or_default().push(path);
        }
        Ok(groups)
    }

    /// Copies all files, so that a linter can change a manifest or write a lock file. The manifest of
    /// a function names a folder `sdk` that only `millstream function build` creates.
    fn copy(&self) -> Result<TempDir, String> {
        let copy = TempDir::with_prefix("millstream-lint-").map_err(|error| error.to_string())?;
        for path in &self.paths {
            files::install(&self.root.join(path), &copy.path().join(path), files::TEXT)?;
        }
        Ok(copy)
    }

    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(self.root);
        command
    }
}

/// Runs a linter that checks a whole package, including its old files. Fails if the package does not
/// compile, or if the linter prints a position in one of the `new` files.
fn reports_none_of(
    linter: &mut Command,
    root: &Path,
    package: &Path,
    new: &[&Path],
) -> Result<(), String> {
    let folder = root.join(package).canonicalize();
    let folder = folder.map_err(files::failed(package))?;
    let ended = linter.current_dir(&folder).output();
    let ended = ended.map_err(|error| format!("{linter:?}: {error}; is it installed?"))?;
    let printed = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    let is_reported = |path: &&&Path| {
        let path = folder.join(path.strip_prefix(package).unwrap_or(path));
        let mut positions = printed
            .split(['\n', '"'])
            .filter_map(|it| it.split_once(':'));
        positions.any(|(file, _)| folder.join(file) == path)
    };
    match new.iter().find(is_reported) {
        Some(path) => Err(format!("{printed}\n{}: see above", path.display())),
        None if ended.status.success() => Ok(()),
        None => Err(format!("{printed}\n{}: see above", package.display())),
    }
}

fn is_python_test(path: &Path) -> bool {
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    path.iter().any(|it| it == "tests") || name.starts_with("test_") || name.ends_with("_test")
}

fn settings() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("lint")
}

#[cfg(test)]
mod tests;
