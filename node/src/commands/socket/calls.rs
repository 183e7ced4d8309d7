//! Operator calls to one node's local socket: their timeouts and errors. The connection is the client crate's [`ApiClient`].

use std::{
    io::{self, ErrorKind},
    path::{Path, PathBuf},
    time::Duration,
};

use mainstay_client::api::{self, ApiChannel, ApiClient};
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
use prost::{Message, Name};
use tonic::{Response, Status};

use super::released_paths;

/// The size of `sun_path`, which includes a final NUL.
pub(super) const PATH_BYTES: usize = if cfg!(target_os = "linux") { 108 } else { 104 };
/// A node that does not answer within this is passed over for another of the folder.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(1);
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
pub(crate) enum Error {
    /// The folder has no socket, nor nodes that have one.
    #[error(
        "{} is neither the data directory of a running node nor a dev directory with one; set --data to the node.data of a node that runs on this machine",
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
    #[error("{}: the path of a Unix socket must be shorter than {PATH_BYTES} bytes; use a shorter data directory", path.display())]
    PathTooLong { path: PathBuf },
    /// Nobody listens at the socket: its node was killed.
    #[error("no node is running in \"{}\"", path.display())]
    NotRunning { path: PathBuf },
    #[error("connecting to {}", path.display())]
    Connect {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// No answer in time.
    #[error(
        "no response from {} within {} s; the node is overloaded or stalled; see its log",
        path.display(),
        within.as_secs()
    )]
    Timeout { path: PathBuf, within: Duration },
    #[error(
        "the node exited before it had left the cluster; `mainstay cluster status` on another node shows whether it is still a member"
    )]
    EndedWhileLeaving,
    #[error("{}{}", status.message(), next_step(status))]
    Refused { status: Status },
}

/// What to do where the node cannot say it: there it serves all, not only this command.
fn next_step(status: &Status) -> &'static str {
    match status.code() {
        tonic::Code::Unavailable if !status.message().contains("`mainstay cluster status") => {
            "; see `mainstay cluster status --data DIR` for the cause"
        }
        // The answer of a release without the method, which has no words.
        tonic::Code::Unimplemented if status.message().is_empty() => {
            "the node runs an earlier release, which does not support this command"
        }
        _ => "",
    }
}

/// The connection that [`call`] hands out. It sends the paths that earlier releases know.
#[derive(Debug)]
pub(crate) struct Client(ApiClient);

impl Client {
    pub(crate) fn cluster(self) -> ClusterServiceClient<ApiChannel> {
        ClusterServiceClient::new(self.0.channel())
    }

    pub(crate) fn tokens(self) -> TokenServiceClient<ApiChannel> {
        TokenServiceClient::new(self.0.channel()).max_decoding_message_size(ANSWER_BYTES)
    }

    pub(crate) fn local(self) -> LocalClient<ApiChannel> {
        LocalClient::new(self.0.channel()).max_decoding_message_size(ANSWER_BYTES)
    }
}

/// The socket of a data folder.
pub(crate) fn socket_path(data: &Path) -> PathBuf {
    data.join(LOCAL_SOCKET)
}

/// Calls the node of a data directory, with a timeout of 20 s.
///
/// # Errors
/// If it does not answer, or refuses.
pub(crate) async fn call<T, F>(data: &Path, ask: impl FnOnce(Client) -> F) -> Result<T, Error>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    call_within(CHANGE_WITHIN, data, ask).await
}

/// As [`call`], for a method given by name.
pub(crate) async fn query<R: Message + Default>(
    data: &Path,
    service: &str,
    method: &str,
    request: &impl Name,
) -> Result<R, Error> {
    let ask = async |client: Client| match client.0.query(service, method, request).await {
        Ok(response) => Ok(Response::new(response)),
        Err(api::Error::Status { status, .. }) => Err(*status),
        Err(error) => Err(Status::unknown(error.to_string())),
    };
    call(data, ask).await
}

/// Has a node measure the cluster's log.
///
/// # Errors
/// If it does not answer in the time that it was given and some more, or loses its quorum.
pub(crate) async fn measure_log(
    data: &Path,
    request: MeasureLogRequest,
) -> Result<MeasureLogResponse, Error> {
    let within = Duration::from_secs(request.seconds.into()) + CHANGE_WITHIN;
    let ask = |client: Client| async move { client.local().measure_log(request).await };
    call_within(within, data, ask).await
}

