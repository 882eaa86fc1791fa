//! Identity of this node in its cluster, its cluster listener, and its client for other nodes.

use super::credentials::Credentials;
use super::forming::{self, FirstNode};
use super::joining;
use super::services::NodeServices;
use crate::node::advertised::reachable_host;
use crate::settings::ClusterSettings;
use crate::{Error, Settings};
use millstream_metadata::{CLUSTER_LISTENER, Listener as Advertised};
use millstream_peer::{Client, Identity, Listener, Secret, Token};
use millstream_runtime::{Disk, Runtime};
use millstream_types::{BrokerId, ClusterId, DirectoryId, FolderIdentity};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use uuid::Builder;

/// Links of this node to the others.
pub struct Links {
    pub node: BrokerId,
    pub cluster_id: ClusterId,
    /// Directory id that the node announced when it joined.
    pub directory: Option<DirectoryId>,
    /// Address of the cluster listener as registered.
    pub advertised: Advertised,
    pub bound: SocketAddr,
    pub client: Client,
    pub services: Arc<NodeServices>,
    credentials: Credentials,
    is_saved: bool,
}

impl Links {
    /// Binds the cluster listener and determines which node of which cluster this is. A node
    /// without data joins the configured cluster here, and waits for its members if necessary.
    pub async fn open(runtime: &Runtime, settings: &Settings) -> Result<Self, Error> {
        let disk = &*runtime.disk;
        let stored = Credentials::read(disk, &settings.data_dir).await?;
        let listener = bind(&settings.cluster, stored.listener).await?;
        let bound = listener.address();
        let advertised = advertised(runtime, &settings.cluster, bound).await;
        let services = Arc::new(NodeServices::new(settings.http_security.authenticates()));
        let found = folder_identity(disk, &settings.data_dir).await;
        let joins = found.is_none() && !settings.cluster.join.is_empty();
        let mut credentials = Credentials {
            listener: Some(bound),
            former_cluster: None,
            ..stored.clone()
        };
        let identity = initial_identity(runtime, settings, found, &stored)?;
        let client = Client::new(runtime, identity.clone());
        let served = listener.serve(runtime, identity.clone(), services.clone());
        served.map_err(|reason| Error::Part {
            what: "cluster",
            reason,
        })?;
        let first = FirstNode {
            runtime,
            settings,
            identity: &identity,
            bound,
            host: &advertised.host,
        };
        if joins {
            if bound.ip().is_loopback() && settings.cluster.advertised.is_none() {
                joining::check_members_are_local(settings).await?;
            }
            join_or_form(&first, &client, &advertised, &stored, &mut credentials).await?;
        } else if found.is_some() {
            joining::check_member(settings, &client, stored.directory.is_some()).await?;
        } else {
            first.wait(&stored).await?;
            identity.formed(
                settings.node_id,
                own_token(runtime, settings, None, &stored)?,
            );
            // An earlier start may have tried to join. This one forms a cluster.
            credentials.directory = None;
        }
        let token = identity.token().ok_or_else(|| Error::Part {
            what: "cluster",
            reason: "the member that let this node in did not pass on the cluster's credentials"
                .to_owned(),
        })?;
        credentials.token = Some(token.clone());
        let is_saved = credentials == stored;
        let node = identity.node();
        let cluster_id = token.cluster;
        let directory = credentials.directory;
        Ok(Self {
            node,
            cluster_id,
            directory,
            advertised,
            bound,
            client,
            services,
            credentials,
            is_saved,
        })
    }

    /// Stores credentials and address. The caller must hold the lock of the data folder, which
    /// another process may use.
    pub async fn save(&self, disk: &dyn Disk, data_dir: &Path) -> Result<(), Error> {
        forming::finish(disk, data_dir).await?;
        if self.is_saved {
            Ok(())
        } else {
            self.credentials.write(disk, data_dir).await
        }
    }
}

/// Returns the identity of the member that has the data folder `found`, or of a node that has not
/// joined yet.
fn initial_identity(
    runtime: &Runtime,
    settings: &Settings,
    found: Option<FolderIdentity>,
    stored: &Credentials,
) -> Result<Identity, Error> {
    let Some(found) = found else {
        return Ok(Identity::joining(
            settings
                .cluster
                .token
                .clone()
                .or_else(|| stored.token.clone()),
        ));
    };
    let token = own_token(runtime, settings, Some(found.cluster_id), stored)?;
    Ok(Identity::member(own_id(settings, found), token))
}

/// Joins the configured members, or forms the cluster if this node is the first of them and all are
/// new.
async fn join_or_form(
    first: &FirstNode<'_>,
    client: &Client,
    advertised: &Advertised,
    stored: &Credentials,
    credentials: &mut Credentials,
) -> Result<(), Error> {
    let FirstNode {
        runtime, settings, ..
    } = *first;
    let disk = &*runtime.disk;
    let address = format!("{}:{}", advertised.host, advertised.port);
    let directory = *credentials
        .directory
        .get_or_insert_with(|| DirectoryId(random_id(runtime)));
    // Saved before the cluster knows the id, so that a repeated start gets the same node id.
    credentials.write(disk, &settings.data_dir).await?;
    if !joining::join(runtime, settings, client, (directory, address)).await? {
        if settings.cluster.join.len() == 1 {
            // No other node has confirmed that the cluster is new.
            first.wait(stored).await?;
        }
        let token = own_token(runtime, settings, None, credentials)?;
        credentials.token = Some(token.clone());
        credentials.directory = None;
        credentials.write(disk, &settings.data_dir).await?;
        client.identity().formed(settings.node_id, token);
    }
    Ok(())
}

