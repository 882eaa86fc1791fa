//! Counts the requests of the source. The server answers like S3 for more objects than moto can list.

use millstream_connect::ConnectorTypes;
use millstream_connect::testing::{TestNode, key, until};
use millstream_connector_object_store::ObjectStoreSource;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::ops::Bound;
use std::sync::Arc;

#[derive(Default)]
struct Store {
    /// Each object has its name as its content. `1x1` is the newest.
    names: BTreeSet<String>,
    pages: usize,
    complete_listings: usize,
    /// Each object that was read, with the number of complete listings and of pages before it.
    reads: Vec<(String, usize, usize)>,
}

impl Store {
    fn answer(&mut self, url: &str) -> (String, String) {
        let Some((_, query)) = url.split_once('?') else {
            let name = url.trim_start_matches("/b/").to_owned();
            self.reads
                .push((name.clone(), self.complete_listings, self.pages));
            // Late objects at the start, after a front, and at the end.
            self.names.extend(["00x", "1x2", "3x2"].map(String::from));
            return ("206 OK\r\ncontent-range: bytes 0-2/3\r\netag: e\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT".to_owned(), name);
        };
        let value = |name: &str| query.split('&').find_map(|it| it.strip_prefix(name));
        let after = value("continuation-token=").or(value("start-after="));
        self.pages += 1;
        self.complete_listings += usize::from(after.is_none());
        let range = (Bound::Excluded(after.unwrap_or("")), Bound::Unbounded);
        let page = Vec::from_iter(self.names.range::<str, _>(range).take(1000));
        let mut body = String::from_iter(page.iter().map(|name| {
            let year = if *name == "1x1" { 2026 } else { 2025 };
            format!("<Contents><Key>{name}</Key><Size>3</Size><ETag>e</ETag><LastModified>{year}-01-01T00:00:00Z</LastModified></Contents>")
        }));
        body.extend(
            page.get(999)
                .map(|last| format!("<NextContinuationToken>{last}</NextContinuationToken>")),
        );
        (
            "200 OK".to_owned(),
            format!("<ListBucketResult>{body}</ListBucketResult>"),
        )
    }
}

#[tokio::test]
async fn a_poll_of_100_000_objects_costs_three_requests_and_misses_none() {
    let store = Arc::new(Mutex::new(Store::default()));
    let old = (0..100_000).map(|at| format!("0a{at}"));
    store.lock().names = old.chain(["1x1", "3x1"].map(String::from)).collect();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let served = store.clone();
    let serve = move || {
        for mut client in listener.incoming().flatten() {
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let request = String::from_iter(lines.take_while(|line| !line.is_empty()));
            let Some(url) = request.split(' ').nth(1) else {
                continue;
            };
            let (head, body) = served.lock().answer(url);
            let length = body.len();
            let _ = write!(
                client,
                "HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            );
        }
    };
    std::thread::Builder::new().spawn(serve).unwrap();
    let node = TestNode::new(ConnectorTypes::default().with_source(ObjectStoreSource));
    let host = node.start();
    let settings = json!({"url": "s3://b", "endpoint": endpoint, "access_key_id": "id", "secret_access_key": "secret",
        "format": "lines", "pattern": "*x*", "poll_interval_ms": 10});
    let spec = json!({"type": "object-store-source", "topics": ["t"], "settings": settings});
    host.deploy(key(), spec).await.unwrap();
    for pages in 0..400 {
        until("the source lists", || store.lock().pages > pages).await;
    }
    until("all objects are read", || node.values().len() == 5).await;
    assert!(host.stop().await);
    // 101 pages, 100 polls of two requests, and 101 pages again.
    let expected = [
        ("1x1", 1, 101),
        ("3x1", 1, 101),
        ("1x2", 1, 103),
        ("3x2", 1, 103),
        ("00x", 2, 402),
    ];
    assert_eq!(
        store.lock().reads,
        expected.map(|it| (it.0.to_owned(), it.1, it.2))
    );
    assert_eq!(node.values(), expected.map(|it| it.0));
}
