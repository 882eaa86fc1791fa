//! An HTTP endpoint with scripted responses that records its requests. A body with the word
//! "poison" always gets the status 500.

use millstream_runtime::Tasks;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

#[derive(Debug, Clone)]
pub struct Request {
    pub head: String,
    pub body: String,
    /// Status of the response.
    pub status: u16,
}

pub struct Endpoint {
    pub url: String,
    requests: Arc<Mutex<Vec<Request>>>,
    /// Statuses of the next responses; 200 afterwards. Status 0 closes the connection.
    script: Arc<Mutex<VecDeque<u16>>>,
    /// Requests with this text in their body get status 503.
    busy: Arc<Mutex<Option<&'static str>>>,
}

/// State shared by all connections.
#[derive(Clone)]
struct Shared {
    requests: Arc<Mutex<Vec<Request>>>,
    script: Arc<Mutex<VecDeque<u16>>>,
    busy: Arc<Mutex<Option<&'static str>>>,
}

impl Endpoint {
    pub async fn start(tasks: &Tasks, script: &[u16]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/hook", listener.local_addr().unwrap());
        let requests = Arc::new(Mutex::new(Vec::new()));
        let script = Arc::new(Mutex::new(script.iter().copied().collect()));
        let busy = Arc::new(Mutex::new(None));
        let shared = Shared {
            requests: requests.clone(),
            script: script.clone(),
            busy: busy.clone(),
        };
        let owner = tasks.clone();
        tasks.spawn_until_stopped("endpoint", async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                owner.spawn_until_stopped("connection", serve(stream, shared.clone()));
            }
        });
        Self {
            url,
            requests,
            script,
            busy,
        }
    }

    /// Returns the URL as messages show it.
    pub fn shown(&self) -> String {
        self.url.replace("/hook", "/***")
    }

    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().clone()
    }

    /// Responds with 503 to requests with this text in their body, or to none.
    pub fn is_busy_for(&self, text: Option<&'static str>) {
        *self.busy.lock() = text;
    }

    pub fn script_left(&self) -> usize {
        self.script.lock().len()
    }
}

async fn serve(mut stream: TcpStream, shared: Shared) {
    let mut buffer = Vec::new();
    loop {
        let Some(head_end) = buffer.windows(4).position(|four| four == b"\r\n\r\n") else {
            if stream.read_buf(&mut buffer).await.unwrap_or(0) == 0 {
                return;
            }
            continue;
        };
        let head = String::from_utf8(buffer[..head_end].to_vec())
            .unwrap()
            .to_lowercase();
        let len = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "))
            .map_or(0, |len| len.parse().unwrap());
        while buffer.len() < head_end + 4 + len {
            stream.read_buf(&mut buffer).await.unwrap();
        }
        let body = String::from_utf8(buffer[head_end + 4..head_end + 4 + len].to_vec()).unwrap();
        buffer.drain(..head_end + 4 + len);
        let is_busy = shared.busy.lock().is_some_and(|text| body.contains(text));
        let status = if is_busy {
            503
        } else if body.contains("poison") {
            500
        } else {
            shared.script.lock().pop_front().unwrap_or(200)
        };
        let count = shared.requests.lock().len();
        let text = if head.contains("/token ") {
            format!(r#"{{"access_token": "token-{count}"}}"#)
        } else {
            "what\n it is".to_owned()
        };
        shared.requests.lock().push(Request { head, body, status });
        if status == 0 {
            return;
        }
        let answer = format!(
            "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{text}",
            text.len()
        );
        stream.write_all(answer.as_bytes()).await.unwrap();
    }
}