/// Has a node leave the cluster, and waits until it has.
///
/// # Errors
/// If it has to stay, or ends without having left.
pub(crate) async fn leave(data: &Path) -> Result<(), Error> {
    let request = LeaveClusterRequest::default();
    let ask = |client: Client| async move { client.cluster().leave(request).await };
    match call_within(LEAVE_WITHIN, data, ask).await {
        // Only a transport error has a source.
        Err(Error::Refused { status }) if std::error::Error::source(&status).is_some() => {
            Err(Error::EndedWhileLeaving)
        }
        result => result.map(drop),
    }
}

/// Has a node compare the states of all members.
///
/// # Errors
/// If it does not respond, or the cluster has no quorum.
pub(crate) async fn verify(data: &Path) -> Result<VerifyClusterResponse, Error> {
    let ask = |client: Client| async { client.cluster().verify(VerifyClusterRequest {}).await };
    call_within(VERIFY_WITHIN, data, ask).await
}

/// Like [`verify`], it takes as long as the members need to read their spool files.
///
/// # Errors
/// The node is not running, or has refused.
pub(crate) async fn skip_damaged(
    data: &Path,
    request: SkipDamagedRequest,
) -> Result<SkipDamagedResponse, Error> {
    let ask = |client: Client| async move { client.cluster().skip_damaged(request).await };
    call_within(VERIFY_WITHIN, data, ask).await
}

/// Asks the node of a data folder how the cluster is.
///
/// # Errors
/// If it does not answer within a second.
pub(crate) async fn status(data: &Path) -> Result<ClusterStatus, Error> {
    get_status(data, false, ANSWER_WITHIN).await
}

pub(super) async fn get_status(
    data: &Path,
    ask_members: bool,
    within: Duration,
) -> Result<ClusterStatus, Error> {
    let request = GetClusterStatusRequest { ask_members };
    let ask = |client: Client| async move { client.cluster().get_status(request).await };
    call_within(within, data, ask).await
}

/// Asks the node of a data folder what registries and brokers use.
///
/// # Errors
/// If it does not answer, or refuses.
pub(crate) async fn usage(
    data: &Path,
    request: &ListUsageRequest,
) -> Result<ListUsageResponse, Error> {
    let request = request.encode_to_vec().into();
    let ask = |client: Client| async { client.local().usage(UsageRequest { request }).await };
    ListUsageResponse::decode(call(data, ask).await?.response).map_err(|error| Error::Refused {
        status: Status::internal(error.to_string()),
    })
}

/// Creates what a seed file names, through the node of a data folder.
///
/// # Errors
/// If the node does not answer, or refuses the file.
pub(crate) async fn seed(data: &Path, toml: &str) -> Result<SeedResponse, Error> {
    let toml = toml.to_owned();
    let ask = |client: Client| async { client.local().seed(SeedRequest { toml }).await };
    call(data, ask).await
}

async fn call_within<T, F>(
    within: Duration,
    data: &Path,
    ask: impl FnOnce(Client) -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let call = Box::pin(async {
        let response = ask(connect(data).await?).await;
        response.map_err(|status| Error::Refused { status })
    });
    let path = socket_path(data);
    let response = tokio::time::timeout(within, call).await;
    let response = response.map_err(|_| Error::Timeout { path, within })??;
    Ok(response.into_inner())
}

async fn connect(data: &Path) -> Result<Client, Error> {
    let path = socket_path(data);
    if path.as_os_str().len() >= PATH_BYTES {
        return Err(Error::PathTooLong { path });
    }
    let client = ApiClient::local(&path, released_paths::to_released).await;
    let directory = path.parent().unwrap_or(data).to_owned();
    client.map(Client).map_err(|source| match source.kind() {
        ErrorKind::ConnectionRefused | ErrorKind::NotFound => Error::NotRunning { path: directory },
        ErrorKind::PermissionDenied => Error::Forbidden { path: directory },
        _ => Error::Connect { path, source },
    })
}
