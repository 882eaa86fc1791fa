//! Finds the component of a function. Some compilers make another one from the same sources each
//! time, so sources whose hash is known are not built again.

use super::Code;
use bytes::Bytes;
use millstream_command::Error;
use millstream_command::http::Client;
use millstream_task::script::stored_file;
use reqwest::Method;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use walkdir::{DirEntry, WalkDir};

/// Folders that builds write.
const BUILD_FOLDERS: [&str; 3] = ["target", "node_modules", "__pycache__"];
/// Files that can name other folders with sources.
const MANIFESTS: [&str; 4] = ["Cargo.toml", "package.json", "go.mod", "requirements.txt"];
/// Manifests with their lock files.
const LOCKS: [(&str, &str); 7] = [
    ("Cargo.toml", "Cargo.lock"),
    ("package.json", "package-lock.json"),
    ("package.json", "pnpm-lock.yaml"),
    ("package.json", "yarn.lock"),
    ("package.json", "bun.lock"),
    ("go.mod", "go.sum"),
    ("requirements.txt", "requirements.lock"),
];
/// Ends of a file's path that an import need not have.
const IMPORT_ENDINGS: [&str; 7] = ["", ".js", ".mjs", ".ts", ".json", "/index.js", "/index.ts"];
/// Folder with the last component, which is named by the hash of its sources.
const CACHE: &str = "target/built";

/// The component of a function.
pub struct Component {
    pub hash: String,
    /// The content, if the node does not have it.
    pub missing: Option<Bytes>,
}

/// Returns the component of `code`, and builds it if necessary. `known` maps hashes of sources to
/// components, and gets the new ones.
pub async fn component(
    client: &Client,
    code: &Code,
    known: &mut BTreeMap<String, String>,
) -> Result<Component, Error> {
    let (content, sources) = match code {
        Code::Stored(content) => (content.clone(), Vec::new()),
        Code::Folder(folder) => {
            let sources = hash_sources(folder)?;
            if let Some(hash) = known.get(&sources)
                && is_uploaded(client, hash).await?
            {
                return Ok(Component {
                    hash: hash.clone(),
                    missing: None,
                });
            }
            cached_build(folder, sources)?
        }
    };
    let hash = hex::encode(Sha256::digest(&content));
    known.extend(sources.into_iter().map(|sources| (sources, hash.clone())));
    Ok(Component {
        missing: (!is_uploaded(client, &hash).await?).then_some(content),
        hash,
    })
}

/// Uploads a component, which the node compiles and checks.
pub async fn upload(client: &Client, content: Bytes) -> Result<(), Error> {
    let request = client.request(Method::PUT, "/v1/components");
    let request = request.header("content-type", "application/wasm");
    client.send(request.body(content)).await.map(drop)
}

async fn is_uploaded(client: &Client, hash: &str) -> Result<bool, Error> {
    let request = client.request(Method::HEAD, &format!("/v1/components/{hash}"));
    Ok(client.find(request).await?.is_some())
}

/// Returns the component with the hashes of the sources before and after the build. They differ if
/// the build writes a lock file or the SDK.
fn cached_build(folder: &Path, before: String) -> Result<(Bytes, Vec<String>), Error> {
    let cache = folder.join(CACHE);
    if let Ok(content) = std::fs::read(cache.join(&before)) {
        return Ok((content.into(), vec![before]));
    }
    eprintln!("building {}", folder.display());
    let edited = hash_files(folder, is_written_by_hand)?;
    let built = build(folder)?;
    if hash_files(folder, is_written_by_hand)? != edited {
        return Err(Error::Local(format!(
            "{} has changed during its build: run the command again",
            folder.display()
        )));
    }
    let after = hash_sources(folder)?;
    let content = std::fs::read(&built).map_err(|error| Error::file("read", &built, &error))?;
    let content = stored_file(&built, content).map_err(Error::Local)?;
    // The folder does not exist before the first build.
    let _ = std::fs::remove_dir_all(&cache);
    let partial = cache.join("partial");
    std::fs::create_dir_all(&cache)
        .and_then(|()| std::fs::write(&partial, &content))
        .and_then(|()| std::fs::rename(&partial, cache.join(&after)))
        .map_err(|error| Error::file("write", &cache, &error))?;
    Ok((content.into(), vec![before, after]))
}

#[cfg(feature = "functions")]
fn build(folder: &Path) -> Result<PathBuf, Error> {
    Ok(crate::function_build::build(folder)?.path)
}

#[cfg(not(feature = "functions"))]
fn build(_folder: &Path) -> Result<PathBuf, Error> {
    Err(crate::function_build::without_functions())
}

/// Returns whether a file is neither a lock file nor a part of the SDK.
fn is_written_by_hand(path: &Path) -> bool {
    let mut generated = LOCKS
        .iter()
        .map(|(_, lock)| *lock)
        .chain(["sdk", "millstream"]);
    !generated.any(|name| path.starts_with(name))
}

