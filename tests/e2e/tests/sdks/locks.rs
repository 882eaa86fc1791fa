//! Builds use the versions of the lock file, whatever is installed.

use millstream_e2e::{binary, run_program};
use std::fs::{read_to_string, write};
use std::path::Path;
use std::process::Command;

fn function(folder: &Path, line: &str) -> Command {
    let mut command = Command::new(binary());
    command
        .current_dir(folder)
        .arg("function")
        .args(line.split(' '));
    command
}

#[test]
#[ignore = "installs packages; `cargo xtask test --all` runs it"]
fn javascript_gets_the_version_of_a_pulled_lock_file() {
    let folder = tempfile::tempdir().unwrap();
    run_program(&mut function(folder.path(), "new f --language js"), "");
    let project = folder.path().join("f");
    for line in ["install ms@2.1.1", "install --package-lock-only ms@2.1.2"] {
        run_program(
            Command::new("npm")
                .current_dir(&project)
                .args(line.split(' ')),
            "",
        );
    }
    let source = project.join("src/index.js");
    let import = "import ms from 'ms/package.json'; globalThis.used = ms.version;";
    write(
        &source,
        import.to_owned() + &read_to_string(&source).unwrap(),
    )
    .unwrap();
    run_program(&mut function(folder.path(), "build f"), "");
    let script = read_to_string(project.join("target/f.js")).unwrap();
    assert!(script.contains("2.1.2"));
}

#[test]
#[ignore = "installs packages; `cargo xtask test --all` runs it"]
fn python_gets_the_locked_version() {
    let folder = tempfile::tempdir().unwrap();
    run_program(&mut function(folder.path(), "new f --language python"), "");
    let path = |name: &str| folder.path().join("f").join(name);
    // The top level runs during the build, which ends with this error.
    let app = "import six\nraise Exception(f'six {six.__version__}')";
    write(path("app.py"), app).unwrap();
    let assert_version = |version: &str| {
        let built = function(folder.path(), "build f").output().unwrap();
        let error = String::from_utf8_lossy(&built.stderr);
        assert!(error.contains(&format!("six {version}")), "{error}");
    };
    write(path("requirements.txt"), "-r base.txt").unwrap();
    write(path("base.txt"), "six<1.17").unwrap();
    assert_version("1.16.0");
    let lock = read_to_string(path("requirements.lock")).unwrap();
    write(path("requirements.lock"), lock.replace("1.16.0", "1.15.0")).unwrap();
    assert_version("1.15.0");
    write(path("base.txt"), "six==1.17.0").unwrap();
    assert_version("1.17.0");
}

/// Writes wheels. Version 2 of `model` has native code, and version 2 of `plain` has no wheel.
const WHEELS: &str = r#"
import os, sysconfig, zipfile
native = "py3-none-" + sysconfig.get_platform().replace("-", "_").replace(".", "_")
os.mkdir("wheels")
open("wheels/plain-2.tar.gz", "w").close()
def wheel(name, version, *needs, tag="py3-none-any"):
    with zipfile.ZipFile(f"wheels/{name}-{version}-{tag}.whl", "w") as file:
        lines = ["Metadata-Version: 2.1", f"Name: {name}", f"Version: {version}", "Provides-Extra: old"]
        lines += [f"Requires-Dist: {need}" for need in needs]
        for part, text in dict(METADATA="\n".join(lines), WHEEL="Wheel-Version: 1.0", RECORD="").items():
            file.writestr(f"{name}-{version}.dist-info/{part}", text)
wheel("model", 1), wheel("model", 2, tag=native), wheel("plain", 1)
wheel("front", 1), wheel("front", 2, "model>=2")
wheel("client", 1, "Model", "model<2; extra == 'old'"), wheel("client", "2rc1")
"#;

#[test]
fn python_gets_an_old_version_only_on_request() {
    let folder = tempfile::tempdir().unwrap();
    run_program(&mut function(folder.path(), "new f --language python"), "");
    let project = folder.path().join("f");
    run_program(Command::new("python3").current_dir(&project), WHEELS);
    // This file ends a build after the installation, before its slow part.
    std::fs::create_dir_all(project.join("target")).unwrap();
    write(project.join("target/wit"), "").unwrap();
    for (requirements, expected) in [
        ("model", "model==1 instead of 2"),
        // The failure has left no lock file.
        ("model", "model==1 instead of 2"),
        ("client==1", "model==1 instead of 2"),
        (
            "front>=1\nplain",
            "front==1 instead of 2\nplain==1 instead of 2",
        ),
        ("client[old]", "target/wit"),
        ("client==1\nmodel==1\nfront<2", "target/wit"),
    ] {
        let text = format!("--no-index\n--find-links wheels\n{requirements}");
        write(project.join("requirements.txt"), text).unwrap();
        let built = function(folder.path(), "build f").output().unwrap();
        let error = String::from_utf8_lossy(&built.stderr);
        assert!(error.contains(expected), "{requirements}: {error}");
    }
}
