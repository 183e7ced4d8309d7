//! The command line's side of the local socket.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use hyper_util::rt::TokioIo;
use mainstay_proto::{
    LOCAL_SOCKET,
    internal::v1::{
        MeasureLogRequest, MeasureLogResponse, SeedRequest, SeedResponse, UsageRequest,
        local_client::LocalClient,
    },
    mainstay::v1::{
        ClusterStatus, GetClusterStatusRequest, LeaveClusterRequest, ListUsageRequest,
        ListUsageResponse, SkipDamagedRequest, SkipDamagedResponse, VerifyClusterRequest,
        VerifyClusterResponse, cluster_service_client::ClusterServiceClient,
        token_service_client::TokenServiceClient,
    },
};
use prost::Message;
use tokio::{net::UnixStream, time::timeout};
use tonic::{
    body::Body,
    transport::{Channel, Endpoint},
};
use tower::util::MapRequest;

use super::released_paths;

/// A node that does not answer within this is passed over for another of the folder.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// Seeding hashes passwords and commits.
const CHANGE_WITHIN: Duration = Duration::from_secs(20);

/// Its clients are sent away first, at the rate that the settings say.
const LEAVE_WITHIN: Duration = Duration::from_secs(3_600);

/// The node itself gives up on missing digests after five minutes.
const VERIFY_WITHIN: Duration = Duration::from_secs(360);

/// Bytes of an answer: the list of all tokens that a cluster can hold has some 20 MiB.
const ANSWER_BYTES: usize = 64 * 1024 * 1024;

/// Why a node could not be asked.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The folder has no socket, nor nodes that have one.
    #[error(
        "{} is neither the data directory of a running node nor a dev folder with one; --data is what node.data says in the \
         configuration of a node that runs on this machine",
        path.display()
    )]
    NoNode { path: PathBuf },
    #[error("directory \"{}\" does not exist; start the node or check --data", path.display())]
    NoFolder { path: PathBuf },
    #[error(
        "\"{}\" is a dev directory, not the data directory of one node; add the node's name to the command, or use one of \
         these as --data: {}",
        path.display(),
        nodes.join(", ")
    )]
    DevDirectory { path: PathBuf, nodes: Vec<String> },
    /// The folder and its socket belong to the user of the node.
    #[error("{} belongs to another user; run this command as root or as the user of the node", path.display())]
    Forbidden { path: PathBuf },
    /// The socket's path is longer than a Unix socket's can be.
    #[error("{}: the path of a Unix socket must be shorter than 108 bytes; use a shorter data directory", path.display())]
    PathTooLong { path: PathBuf },
    /// Nobody listens at the socket: its node was killed.
    #[error("no node is running in \"{}\"", path.display())]
    NotRunning { path: PathBuf },
    #[error("connecting to {}", path.display())]
    Connect {
        path: PathBuf,
        #[source]
        source: tonic::transport::Error,
    },
    /// No answer in time.
    #[error(
        "no answer from {} within {} s; the node is overloaded or stands still: see its log",
        path.display(),
        within.as_secs()
    )]
    Timeout { path: PathBuf, within: Duration },
    #[error(
        "the node ended before it had left the cluster; `mainstay cluster status` on another node shows whether it is a member still"
    )]
    EndedWhileLeaving,
    #[error("{}{}", status.message(), next_step(status))]
    Refused { status: tonic::Status },
}

/// What to do where the node cannot say it: there it serves all, not only this command.
fn next_step(status: &tonic::Status) -> &'static str {
    match status.code() {
        tonic::Code::Unavailable => "; `mainstay cluster status --data DIR` says what is wrong",
        // The answer of a release without the method, which has no words.
        tonic::Code::Unimplemented if status.message().is_empty() => {
            "the node runs an earlier release, which does not know this command"
        }
        _ => "",
    }
}

/// Has a node measure the cluster's log.
///
/// # Errors
/// If it does not answer in the time that it was given and some more, or loses its quorum.
pub async fn measure_log(
    data: &Path,
    request: MeasureLogRequest,
) -> Result<MeasureLogResponse, Error> {
    let path = socket_path(data);
    let span = Duration::from_secs(request.seconds.into()) + CHANGE_WITHIN;
    within(span, &path, async {
        let mut client = connect(&path).await?.local();
        let found = client.measure_log(request).await.map_err(refused)?;
        Ok(found.into_inner())
    })
    .await
}

/// Has a node leave the cluster, and waits until it has.
///
/// # Errors
/// If it has to stay, or ends without having left.
pub async fn leave(data: &Path) -> Result<(), Error> {
    let path = socket_path(data);
    within(LEAVE_WITHIN, &path, async {
        let mut client = connect(&path).await?.cluster();
        match client.leave(LeaveClusterRequest::default()).await {
            Ok(_) => Ok(()),
            // Its own answers have no cause.
            Err(status) if std::error::Error::source(&status).is_some() => {
                Err(Error::EndedWhileLeaving)
            }
            Err(status) => Err(refused(status)),
        }
    })
    .await
}