/// Includes the lock file of a workspace above the folder, if the folder has none.
fn hash_sources(folder: &Path) -> Result<String, Error> {
    let mut hash = hash_files(folder, |_| true)?;
    let real = folder.canonicalize().unwrap_or_default();
    for (manifest, lock) in LOCKS {
        if real.join(manifest).exists()
            && !real.join(lock).exists()
            && let Some(content) = real
                .ancestors()
                .find_map(|it| std::fs::read(it.join(lock)).ok())
        {
            hash = hex::encode(Sha256::digest([hash.into_bytes(), content].concat()));
        }
    }
    Ok(hash)
}

/// Returns the files that a source names by relative paths, from its own folder or from `root`. An
/// import can leave out the extension, or `/index.js`.
fn included_files(root: &Path, source: &Path, text: &str) -> Vec<PathBuf> {
    let words = text.split(|one: char| one.is_whitespace() || "\"'`()<>,;=".contains(one));
    let words = words.map(|word| word.trim_start_matches('/'));
    let mut files = Vec::new();
    for word in words.filter(|word| word.starts_with("../") || word.starts_with("./")) {
        for base in source.parent().into_iter().chain([root]) {
            let endings = IMPORT_ENDINGS.iter();
            let paths = endings.map(|ending| base.join(format!("{word}{ending}")));
            files.extend(paths.filter(|path| path.is_file()));
        }
    }
    files
}

/// Hashes the selected files of a folder, the folders that its manifests name with `../`, and the
/// files that its sources include.
fn hash_files(folder: &Path, is_selected: fn(&Path) -> bool) -> Result<String, Error> {
    let is_source = |entry: &DirEntry| {
        let name = entry.file_name().to_string_lossy();
        let is_output = match entry.depth() {
            1 => BUILD_FOLDERS.contains(&name.as_ref()) || name.ends_with(".wasm"),
            _ => BUILD_FOLDERS[1..].contains(&name.as_ref()),
        };
        entry.depth() == 0 || !(is_output || name.starts_with('.'))
    };
    let mut hasher = Sha256::new();
    let mut seen: Vec<PathBuf> = Vec::new();
    let mut pending = vec![folder.to_owned()];
    while let Some(root) = pending.pop() {
        match root.canonicalize() {
            Ok(real) if !seen.iter().any(|one| real.starts_with(one)) => seen.push(real),
            _ => continue,
        }
        let entries = WalkDir::new(&root).follow_links(true).sort_by_file_name();
        for entry in entries.into_iter().filter_entry(is_source) {
            let entry = entry.map_err(|error| Error::Local(error.to_string()))?;
            let path = entry.path();
            let relative = path.strip_prefix(&root).unwrap_or(path);
            if !entry.file_type().is_file() || !is_selected(relative) {
                continue;
            }
            let content = std::fs::read(path).map_err(|error| Error::file("read", path, &error))?;
            hasher.update(format!("{}\0{}\0", relative.display(), content.len()));
            hasher.update(&content);
            if MANIFESTS.iter().any(|name| relative == Path::new(name)) {
                let text = String::from_utf8_lossy(&content);
                let words = text.split(|one: char| one.is_whitespace() || "\"':".contains(one));
                let others = words.filter(|word| word.starts_with("../"));
                pending.extend(others.map(|other| root.join(other)));
            } else if let Ok(text) = std::str::from_utf8(&content)
                && path.extension().is_none_or(|extension| extension != "md")
            {
                pending.extend(included_files(&root, path, text));
            }
        }
    }
    Ok(hex::encode(hasher.finalize()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sources_change_the_hash() {
        let root = tempfile::tempdir().unwrap();
        let mut last = String::new();
        for (path, text, is_source) in [
            ("f/Cargo.toml", "shared = { path = \"../shared\" }", true),
            ("f/src/target/a.rs", "a", true),
            ("f/src/target/a.rs", "b", true),
            ("shared/lib.rs", "a", true),
            ("other/lib.rs", "a", false),
            ("f/src/a.js", "import '../../other/a'; '../../'", true),
            ("other/a.js", "import './b.js'", true),
            ("other/b.js", "b", true),
            ("other/c.js", "c", false),
            ("Cargo.lock", "workspace", true),
            ("f/Cargo.lock", "own", true),
            ("Cargo.lock", "other", false),
            ("f/f.wasm", "a", false),
            ("f/target/a", "a", false),
            ("f/src/__pycache__/a", "a", false),
            ("f/.a.swp", "a", false),
        ] {
            let files = [(path.to_owned(), text.as_bytes().to_vec())];
            crate::write_files(root.path(), &files.into()).unwrap();
            let hash = hash_sources(&root.path().join("f")).unwrap();
            assert_eq!(hash != last, is_source, "{path}");
            last = hash;
        }
    }
}
