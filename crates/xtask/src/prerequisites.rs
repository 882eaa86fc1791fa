//! Checks before any build that the machine has all that the tests need, and prints one list of
//! what is missing. On Debian and Ubuntu it installs the missing packages in one step.

mod needs;

use crate::clients;
use crate::command::{output, passes, target_folder};
use crate::test::Set;
use needs::{FULL_NEEDS, NAMESPACE_PROBE, NAMESPACE_SETTINGS, NEEDS, Need, Remedy};
use std::fs;
use std::io::{IsTerminal, stdin};
use std::path::Path;
use std::process::{Command, Stdio};

/// Size of the builds, the clients and the data of the tests together.
const TOTAL_GB: u64 = 20;
/// Free space for a run that has nothing left to build.
const WARM_RUN_GB: u64 = 2;

#[derive(clap::Args)]
pub struct Prerequisites {
    /// Install missing packages of Debian or Ubuntu with sudo, without asking.
    #[arg(long)]
    install: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum System {
    Debian,
    Ubuntu,
    Other,
}

/// The person or job that runs the command.
#[derive(Clone, Copy)]
enum Caller {
    Root,
    Terminal,
    Script,
}

#[derive(Debug, PartialEq)]
enum Action {
    Install,
    InstallWithSudo,
    Ask,
    Refuse,
}

/// The unmet needs: a line for each, and the packages that apt can install for them.
#[derive(Default)]
struct Missing {
    lines: Vec<String>,
    packages: Vec<&'static str>,
}

impl Prerequisites {
    /// Succeeds if nothing is missing any more for a set of tests.
    pub fn ensure(&self, root: &Path, set: Set) -> Result<(), String> {
        let missing = Missing::find(root, set)?;
        if missing.packages.is_empty() {
            return missing.verdict();
        }
        eprintln!("{}", missing.list());
        eprintln!("Packages to install: {}", missing.packages.join(" "));
        let runner = match self.action(Caller::detect()) {
            Action::Install => "env",
            Action::InstallWithSudo => "sudo",
            Action::Ask if is_confirmed() => "sudo",
            Action::Ask | Action::Refuse => {
                return Err(
                    "Add --install to install them with sudo. No service will start.".into(),
                );
            }
        };
        let mut install = Command::new(runner);
        install
            .arg("sh")
            .arg(root.join("crates/xtask/src/prerequisites/install.sh"));
        install.args(&missing.packages).stdin(Stdio::null());
        passes(&mut install)?;
        // A package can be too old, and some needs have none.
        Missing::find(root, set)?.verdict()
    }

    fn action(&self, caller: Caller) -> Action {
        match caller {
            Caller::Root => Action::Install,
            _ if self.install => Action::InstallWithSudo,
            Caller::Terminal => Action::Ask,
            Caller::Script => Action::Refuse,
        }
    }
}

impl Missing {
    fn find(root: &Path, set: Set) -> Result<Self, String> {
        let system = System::parse(&fs::read_to_string("/etc/os-release").unwrap_or_default());
        let mut missing = Self::default();
        let full = FULL_NEEDS.iter().filter(|_| set >= Set::Full);
        for need @ Need(name, probe, _) in NEEDS.iter().chain(full) {
            if !shell(probe, &[]).is_some_and(|printed| is_recent(name, &printed)) {
                missing.add(*need, system);
            }
        }
        if set >= Set::Full && !has_namespaces() {
            missing.lines.push(namespace_advice(|name| {
                let path = Path::new("/proc/sys").join(name.replace('.', "/"));
                fs::read_to_string(path).unwrap_or_default()
            }));
        }
        missing.lines.extend(disk_advice(&target_folder(root))?);
        Ok(missing)
    }

    fn add(&mut self, Need(name, _, remedy): Need, system: System) {
        self.lines.push(match (remedy, system) {
            (Remedy::Packages(names), System::Other) => format!("{name} (in Debian: {names})"),
            (Remedy::Packages(names), _) | (Remedy::DebianPackages(names, _), System::Debian) => {
                self.packages.extend(names.split(' '));
                name.to_owned()
            }
            (Remedy::DebianPackages(_, advice) | Remedy::Advice(advice), _) => {
                format!("{name}: {advice}")
            }
        });
    }

    fn list(&self) -> String {
        format!(
            "The tests need, and this machine lacks:\n  - {}",
            self.lines.join("\n  - ")
        )
    }

