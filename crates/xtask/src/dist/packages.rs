//! The layouts of the archive, the Debian package, the Python wheel and the Helm chart.

use super::VERSION;
use crate::command::{output, passes};
use crate::files::{self, PROGRAM, TEXT, install};
use std::env::consts::{ARCH, OS};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const SUMMARY: &str = "Kafka-compatible streaming data platform";
/// The package of PyPI that writes a wheel's list of hashes and its zip file.
const WHEEL_TOOL: &str = "wheel==0.48.0";
/// PyPI refuses a larger file.
const WHEEL_BYTES_MAX: u64 = 100_000_000;
/// Compresses a file into a folder, and names it by its hash. Higher presets take minutes.
const PACK_BINARY: &str = "
import hashlib, lzma, pathlib, sys
binary = pathlib.Path(sys.argv[1]).read_bytes()
name = hashlib.sha256(binary).hexdigest()[:16] + '.xz'
pathlib.Path(sys.argv[2], name).write_bytes(lzma.compress(binary, preset=2))
";

/// The inputs of all packages. Each method writes one file and returns its path.
pub struct Release<'a> {
    pub root: &'a Path,
    pub binary: PathBuf,
    pub platform: Platform,
    /// A folder with the license and the notices.
    pub licenses: PathBuf,
    /// A folder for the content of the packages before it is packed.
    pub work: &'a Path,
    /// The folder of the results.
    pub folder: &'a Path,
}

#[derive(Clone, Copy)]
pub enum Platform {
    Linux {
        /// Major and minor version of the glibc that the binary needs.
        glibc: (u32, u32),
    },
    /// macOS on arm64, which gets only the archive and the wheel.
    MacOs,
}

