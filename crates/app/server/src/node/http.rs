//! The HTTP server of a node.

use super::address_quota::{AddressLimit, AddressQuota};
use super::admission::{Admission, Ticket};
use super::http_client::{HttpClient, Shares};
use super::http_listeners::HttpListeners;
use crate::Settings;
use arc_swap::ArcSwap;
use axum::Router;
use axum::http::{Extensions, Request, StatusCode};
use axum::response::IntoResponse;
use axum::routing::get;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::Service;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use millstream_http::{Hosts, Node as Api, Peer};
use millstream_net::Tls;
use millstream_runtime::{Clock, ListenSocket, Publish, Runtime, Socket, Tasks};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::server::TlsStream;

/// Time for unfinished responses when the node stops. A response that follows a topic never ends by
/// itself.
const STOP_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// Time for the unfinished response of a revoked login. It may be that to the request which has
/// changed the password.
const REVOKED_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// Longest wait for the headers of the next request. It also closes idle connections.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of open connections, if the process may open enough files.
const CONNECTIONS_MAX: usize = 1_024;
const PROBE_CONNECTIONS_MAX: usize = 32;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed accept, for example because no file descriptor is free.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Time that a request for the status of the cluster waits for a starting node.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

const STARTING: &str = "not ready: the node is starting, or waits for other nodes of its cluster; its log says what it waits for and what to do\n";

type RouterService = TowerToHyperService<Router>;

/// A router that can be replaced while it serves, and the extensions that tell it the client of a
/// connection.
#[derive(Clone)]
struct SwappableRouter(Arc<ArcSwap<RouterService>>, Extensions);

impl SwappableRouter {
    fn new(router: Router) -> Self {
        Self(
            Arc::new(ArcSwap::from_pointee(TowerToHyperService::new(router))),
            Extensions::new(),
        )
    }

    fn with_client(&self, client: impl Clone + Send + Sync + 'static) -> Self {
        let mut extensions = Extensions::new();
        extensions.insert(client);
        Self(self.0.clone(), extensions)
    }

    /// Creates the router of a starting node, which can wait for other nodes for any length of
    /// time. It answers probes. Other requests wait until `replaced` announces the real router. A
    /// request for the cluster's status waits at most [`STATUS_TIMEOUT`].
    fn starting(replaced: watch::Receiver<bool>) -> Self {
        let current = Self::new(Router::new());
        let slot = current.0.clone();
        let wait_for_start = move |request: axum::extract::Request| {
            let mut replaced = replaced.clone();
            let slot = slot.clone();
            async move {
                let limit =
                    if matches!(request.uri().path(), "/v1/cluster" | "/v1/cluster/problems") {
                        STATUS_TIMEOUT
                    } else {
                        Duration::MAX
                    };
                let started = async { replaced.wait_for(|is_replaced| *is_replaced).await.is_ok() };
                match tokio::time::timeout(limit, started).await {
                    Ok(true) => slot.load_full().call(request).await.into_response(),
                    Ok(false) => (StatusCode::SERVICE_UNAVAILABLE, "the node did not start\n")
                        .into_response(),
                    Err(_) => (StatusCode::SERVICE_UNAVAILABLE, STARTING).into_response(),
                }
            }
        };
        let router = Router::new()
            .route("/healthz", get(async || "ok\n"))
            .route(
                "/readyz",
                get(async || (StatusCode::SERVICE_UNAVAILABLE, STARTING)),
            )
            .fallback(wait_for_start);
        current.0.store(Arc::new(TowerToHyperService::new(router)));
        current
    }
}

impl Service<Request<Incoming>> for SwappableRouter {
    type Response = <RouterService as Service<Request<Incoming>>>::Response;
    type Error = <RouterService as Service<Request<Incoming>>>::Error;
    type Future = <RouterService as Service<Request<Incoming>>>::Future;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        request.extensions_mut().extend(self.1.clone());
        self.0.load().call(request)
    }
}

/// Routers for clients, for probes, and for other nodes. A node checks a request before it forwards
/// the request.
#[derive(Clone)]
pub struct Routers {
    clients: SwappableRouter,
    probes: SwappableRouter,
    nodes: SwappableRouter,
    replaced: watch::Sender<bool>,
}

impl Routers {
    pub fn new(api: &Arc<Api>) -> Self {
        Self {
            clients: SwappableRouter::new(millstream_http::router(api.clone())),
            probes: SwappableRouter::new(millstream_http::router_for_probes(api.clone())),
            nodes: SwappableRouter::new(millstream_http::router_for_nodes(api.clone())),
            replaced: watch::Sender::new(false),
        }
    }