/// Binds the configured address. If none is configured, a restarted node keeps its last address,
/// and a new node takes any free port if the default port is in use or belongs to the member that
/// it joins.
async fn bind(settings: &ClusterSettings, last: Option<SocketAddr>) -> Result<Listener, Error> {
    // Leave the port free if this node is told to join it: another node on this machine may still
    // be starting and need it.
    let joins_default = || {
        settings
            .join
            .iter()
            .any(|member| is_local(member, settings.listener.port()))
    };
    let address = match last.or_else(test_address).filter(|_| settings.is_default) {
        Some(last) => last,
        None if settings.is_default && joins_default() => {
            SocketAddr::new(settings.listener.ip(), 0)
        }
        None => settings.listener,
    };
    let failed = |source: io::Error| Error::Cluster { address, source };
    match Listener::bind(&address.to_string()).await {
        Err(error) if settings.is_default && error.kind() == io::ErrorKind::AddrInUse => {
            let listener = Listener::bind(&SocketAddr::new(address.ip(), 0).to_string())
                .await
                .map_err(failed)?;
            tracing::info!(in_use = %address, chosen = %listener.address(), "the default port of cluster.listener is in use; the node chose a free one");
            Ok(listener)
        }
        bound => bound.map_err(failed),
    }
}

/// Returns the address that a test gives a dev build in place of the default one. Setting
/// `cluster.listener` would not do, because a node with that setting expects other members.
fn test_address() -> Option<SocketAddr> {
    let text = std::env::var("MILLSTREAM_TEST_CLUSTER_ADDRESS").ok()?;
    text.parse().ok().filter(|_| cfg!(debug_assertions))
}

/// Returns whether `member` is this machine's loopback address with this port.
fn is_local(member: &str, port: u16) -> bool {
    let names = ["localhost", "127.0.0.1", "[::1]"];
    member
        .trim()
        .rsplit_once(':')
        .is_some_and(|(host, own)| names.contains(&host) && own.parse() == Ok(port))
}

/// Returns the address that is registered for the other nodes.
async fn advertised(
    runtime: &Runtime,
    settings: &ClusterSettings,
    bound: SocketAddr,
) -> Advertised {
    let told = settings.advertised.as_ref().and_then(|told| {
        let (host, port) = told.rsplit_once(':')?;
        Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
    });
    let (host, port) = match told {
        Some(told) => told,
        None if bound.ip().is_unspecified() => (reachable_host(runtime).await, bound.port()),
        None => (bound.ip().to_string(), bound.port()),
    };
    Advertised {
        name: CLUSTER_LISTENER.to_owned(),
        host,
        port,
    }
}

/// Reads the identity of an existing data folder. The quorum reports a damaged file.
async fn folder_identity(disk: &dyn Disk, data_dir: &Path) -> Option<FolderIdentity> {
    let content = disk.read(&data_dir.join(FolderIdentity::FILE)).await.ok()?;
    FolderIdentity::parse(&content).ok()
}

/// Returns the configured node id, or else that of the data folder.
fn own_id(settings: &Settings, found: FolderIdentity) -> BrokerId {
    if settings.is_node_id_given {
        settings.node_id
    } else {
        found.node_id
    }
}

/// Returns the credentials of a member, and creates them for a new cluster.
fn own_token(
    runtime: &Runtime,
    settings: &Settings,
    cluster_id: Option<ClusterId>,
    stored: &Credentials,
) -> Result<Token, Error> {
    let given = settings.cluster.token.clone();
    if let (Some(given), Some(own)) = (&given, cluster_id)
        && given.cluster != own
    {
        let reason = format!(
            "the join token belongs to cluster {}, but the data folder {} belongs to cluster {own}; start with an empty data folder to join",
            given.cluster,
            settings.data_dir.display()
        );
        return Err(Error::Part {
            what: "cluster",
            reason,
        });
    }
    let known = given.or_else(|| stored.token.clone());
    if let Some(token) = known.filter(|token| cluster_id.is_none_or(|own| own == token.cluster)) {
        return Ok(token);
    }
    let cluster = cluster_id.unwrap_or_else(|| ClusterId(random_id(runtime)));
    let secret = Secret::generate().map_err(|reason| Error::Part {
        what: "cluster",
        reason,
    })?;
    Ok(Token { cluster, secret })
}

fn random_id(runtime: &Runtime) -> uuid::Uuid {
    Builder::from_random_bytes(runtime.random.next_u128().to_be_bytes()).into_uuid()
}