impl Release<'_> {
    pub fn archive(&self) -> Result<PathBuf, String> {
        let name = format!("millstream-{VERSION}-{OS}-{ARCH}");
        let tree = self.work.join(&name);
        install(&self.binary, &tree.join("millstream"), PROGRAM)?;
        self.install_documents(&tree)?;
        if let Platform::Linux { .. } = self.platform {
            for file in ["millstream.service", "millstream.toml"] {
                install(&self.packaging(file), &tree.join(file), TEXT)?;
            }
        }
        self.tar(&name, &format!("{name}.tar.gz"))
    }

    pub fn debian_package(&self, glibc: (u32, u32)) -> Result<PathBuf, String> {
        let tree = self.work.join("debian");
        install(&self.binary, &tree.join("usr/bin/millstream"), PROGRAM)?;
        let documents = tree.join("usr/share/doc/millstream");
        self.install_documents(&documents)?;
        let license = self.root.join("LICENSE");
        install(&license, &documents.join("copyright"), TEXT)?;
        for (source, destination) in [
            ("millstream.service", "lib/systemd/system"),
            ("millstream.toml", "etc/millstream"),
        ] {
            let destination = tree.join(destination).join(source);
            install(&self.packaging(source), &destination, TEXT)?;
        }
        install(&self.packaging("debian"), &tree.join("DEBIAN"), PROGRAM)?;

        let architecture = output(Command::new("dpkg").arg("--print-architecture"))?;
        let architecture = architecture.trim();
        let (major, minor) = glibc;
        let control = format!(
            "Package: millstream\nVersion: {VERSION}\nArchitecture: {architecture}\n\
             Section: net\nPriority: optional\n\
             Maintainer: The Millstream developers <millstream@localhost>\n\
             Depends: adduser, ca-certificates, libc6 (>= {major}.{minor}), libgcc-s1\n\
             Description: {SUMMARY}\n \
             One binary with a Kafka-compatible log, WebAssembly functions,\n \
             connectors, SQL over topics, event buses and tiered storage.\n"
        );
        files::write(&tree.join("DEBIAN/control"), &control)?;
        let conffiles = "/etc/millstream/millstream.toml\n";
        files::write(&tree.join("DEBIAN/conffiles"), conffiles)?;

        let name = format!("millstream_{VERSION}_{architecture}.deb");
        let package = self.folder.join(name);
        // Debian 11 cannot read zstd, and xz takes minutes.
        passes(
            Command::new("dpkg-deb")
                .args(["--root-owner-group", "-Zgzip", "-z6", "--build"])
                .args([&tree, &package])
                .stdout(Stdio::null()),
        )?;
        Ok(package)
    }

    /// Writes a wheel whose command unpacks and starts the binary. That has no symbols, and is an xz
    /// file, because the wheel would otherwise be too large for PyPI.
    pub fn wheel(&self) -> Result<PathBuf, String> {
        let name = format!("millstream-{VERSION}");
        let tree = self.work.join("wheel");
        // The SDK of functions has the module `millstream`.
        let module = tree.join("millstream_binary");
        let launcher = module.join("__init__.py");
        install(&self.packaging("wheel.py"), &launcher, TEXT)?;
        let stripped = self.work.join("stripped");
        install(&self.binary, &stripped, PROGRAM)?;
        passes(Command::new("strip").arg(&stripped))?;
        passes(
            Command::new("python3")
                .args(["-c", PACK_BINARY])
                .args([&stripped, &module]),
        )?;

        let info = tree.join(format!("{name}.dist-info"));
        install(&self.licenses, &info.join("licenses"), TEXT)?;
        let commands = "[console_scripts]\nmillstream = millstream_binary:main\n";
        files::write(&info.join("entry_points.txt"), commands)?;
        let metadata = format!(
            "Metadata-Version: 2.1\nName: millstream\nVersion: {VERSION}\nSummary: {SUMMARY}\n\
             License: {}\nDescription-Content-Type: text/markdown\n\n{}",
            env!("CARGO_PKG_LICENSE"),
            files::read(&self.root.join("README.md"))?
        );
        files::write(&info.join("METADATA"), &metadata)?;
        let tag = match self.platform {
            Platform::Linux {
                glibc: (major, minor),
            } => format!("py3-none-manylinux_{major}_{minor}_{ARCH}"),
            // Rust builds for macOS 11 by default.
            Platform::MacOs => "py3-none-macosx_11_0_arm64".to_owned(),
        };
        let format = format!("Wheel-Version: 1.0\nRoot-Is-Purelib: false\nTag: {tag}\n");
        files::write(&info.join("WHEEL"), &format)?;

        let tools = self.work.join("wheel-tools");
        passes(Command::new("python3").args(["-m", "venv"]).arg(&tools))?;
        passes(pip_install(&tools).arg(WHEEL_TOOL))?;
        passes(
            Command::new(tools.join("bin/wheel"))
                .args(["pack", "--dest-dir"])
                .args([self.folder, &tree])
                .stdout(Stdio::null()),
        )?;
        let wheel = self.folder.join(format!("{name}-{tag}.whl"));
        let bytes = wheel.metadata().map_err(files::failed(&wheel))?.len();
        check_wheel_size(bytes).map(|()| wheel)
    }

    /// Writes the same files as `helm package`.
    pub fn chart(&self) -> Result<PathBuf, String> {
        install(&self.packaging("helm"), &self.work.join("millstream"), TEXT)?;
        self.tar("millstream", &format!("millstream-{VERSION}.tgz"))
    }

    fn packaging(&self, name: &str) -> PathBuf {
        self.root.join("packaging").join(name)
    }

    fn install_documents(&self, folder: &Path) -> Result<(), String> {
        for name in ["README.md", "CHANGELOG.md", "docs"] {
            install(&self.root.join(name), &folder.join(name), TEXT)?;
        }
        install(&self.licenses, folder, TEXT)
    }

    /// Packs the folder `tree` of the work folder.
    fn tar(&self, tree: &str, name: &str) -> Result<PathBuf, String> {
        let archive = self.folder.join(name);
        let options = match self.platform {
            Platform::Linux { .. } => "--owner=0 --group=0 --sort=name -czf",
            Platform::MacOs => "--uid=0 --gid=0 --no-xattrs --no-mac-metadata -czf",
        };
        passes(
            Command::new("tar")
                .args(options.split(' '))
                .arg(&archive)
                .arg(tree)
                .current_dir(self.work),
        )?;
        Ok(archive)
    }
}

fn check_wheel_size(bytes: u64) -> Result<(), String> {
    if bytes <= WHEEL_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "the wheel has {bytes} bytes, and PyPI accepts {WHEEL_BYTES_MAX}; make the binary smaller"
    ))
}

/// Returns the command `pip install` of a virtual environment.
pub fn pip_install(environment: &Path) -> Command {
    let mut command = Command::new(environment.join("bin/pip"));
    command.args(["install", "--quiet", "--disable-pip-version-check"]);
    command
}