/// Has a node compare the states of all members.
///
/// # Errors
/// If it does not respond, or the cluster has no quorum.
pub async fn verify(data: &Path) -> Result<VerifyClusterResponse, Error> {
    let path = socket_path(data);
    within(VERIFY_WITHIN, &path, async {
        let mut client = connect(&path).await?.cluster();
        let response = client
            .verify(VerifyClusterRequest {})
            .await
            .map_err(refused)?;
        Ok(response.into_inner())
    })
    .await
}

/// Like [`verify`], it takes as long as the members need to read their spool files.
///
/// # Errors
/// The node is not running, or has refused.
pub async fn skip_damaged(
    data: &Path,
    request: SkipDamagedRequest,
) -> Result<SkipDamagedResponse, Error> {
    let path = socket_path(data);
    within(VERIFY_WITHIN, &path, async {
        let mut client = connect(&path).await?.cluster();
        Ok(client
            .skip_damaged(request)
            .await
            .map_err(refused)?
            .into_inner())
    })
    .await
}

/// The connection that [`call`] hands out.
#[derive(Debug)]
pub struct Client(Channel);

type ReleasedChannel = MapRequest<Channel, fn(http::Request<Body>) -> http::Request<Body>>;

impl Client {
    pub fn cluster(self) -> ClusterServiceClient<ReleasedChannel> {
        ClusterServiceClient::new(self.released())
    }

    pub fn tokens(self) -> TokenServiceClient<ReleasedChannel> {
        TokenServiceClient::new(self.released()).max_decoding_message_size(ANSWER_BYTES)
    }

    pub fn local(self) -> LocalClient<Channel> {
        LocalClient::new(self.0).max_decoding_message_size(ANSWER_BYTES)
    }

    fn released(self) -> ReleasedChannel {
        MapRequest::new(self.0, released_paths::to_released)
    }
}

/// The socket of a data folder.
pub fn socket_path(data: &Path) -> PathBuf {
    data.join(LOCAL_SOCKET)
}

/// Asks the node of a data folder how the cluster is.
///
/// # Errors
/// If it does not answer within a second.
pub async fn status(data: &Path) -> Result<ClusterStatus, Error> {
    ask_status(data, GetClusterStatusRequest::default()).await
}

async fn ask_status(data: &Path, request: GetClusterStatusRequest) -> Result<ClusterStatus, Error> {
    let path = socket_path(data);
    within(ANSWER_WITHIN, &path, async {
        let mut client = connect(&path).await?.cluster();
        Ok(client
            .get_status(request)
            .await
            .map_err(refused)?
            .into_inner())
    })
    .await
}

/// Asks the node of a data folder what registries and brokers use.
///
/// # Errors
/// If it does not answer, or refuses.
pub async fn usage(data: &Path, request: &ListUsageRequest) -> Result<ListUsageResponse, Error> {
    let request = UsageRequest {
        request: request.encode_to_vec().into(),
    };
    let answer = call(
        data,
        |client| async move { client.local().usage(request).await },
    )
    .await?;
    ListUsageResponse::decode(answer.response).map_err(|error| Error::Refused {
        status: tonic::Status::internal(error.to_string()),
    })
}

/// As [`status`], with what the members say of themselves. In a `dev` folder, the first node that answers within a second is
/// asked.
///
/// # Errors
/// If none answers.
pub async fn status_any(folder: &Path) -> Result<ClusterStatus, Error> {
    let request = GetClusterStatusRequest { ask_members: true };
    let mut failed = Error::NoNode {
        path: folder.to_owned(),
    };
    for data in data_folders(folder)? {
        match ask_status(&data, request).await {
            Ok(status) => return Ok(status),
            Err(error) => failed = error,
        }
    }
    Err(failed)
}

/// Creates what a seed file names, through the node of a data folder.
///
/// # Errors
/// If the node does not answer, or refuses the file.
pub async fn seed(data: &Path, toml: &str) -> Result<SeedResponse, Error> {
    let path = socket_path(data);
    within(CHANGE_WITHIN, &path, async {
        let mut client = connect(&path).await?.local();
        let request = SeedRequest {
            toml: toml.to_owned(),
        };
        Ok(client.seed(request).await.map_err(refused)?.into_inner())
    })
    .await
}

/// As [`seed`], through any node of a `dev` folder that answers.
///
/// # Errors
/// If none answers, or the file is refused.
pub async fn seed_any(folder: &Path, toml: &str) -> Result<SeedResponse, Error> {
    let mut failed = Error::NoNode {
        path: folder.to_owned(),
    };
    for data in data_folders(folder)? {
        match status(&data).await {
            Ok(_) => return seed(&data, toml).await,
            Err(error) => failed = error,
        }
    }
    Err(failed)
}

/// The node of a data folder, or the first of a `dev` folder that answers, for what [`call`] asks.
///
/// # Errors
/// If none answers.
pub async fn running_node(folder: &Path) -> Result<PathBuf, Error> {
    let mut failed = Error::NoNode {
        path: folder.to_owned(),
    };
    for data in data_folders(folder)? {
        match status(&data).await {
            Ok(_) => return Ok(data),
            Err(error) => failed = error,
        }
    }
    Err(failed)
}

