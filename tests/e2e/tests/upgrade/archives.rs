//! All archives, none of which may ever change or go. For each, `upgrade check` names the objects that
//! stop, and then exactly these stop: on its data folder, and after a restore of its bucket.

use super::{ARCHIVES, accept_copy, check, rich, run_step_of, start_node, unpack, write_archive};
use millstream_e2e::{Node, run_program};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub struct Archive {
    /// Name in the folder of archives.
    file: &'static str,
    sha256: &'static str,
    /// Script with the results that the archive's release has expected.
    script: &'static str,
    /// Sorted names of the objects that stop.
    stops: &'static [&'static str],
}

const FORMAT_1: Archive = Archive {
    file: "format-1.tar.zst",
    sha256: "bf6446b34449382dfeccf3f90a55389a5d23a6629222aa837d4e894694841a77",
    script: "upgrade_format_1.py",
    stops: &[
        "count", "counted", "doubled", "filter", "minutes", "named", "quiet", "sessions",
        "summary", "sums", "totals", "unnamed",
    ],
};
pub const OF_0_1: Archive = Archive {
    file: "0.1.0.tar.zst",
    sha256: "725c0edc10a581e35a281b4cd1f2e13c8c63276af5ae98a4d38d452e2635dc15",
    script: "upgrade.py",
    stops: &[],
};
const CHANGED_VIEWS: Archive = Archive {
    file: "changed_views.tar.zst",
    sha256: "c8a5ca02392eb5d72af6ce4476f180501f5c8a09aaa4e290e012ff68ff554d92",
    script: "upgrade_views.py",
    stops: &["joined", "times"],
};
const ORIGINAL_FORMS: Archive = Archive {
    file: "original_forms.tar.zst",
    sha256: "c5b04efd2f4656aff136b990d2ce3c61e326c1e76cd31ac9122dbea8241c9012",
    script: "upgrade_views.py",
    stops: &["highest"],
};
const OF_0_2: Archive = Archive {
    file: "0.2.0.tar.zst",
    sha256: "badf061339eb2ee27ee4a69b7ed3306a83655875eb477c19bb3818658d780642",
    script: "upgrade.py",
    stops: &[],
};
pub const OF_0_3: Archive = Archive {
    file: "0.3.0.tar.zst",
    sha256: "931631e1214b0bebaf13b21cf42126bcc576a54f4a3ac84573c0f6f7f5faa98f",
    script: "upgrade.py",
    stops: &[],
};
const OF_0_4: Archive = Archive {
    file: "0.4.0.tar.zst",
    sha256: "2be3416ec0db46b35711c972ab23c8ace3f23a165ea039f6dc47d6873c00285e",
    script: "upgrade.py",
    stops: &[],
};
/// It needs database servers, so the module `rich` starts it.
const RICH_SHA256: &str = "70cab74b0ff676c1f421f7bd76f8d7fc6943dabe163e55333cb101a7bfecfae1";

/// Declares the list of archives, and a test for each.
macro_rules! archives {
    ($($test:ident: $archive:ident,)*) => {
        const ALL: &[Archive] = &[$($archive),*];
        $(#[test]
        fn $test() {
            $archive.assert_continues(&$archive.path());
        })*
    };
}

archives! {
    format_1_continues: FORMAT_1,
    release_0_1_continues: OF_0_1,
    changed_views_continue: CHANGED_VIEWS,
    original_forms_continue: ORIGINAL_FORMS,
    release_0_2_continues: OF_0_2,
    release_0_3_continues: OF_0_3,
    release_0_4_continues: OF_0_4,
}

impl Archive {
    pub fn path(&self) -> PathBuf {
        Path::new(ARCHIVES).join(self.file)
    }

    pub fn run_step(&self, node: &Node, step: &str) {
        run_step_of(self.script, node, step, self.stops);
    }

    fn assert_continues(&self, file: &Path) {
        let mut has_bucket = false;
        let copy = start_node(|folder| {
            unpack(file, folder);
            has_bucket = folder.join("bucket").exists();
            assert_eq!(check::stopping(folder, "data"), self.stops);
            accept_copy(&folder.join("data"));
        });
        self.run_step(&copy, "verify");
        drop(copy);
        if has_bucket {
            let empty = start_node(|folder| {
                unpack(file, folder);
                fs::remove_dir_all(folder.join("data")).unwrap();
                assert_eq!(check::stopping(folder, "--url bucket"), self.stops);
            });
            self.run_step(&empty, "restore");
        }
    }
}

/// Between a change of the formats and the next release, no archive has them.
#[test]
fn a_new_archive_continues() {
    let new = tempfile::NamedTempFile::new().unwrap();
    write_archive(new.path());
    OF_0_4.assert_continues(new.path());
}

#[test]
fn no_archive_is_changed_deleted_or_untested() {
    let listed = ALL.iter().map(|one| (one.sha256, one.file));
    let listed = listed.chain([(RICH_SHA256, rich::ARCHIVE)]);
    let listed = BTreeSet::from_iter(listed.map(|(sum, file)| format!("{sum}  {file}")));
    let mut command = Command::new("sh");
    command
        .args(["-c", "sha256sum *.zst"])
        .current_dir(ARCHIVES);
    let found = run_program(&mut command, "");
    assert_eq!(
        BTreeSet::from_iter(found.lines().map(str::to_owned)),
        listed
    );
}