    fn starting() -> Self {
        let replaced = watch::Sender::new(false);
        let [clients, probes, nodes] =
            [(); 3].map(|()| SwappableRouter::starting(replaced.subscribe()));
        Self {
            clients,
            probes,
            nodes,
            replaced,
        }
    }

    /// Uses the routers of `other` for all later requests.
    pub fn replace(&self, other: &Self) {
        self.clients.0.store(other.clients.0.load_full());
        self.probes.0.store(other.probes.0.load_full());
        self.nodes.0.store(other.nodes.0.load_full());
        self.replaced.publish(true);
    }
}

pub struct HttpServing {
    tasks: Tasks,
    server: Arc<Server>,
}

impl HttpServing {
    /// Returns a function that serves connections of other nodes.
    pub fn for_nodes(
        &self,
        routers: &Routers,
    ) -> impl Fn(millstream_peer::Stream) + Send + Sync + use<> {
        let tasks = self.tasks.clone();
        let server = self.server.clone();
        let service = routers.nodes.clone();
        move |stream| {
            tasks.spawn(
                "http connection of a node",
                server.connection(stream, service.clone(), std::future::pending()),
            )
        }
    }

    /// Serves web pages on a further listener, which stops with the API. `router` gets the runtime
    /// for its tasks.
    #[cfg(feature = "sql")]
    pub(super) fn serve_pages(
        &self,
        runtime: &Runtime,
        listener: (ListenSocket, Option<Arc<Tls>>),
        connections_max: usize,
        router: impl FnOnce(Runtime) -> Router,
    ) {
        let runtime = Runtime {
            tasks: self.tasks.clone(),
            ..runtime.clone()
        };
        let service = SwappableRouter::new(router(runtime.clone()));
        let limit = AddressLimit::new(None, connections_max);
        let addresses = AddressQuota::new("live.max.connections", limit, runtime.clock.clone());
        let clients = (Clients::Pages, addresses);
        serve_clients(&runtime, listener, service, connections_max, clients);
    }

    /// Stops accepting requests and returns when all current ones are finished or have timed out.
    pub async fn stop_and_wait(&self) {
        self.tasks.stop_and_wait(2 * STOP_GRACE_PERIOD).await;
    }
}

/// Serves the API until it is stopped. `files` is the limit of open files of the process; HTTP
/// connections may use a sixteenth of it. Only probes are answered until the returned routers are
/// replaced.
pub(super) fn serve(
    runtime: &Runtime,
    listeners: HttpListeners,
    files: Option<u64>,
) -> (HttpServing, Routers) {
    let routers = Routers::starting();
    let files = files
        .and_then(|files| usize::try_from(files / 16).ok())
        .unwrap_or(CONNECTIONS_MAX);
    let api = (listeners.api, listeners.tls);
    let connections_max = files.clamp(1, CONNECTIONS_MAX);
    let serving = serve_router(
        runtime,
        api,
        routers.clients.clone(),
        connections_max,
        listeners.per_address_max,
    );
    if let Some(probes) = listeners.probes {
        // Its tasks are children of the API's tasks and stop with them.
        let runtime = Runtime {
            tasks: serving.tasks.clone(),
            ..runtime.clone()
        };
        serve_router(
            &runtime,
            (probes, None),
            routers.probes.clone(),
            PROBE_CONNECTIONS_MAX,
            listeners.per_address_max,
        );
    }
    (serving, routers)
}

fn serve_router(
    runtime: &Runtime,
    listener: (ListenSocket, Option<Arc<Tls>>),
    service: SwappableRouter,
    connections_max: usize,
    per_address_max: Option<usize>,
) -> HttpServing {
    let limit = AddressLimit::new(per_address_max, connections_max);
    let addresses = AddressQuota::new("http.max.connections.per.ip", limit, runtime.clock.clone());
    let clients = (Clients::Api(Shares::new(connections_max)), addresses);
    serve_clients(runtime, listener, service, connections_max, clients)
}

fn serve_clients(
    runtime: &Runtime,
    (listener, tls): (ListenSocket, Option<Arc<Tls>>),
    service: SwappableRouter,
    connections_max: usize,
    (clients, addresses): (Clients, AddressQuota),
) -> HttpServing {
    let tasks = runtime.tasks.child();
    let server = Arc::new(Server {
        service,
        tls,
        clients,
        addresses,
        tasks: tasks.clone(),
        clock: runtime.clock.clone(),
    });
    let running = server.clone();
    let admission = Admission::new(connections_max, runtime.clock.clone());
    tasks.spawn_until_stopped(
        "http",
        async move { running.run(&listener, admission).await },
    );
    HttpServing { tasks, server }
}

/// The kind of clients that a listener has.
enum Clients {
    Api(Shares),
    #[cfg(feature = "sql")]
    Pages,
}