/// Calls the node of a data directory, with a timeout of 20 s.
///
/// Only calls that need more than this have a function of their own here: another time limit, another node if the first does
/// not answer, or an answer that has to be decoded.
///
/// # Errors
/// If it does not answer, or refuses.
pub async fn call<T, F>(data: &Path, ask: impl FnOnce(Client) -> F) -> Result<T, Error>
where
    F: Future<Output = Result<tonic::Response<T>, tonic::Status>>,
{
    let path = socket_path(data);
    within(CHANGE_WITHIN, &path, async {
        let client = connect(&path).await?;
        Ok(ask(client).await.map_err(refused)?.into_inner())
    })
    .await
}

/// For commands that affect one node, which must not be guessed.
///
/// # Errors
/// If the directory is not that of a node, but contains some.
pub fn refuse_dev_directory(data: &Path) -> Result<(), Error> {
    // The call that follows reports a directory without nodes.
    let nodes = data_folders(data).unwrap_or_default();
    if nodes.iter().all(|node| node == data) {
        return Ok(());
    }
    Err(Error::DevDirectory {
        path: data.to_owned(),
        nodes: nodes
            .iter()
            .map(|node| node.display().to_string())
            .collect(),
    })
}

/// The folder itself if it has a socket, else the nodes below it.
fn data_folders(folder: &Path) -> Result<Vec<PathBuf>, Error> {
    let path = folder.to_owned();
    if socket_path(folder).exists() {
        return Ok(vec![path]);
    }
    let entries = match std::fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) => {
            return Err(match error.kind() {
                ErrorKind::NotFound => Error::NoFolder { path },
                ErrorKind::PermissionDenied => Error::Forbidden { path },
                _ => Error::NoNode { path },
            });
        }
    };
    let mut nodes: Vec<_> = entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| socket_path(path).exists())
        .collect();
    nodes.sort();
    Ok(nodes)
}

async fn connect(path: &Path) -> Result<Client, Error> {
    if path.as_os_str().len() >= 108 {
        return Err(Error::PathTooLong {
            path: path.to_owned(),
        });
    }
    let socket = path.to_owned();
    // The URI is not used: the connector knows the socket.
    Endpoint::from_static("http://local")
        .connect_with_connector(tower_service_fn(move || {
            let socket = socket.clone();
            async move { UnixStream::connect(socket).await.map(TokioIo::new) }
        }))
        .await
        .map(Client)
        .map_err(|source| {
            let folder = path.parent().unwrap_or(path).to_owned();
            match socket_fault(&source) {
                Some(ErrorKind::ConnectionRefused | ErrorKind::NotFound) => {
                    Error::NotRunning { path: folder }
                }
                Some(ErrorKind::PermissionDenied) => Error::Forbidden { path: folder },
                _ => Error::Connect {
                    path: path.to_owned(),
                    source,
                },
            }
        })
}

fn socket_fault(error: &tonic::transport::Error) -> Option<ErrorKind> {
    let first: &(dyn std::error::Error + 'static) = error;
    let mut causes = std::iter::successors(Some(first), |error| error.source());
    causes.find_map(|error| Some(error.downcast_ref::<std::io::Error>()?.kind()))
}

fn tower_service_fn<F, R>(
    mut connect: F,
) -> impl tower::Service<
    tonic::transport::Uri,
    Response = TokioIo<UnixStream>,
    Error = std::io::Error,
    Future: Send,
> + Send
where
    F: FnMut() -> R + Send + 'static,
    R: Future<Output = std::io::Result<TokioIo<UnixStream>>> + Send + 'static,
{
    tower::service_fn(move |_uri| connect())
}

async fn within<T>(
    span: Duration,
    path: &Path,
    answer: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    timeout(span, answer).await.unwrap_or_else(|_| {
        Err(Error::Timeout {
            path: path.to_owned(),
            within: span,
        })
    })
}

fn refused(status: tonic::Status) -> Error {
    Error::Refused { status }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use tempfile::TempDir;

    use super::*;

    #[tokio::test]
    async fn an_error_tells_a_wrong_folder_from_a_node_that_does_not_run() {
        let folder = TempDir::new().unwrap();
        let none = folder.path().join("none");
        let error = status_any(&none).await.unwrap_err();
        assert!(matches!(&error, Error::NoFolder { path } if *path == none));
        let error = status_any(folder.path()).await.unwrap_err();
        assert!(matches!(error, Error::NoNode { .. }), "{error}");
        // As a node leaves it that was killed.
        let data = folder.path().join("n0");
        std::fs::create_dir(&data).unwrap();
        drop(UnixListener::bind(socket_path(&data)).unwrap());
        for asked in [folder.path(), &data] {
            let error = running_node(asked).await.unwrap_err();
            assert!(
                matches!(&error, Error::NotRunning { path } if *path == data),
                "{error}"
            );
        }
    }
}
