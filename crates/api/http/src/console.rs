//! The web console at `/`: static files built from the folder `console` of the repository and
//! checked in, so that a build needs no Node.js.
//!
//! The console uses only the public API. Its files are the same for everyone, so they need no
//! permissions.

use crate::response::no_such_path;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};
use std::io::Write;
use std::sync::LazyLock;

/// Restricts the page to its own scripts and to requests to this node, and forbids other sites to
/// frame it.
const SECURITY_POLICY: &str = "default-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data: blob:; object-src 'none'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

macro_rules! files {
    ($($name:literal $type:literal),* $(,)?) => {
        /// Name, content type and content of each file.
        const FILES: &[(&str, &str, &[u8])] = &[$(($name, $type, include_bytes!(concat!("../console/", $name)))),*];
    };
}

files! {
    "index.html" "text/html; charset=utf-8",
    "icon.svg" "image/svg+xml",
    "app.js" "text/javascript; charset=utf-8",
    "index.css" "text/css; charset=utf-8",
    "chart.js" "text/javascript; charset=utf-8",
    "chart.css" "text/css; charset=utf-8",
    "editor.js" "text/javascript; charset=utf-8",
    "flow.js" "text/javascript; charset=utf-8",
    "flow.css" "text/css; charset=utf-8",
    "sql.js" "text/javascript; charset=utf-8",
}

struct File {
    name: &'static str,
    content_type: &'static str,
    plain: &'static [u8],
    compressed: Bytes,
    /// Hash of the content in quotes, as in the `ETag` header.
    etag: String,
}

/// The files, compressed at the first request.
static SERVED: LazyLock<Vec<File>> = LazyLock::new(|| FILES.iter().map(File::new).collect());

impl File {
    fn new(&(name, content_type, plain): &(&'static str, &'static str, &'static [u8])) -> Self {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::new(7));
        // Writing to memory does not fail. If it did, clients would get the plain content.
        let compressed = encoder
            .write_all(plain)
            .and_then(|()| encoder.finish())
            .unwrap_or_default();
        let etag = format!("\"{}\"", hex::encode(&Sha256::digest(plain)[..12]));
        Self {
            name,
            content_type,
            plain,
            compressed: compressed.into(),
            etag,
        }
    }

    fn response(&self, request: &HeaderMap) -> Response {
        let header_contains = |name, wanted: &str| {
            request
                .get(name)
                .and_then(|value: &HeaderValue| value.to_str().ok())
                .is_some_and(|text| text.contains(wanted))
        };
        let mut headers = HeaderMap::new();
        headers.insert(
            header::CONTENT_TYPE,
            HeaderValue::from_static(self.content_type),
        );
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        headers.insert(
            header::CONTENT_SECURITY_POLICY,
            HeaderValue::from_static(SECURITY_POLICY),
        );
        headers.insert(
            header::X_CONTENT_TYPE_OPTIONS,
            HeaderValue::from_static("nosniff"),
        );
        headers.insert(
            header::REFERRER_POLICY,
            HeaderValue::from_static("no-referrer"),
        );
        headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
        headers.extend(HeaderValue::from_str(&self.etag).map(|etag| (header::ETAG, etag)));
        if header_contains(header::IF_NONE_MATCH, &self.etag) {
            return (StatusCode::NOT_MODIFIED, headers).into_response();
        }
        if header_contains(header::ACCEPT_ENCODING, "gzip") && !self.compressed.is_empty() {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            return (headers, self.compressed.clone()).into_response();
        }
        (headers, self.plain).into_response()
    }
}

/// Returns whether `path` is that of a file of the console.
pub fn has_file(path: &str) -> bool {
    path == "/"
        || FILES
            .iter()
            .any(|(name, ..)| *name == path.trim_start_matches('/'))
}

/// Serves the console's files, and an error for every other unknown path.
pub async fn file_or_error(request: Request) -> Response {
    let path = request.uri().path();
    let name = if path == "/" {
        "index.html"
    } else {
        path.trim_start_matches('/')
    };
    match SERVED.iter().find(|file| file.name == name) {
        Some(file) if matches!(*request.method(), Method::GET | Method::HEAD) => {
            file.response(request.headers())
        }
        _ => no_such_path(path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use std::path::{Path, PathBuf};

    async fn get(path: &str, name: header::HeaderName, value: &str) -> Response {
        let request = Request::builder()
            .uri(path)
            .header(name, value)
            .body(Body::empty())
            .unwrap();
        file_or_error(request).await
    }

    #[tokio::test]
    async fn files_are_served_with_etag_and_gzip() {
        let page = get("/", header::ACCEPT, "text/html").await;
        assert_eq!(page.status(), StatusCode::OK);
        let etag = page.headers()[header::ETAG].to_str().unwrap().to_owned();
        assert_eq!(
            get("/", header::IF_NONE_MATCH, &etag).await.status(),
            StatusCode::NOT_MODIFIED
        );
        let script = get("/app.js", header::ACCEPT_ENCODING, "gzip, br").await;
        assert_eq!(script.headers()[header::CONTENT_ENCODING], "gzip");
        assert_eq!(
            get("/app.txt", header::ACCEPT, "*/*").await.status(),
            StatusCode::NOT_FOUND
        );
    }

    #[test]
    fn every_built_file_is_served() {
        let built = Path::new(env!("CARGO_MANIFEST_DIR")).join("console");
        let mut found: Vec<String> = std::fs::read_dir(built)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        found.retain(|name| name != "sources.txt");
        let mut served: Vec<&str> = FILES.iter().map(|(name, ..)| *name).collect();
        found.sort();
        served.sort_unstable();
        assert_eq!(found, served);
    }

    fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
        for entry in std::fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().path())
        {
            if entry.is_dir() {
                sources(&entry, found)
            } else {
                found.push(entry)
            }
        }
    }

    /// The build writes the hash of its sources next to its output.
    #[test]
    fn built_files_match_their_sources() {
        let console = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../console");
        let mut files = vec![
            console.join("index.html"),
            console.join("package-lock.json"),
            console.join("vite.config.ts"),
        ];
        sources(&console.join("src"), &mut files);
        sources(&console.join("public"), &mut files);
        let mut names: Vec<(String, PathBuf)> = files
            .into_iter()
            .map(|path| {
                (
                    path.strip_prefix(&console)
                        .unwrap()
                        .to_str()
                        .unwrap()
                        .replace('\\', "/"),
                    path,
                )
            })
            .collect();
        names.sort();
        let mut hash = Sha256::new();
        for (name, path) in names {
            hash.update(name);
            hash.update([0]);
            hash.update(std::fs::read(path).unwrap());
            hash.update([0]);
        }
        let written = include_str!("../console/sources.txt").trim();
        assert_eq!(
            written,
            hex::encode(hash.finalize()),
            "the console changed: run `npm ci && npm run build` in console/"
        );
    }
}