    fn verdict(&self) -> Result<(), String> {
        if self.lines.is_empty() {
            Ok(())
        } else {
            Err(self.list())
        }
    }
}

impl System {
    /// A derived distribution counts as the one that its `ID_LIKE` names.
    fn parse(os_release: &str) -> Self {
        let is = |name| {
            os_release
                .lines()
                .any(|line| line.starts_with("ID") && line.contains(name))
        };
        match (is("ubuntu"), is("debian")) {
            (true, _) => Self::Ubuntu,
            (false, true) => Self::Debian,
            (false, false) => Self::Other,
        }
    }
}

impl Caller {
    fn detect() -> Self {
        if shell("test $(id -u) = 0", &[]).is_some() {
            Self::Root
        } else if stdin().is_terminal() {
            Self::Terminal
        } else {
            Self::Script
        }
    }
}

/// Returns whether this user may make namespaces.
pub fn has_namespaces() -> bool {
    shell(NAMESPACE_PROBE, &[]).is_some()
}

fn is_confirmed() -> bool {
    eprint!("Install them with sudo? No service will start. [y/N] ");
    let mut answer = String::new();
    stdin().read_line(&mut answer).is_ok()
        && matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

/// Returns whether a program has printed at least the version in the name of its need.
fn is_recent(name: &str, printed: &str) -> bool {
    let version = |text: &str| -> Vec<u32> {
        let numbers = text
            .trim_start_matches(|c: char| !c.is_ascii_digit())
            .split(|c: char| !c.is_ascii_digit());
        numbers.map_while(|number| number.parse().ok()).collect()
    };
    !name.ends_with(" or later") || version(printed) >= version(name)
}

fn namespace_advice(setting: impl Fn(&str) -> String) -> String {
    let changes: Vec<String> = NAMESPACE_SETTINGS
        .iter()
        .filter(|(name, forbidding, _)| setting(name).trim() == *forbidding)
        .map(|(name, _, allowing)| format!("{name}={allowing}"))
        .collect();
    if changes.is_empty() {
        return format!(
            "user namespaces: use a Linux machine or container that allows `{NAMESPACE_PROBE}`"
        );
    }
    format!(
        "user namespaces: run `sudo sysctl -w {}`",
        changes.join(" ")
    )
}

/// Returns a line if the disk of the target folder is too full.
fn disk_advice(target: &Path) -> Result<Option<String>, String> {
    let clients = clients::folder()?;
    let gigabytes = |script: &str| {
        shell(script, &[target, &clients])
            .and_then(|kibibytes| kibibytes.trim().parse::<u64>().ok())
            .map(|kibibytes| kibibytes * 1024 / 1_000_000_000)
            .ok_or_else(|| format!("`{script}` printed no size for {}", target.display()))
    };
    let free = gigabytes(r#"mkdir -p "$1" && df -Pk "$1" | awk 'NR == 2 { print $4 }'"#)?;
    // Measuring the folders takes seconds.
    if free >= TOTAL_GB {
        return Ok(None);
    }
    let needed = needed_gb(gigabytes(r#"du -skcH "$@" | tail -n 1 | cut -f 1"#)?);
    let target = target.display();
    Ok((free < needed)
        .then(|| format!("{needed} GB of free space for {target}, which has {free} GB")))
}

fn needed_gb(cached_gb: u64) -> u64 {
    TOTAL_GB.saturating_sub(cached_gb).max(WARM_RUN_GB)
}

/// Returns the output of a script if it succeeds.
fn shell(script: &str, arguments: &[&Path]) -> Option<String> {
    const HAS: &str = r#"has() { for name; do test -x "$(command -v "$name")" || return; done; }"#;
    let mut command = Command::new("sh");
    command.args(["-c", &format!("{HAS}\n{script}"), "sh"]);
    output(command.args(arguments)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sudo_needs_the_flag_or_a_question() {
        for (caller, install, action) in [
            (Caller::Root, false, Action::Install),
            (Caller::Root, true, Action::Install),
            (Caller::Terminal, false, Action::Ask),
            (Caller::Terminal, true, Action::InstallWithSudo),
            (Caller::Script, false, Action::Refuse),
            (Caller::Script, true, Action::InstallWithSudo),
        ] {
            assert_eq!(Prerequisites { install }.action(caller), action);
        }
    }

    #[test]
    fn each_system_lists_all_needs_and_installs_only_its_packages() {
        for (os_release, packages) in [
            ("ID=debian", "a b c"),
            ("ID=pop\nID_LIKE=\"ubuntu debian\"", "a b"),
            ("ID=fedora", ""),
            ("", ""),
        ] {
            let mut missing = Missing::default();
            for remedy in [
                Remedy::Packages("a b"),
                Remedy::DebianPackages("c", "advice"),
                Remedy::Advice("advice"),
            ] {
                missing.add(Need("tool", "", remedy), System::parse(os_release));
            }
            assert_eq!(missing.packages.join(" "), packages);
            assert_eq!(missing.verdict().unwrap_err().matches("- tool").count(), 3);
        }
    }

    #[test]
    fn versions_compare_as_numbers() {
        assert!(is_recent("Go 1.21 or later", "go version go1.21.0 linux"));
        assert!(is_recent("Node.js 20 or later", "v22.1.0\n"));
        assert!(is_recent("kcat", ""));
        assert!(!is_recent("Python 3.11 or later", "Python 3.9.18"));
        assert!(!is_recent("JDK 17 or later", ""));
    }

    #[test]
    fn earlier_builds_reduce_the_needed_space() {
        assert_eq!([0, 12, 50].map(needed_gb), [20, 8, 2]);
    }

    #[test]
    fn advice_names_only_the_setting_that_forbids_namespaces() {
        let advice = namespace_advice(|_| "1\n".into());
        assert!(advice.ends_with("-w kernel.apparmor_restrict_unprivileged_userns=0`"));
        assert!(!namespace_advice(|_| String::new()).contains("sysctl"));
    }

    #[test]
    fn probe_fails_if_any_program_is_missing() {
        assert!(shell("has sh env", &[]).is_some());
        assert!(shell("has no-such-program sh", &[]).is_none());
        assert!(shell("has ''", &[]).is_none());
    }
}
