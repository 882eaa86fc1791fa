//! Tests that hold for each form.

use super::*;
use std::fs::{self, File};

#[test]
fn the_process_is_measured() {
    let id = std::process::id();
    assert!(resident_bytes().unwrap() > 100_000);
    assert!(virtual_bytes().unwrap() > anonymous_bytes(id).unwrap());
    assert!(threads().unwrap() >= 1);
    assert!(open_files().unwrap() >= 3);
    assert!((0..10_000_000).any(|_| !cpu_time(id).unwrap().is_zero()));
    assert_eq!(cpu_time(u32::MAX), None);
}

#[test]
fn the_boot_id_is_a_uuid() {
    assert_eq!(boot_id().unwrap().len(), 36);
}

#[test]
fn a_limit_of_256_files_is_raised() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = Some(256);
    setrlimit(Resource::Nofile, limit).unwrap();
    raise_file_limit().unwrap();
    assert!(getrlimit(Resource::Nofile).current.unwrap() > 256);
}

#[test]
fn only_a_closed_pipe_has_lost_its_reader() {
    let (reader, writer) = io::pipe().unwrap();
    assert!(!is_reader_gone(&writer));
    drop(reader);
    assert!(is_reader_gone(&writer));
    assert!(!is_reader_gone(File::create("/dev/null").unwrap()));
}

#[test]
fn a_changed_link_misleads_neither_paths_nor_syncs() {
    let temporary = std::env::temp_dir().canonicalize().unwrap();
    let folder = temporary.join(format!("millstream-os-{}", std::process::id()));
    let link = folder.join("link");
    fs::create_dir_all(folder.join("real")).unwrap();
    std::os::unix::fs::symlink("real", &link).unwrap();
    let file = File::create(link.join("file")).unwrap();
    fs::remove_file(&link).unwrap();
    std::os::unix::fs::symlink("link", &link).unwrap();
    assert_eq!(path_of(&file).unwrap(), folder.join("real/file"));
    sync_tree(&folder).unwrap();
    fs::remove_dir_all(&folder).unwrap();
    assert!(sync_tree(&folder).is_err());
}

#[cfg(target_os = "linux")]
#[test]
fn memory_is_the_lowest_limit_of_machine_and_cgroups() {
    let root = std::env::temp_dir().join(format!("millstream-cgroups-{}", std::process::id()));
    let after = |file: &str, text: &str| {
        std::fs::create_dir_all(root.join(file).parent().unwrap()).unwrap();
        std::fs::write(root.join(file), text).unwrap();
        crate::procfs::memory_below(&root).unwrap()
    };
    assert_eq!(after("proc/meminfo", "MemTotal:   8 kB\n"), 6144);
    assert_eq!(
        after("proc/self/cgroup", "4:memory:/hidden\n0::/a/b\n"),
        6144
    );
    assert_eq!(after("sys/fs/cgroup/a/b/memory.max", "max\n"), 6144);
    assert_eq!(after("sys/fs/cgroup/a/memory.max", "9000\n"), 6144);
    assert_eq!(after("sys/fs/cgroup/a/memory.max", "8000\n"), 8000);
    assert_eq!(after("sys/fs/cgroup/a/memory.max", "4000\n"), 4000);
    assert_eq!(
        after("sys/fs/cgroup/memory/memory.limit_in_bytes", "3000\n"),
        3000
    );
    std::fs::remove_dir_all(root).unwrap();
    assert!(crate::memory_bytes() > crate::resident_bytes());
}