struct Server {
    service: SwappableRouter,
    tls: Option<Arc<Tls>>,
    clients: Clients,
    addresses: AddressQuota,
    tasks: Tasks,
    clock: Arc<dyn Clock>,
}

impl Server {
    async fn run(self: Arc<Self>, listener: &ListenSocket, mut admission: Admission) {
        loop {
            match listener.accept().await {
                Ok((stream, from)) => {
                    let Some(address_permit) = self.addresses.take(from.ip()) else {
                        continue;
                    };
                    // Idle connections of pages normally fill their listener, and give way.
                    if admission.is_full() && matches!(self.clients, Clients::Api(_)) {
                        tracing::warn!(
                            "the limit of HTTP connections is reached; new connections wait"
                        );
                    }
                    let ticket = admission.admit().await;
                    let connection =
                        self.clone()
                            .client_connection(stream, from.ip(), ticket.clone());
                    self.tasks.spawn("http connection", async move {
                        ticket.serve(connection).await;
                        drop(address_permit);
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "could not accept an HTTP connection; retrying");
                    self.clock.sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    async fn client_connection(
        self: Arc<Self>,
        stream: Socket,
        address: IpAddr,
        ticket: Arc<Ticket>,
    ) {
        // Send small responses immediately. If setting the option fails, the connection is already
        // closed, and the first read reports it.
        if let Socket::Tcp(stream) = &stream {
            let _ = stream.set_nodelay(true);
        }
        let (tls, stream) = match (&self.tls, stream) {
            (Some(tls), Socket::Tcp(stream)) => (tls, stream),
            (_, stream) => return self.serve_client(stream, address, None, ticket).await,
        };
        let shutdown = self.tasks.shutdown();
        let tls_stream = tokio::select! {
            tls_stream = handshake(tls, stream) => tls_stream,
            () = self.clock.sleep(HANDSHAKE_TIMEOUT) => return,
            () = shutdown.requested() => return,
        };
        match tls_stream {
            Ok(stream) => {
                let principal = millstream_net::principal(stream.get_ref().1.peer_certificates());
                self.serve_client(stream, address, principal, ticket).await;
            }
            Err(error) => {
                tracing::debug!(%address, %error, "the TLS handshake of an HTTP connection failed")
            }
        }
    }

    /// `principal` is that of the client's certificate.
    async fn serve_client(
        &self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        address: IpAddr,
        principal: Option<String>,
        ticket: Arc<Ticket>,
    ) {
        match &self.clients {
            Clients::Api(shares) => {
                let client = HttpClient::new(ticket, shares.clone(), self.tasks.shutdown());
                let client = Arc::new(client);
                let service = self.service.with_client(Peer {
                    address,
                    has_tls: self.tls.is_some(),
                    principal,
                    connection: client.clone(),
                });
                self.connection(stream, service, client.revoked()).await;
            }
            #[cfg(feature = "sql")]
            Clients::Pages => {
                let page = super::live::connection(ticket, self.clock.clone());
                let stream = super::write_timeout::WriteTimeout::new(stream);
                let service = self.service.with_client(page);
                self.connection(stream, service, std::future::pending())
                    .await;
            }
        }
    }

    fn connection<S, R>(
        &self,
        stream: S,
        service: SwappableRouter,
        revoked: R,
    ) -> impl Future<Output = ()> + Send + use<S, R>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        R: Future<Output = ()> + Send,
    {
        let mut protocol = http1::Builder::new();
        protocol
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT);
        #[cfg(feature = "sql")]
        if matches!(self.clients, Clients::Pages) {
            // Without `writev`, a copy of an unsent answer would outlast its lease.
            protocol
                .max_buf_size(millstream_live::CONNECTION_BYTES)
                .writev(true);
        }
        let connection = protocol.serve_connection(TokioIo::new(stream), service);
        let shutdown = self.tasks.shutdown();
        let clock = self.clock.clone();
        async move {
            let mut connection = pin!(connection);
            let grace_period = tokio::select! {
                outcome = connection.as_mut() => return log_outcome(outcome),
                () = shutdown.requested() => STOP_GRACE_PERIOD,
                () = revoked => REVOKED_GRACE_PERIOD,
            };
            connection.as_mut().graceful_shutdown();
            tokio::select! {
                outcome = connection => log_outcome(outcome),
                () = clock.sleep(grace_period) => {}
            }
        }
    }
}

/// Accepts TLS. A client that sends plain HTTP gets a hint.
async fn handshake(tls: &Tls, mut stream: TcpStream) -> std::io::Result<TlsStream<TcpStream>> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 || !first[0].is_ascii_uppercase() {
        return tls.acceptor().accept(stream).await;
    }
    let hint = "HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\nthis listener uses TLS: start the address with https://\n";
    stream.write_all(hint.as_bytes()).await?;
    stream.shutdown().await?;
    // Closing a socket with unread data resets the connection, and the client would lose the hint.
    tokio::io::copy(&mut stream.take(64 << 10), &mut tokio::io::sink()).await?;
    Err(std::io::Error::other("the client does not use TLS"))
}

/// Logs connection errors at a low level only, because clients disconnect and send invalid HTTP all
/// the time.
fn log_outcome(outcome: hyper::Result<()>) {
    if let Err(error) = outcome {
        tracing::debug!(%error, "an HTTP connection ended early");
    }
}

/// Host names for the node's HTTP listener: configured and advertised names, and those of this
/// machine.
pub fn hosts(settings: &Settings) -> Hosts {
    let advertised = settings
        .listeners
        .iter()
        .filter_map(|listener| Some(listener.advertised.as_ref()?.0.clone()));
    let machine = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    let local = local_names(&std::fs::read_to_string("/etc/hosts").unwrap_or_default());
    let names = settings
        .http_hosts
        .iter()
        .cloned()
        .chain(advertised)
        .chain([machine])
        .chain(local);
    Hosts::new(names, !settings.http.ip().is_loopback())
        .with_tls(settings.http_security.tls.is_some())
}

/// Reads the names of this machine from `/etc/hosts`. The file takes precedence over the DNS, so
/// nobody can rebind these names.
fn local_names(hosts: &str) -> Vec<String> {
    let lines = hosts.lines().map(|line| {
        line.split('#')
            .next()
            .unwrap_or_default()
            .split_whitespace()
    });
    let local = lines.filter_map(|mut words| {
        let address: IpAddr = words.next()?.parse().ok()?;
        address.is_loopback().then_some(words)
    });
    local.flatten().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::SocketAddr;

    const COMPLETE_REQUEST: &str = "GET / HTTP/1.1\r\nhost: localhost\r\n\r\n";

    async fn started(connections_max: usize) -> (SocketAddr, HttpServing) {
        let listener = ListenSocket::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = Router::new().route("/", get(async || "here"));
        (
            address,
            serve_router(
                &Runtime::real(),
                (listener, None),
                SwappableRouter::new(router),
                connections_max,
                None,
            ),
        )
    }

    /// Reads until the node closes the connection.
    async fn response(mut stream: TcpStream) -> String {
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    /// Time is virtual: it advances to the next timer whenever all tasks wait.
    #[tokio::test(start_paused = true)]
    async fn stalled_and_idle_connections_are_closed() {
        let (address, serving) = started(10).await;
        for (sent, responses) in [
            ("", 0),
            ("GET / HTTP/1.1\r\nhost: loc", 0),
            (COMPLETE_REQUEST, 1),
        ] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(sent.as_bytes()).await.unwrap();
            assert_eq!(
                response(stream).await.matches("here").count(),
                responses,
                "{sent:?}"
            );
        }
        serving.stop_and_wait().await;
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connections_make_room_for_others() {
        let (address, serving) = started(2).await;
        let mut silent = Vec::new();
        for _ in 0..4 {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(COMPLETE_REQUEST.as_bytes()).await.unwrap();
        assert!(response(stream).await.contains("here"));
        serving.stop_and_wait().await;
    }

    #[tokio::test]
    async fn starting_node_answers_only_probes() {
        let routers = Routers::starting();
        let get_path = |path: &str| {
            routers
                .clients
                .0
                .load_full()
                .call(Request::get(path).body(String::new()).unwrap())
        };
        assert_eq!(get_path("/healthz").await.unwrap().status(), StatusCode::OK);
        assert_eq!(
            get_path("/readyz").await.unwrap().status(),
            StatusCode::SERVICE_UNAVAILABLE
        );
        let mut waiting = pin!(get_path("/v1/topics/flights"));
        assert!(futures::FutureExt::now_or_never(waiting.as_mut()).is_none());
        let named = async |axum::extract::Path(name): axum::extract::Path<String>| name;
        let clients = SwappableRouter::new(Router::new().route("/v1/topics/{name}", get(named)));
        routers.replace(&Routers {
            clients,
            ..Routers::starting()
        });
        assert_eq!(waiting.await.unwrap().status(), StatusCode::OK);
    }

    #[test]
    fn names_of_this_machine_are_read() {
        let hosts = "127.0.0.1 localhost\n127.0.1.1\tnode1.corp.example node1 # own\n10.0.0.1 other\n# 127.0.0.1 no\n";
        assert_eq!(
            local_names(hosts),
            ["localhost", "node1.corp.example", "node1"]
        );
    }
}
