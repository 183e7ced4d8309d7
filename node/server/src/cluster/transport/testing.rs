//! A CA and identities for tests, made anew each time, and a service that only shows who was let in.

use std::{
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use mainstay_proto::internal::v1::{
    CheckAddressesRequest, CheckAddressesResponse, CheckEvacuationRequest, CheckRemovalRequest,
    CheckRemovalResponse, FetchSpoolChunkRequest, FetchSpoolChunkResponse, ProbeReplicaRequest,
    ProbeRequest, ProbeResponse, ProposeRequest, ProposeResponse, RaftRequest, RaftResponse,
    ReadGroupRequest, ReadGroupResponse, ReadIndexRequest, ReadIndexResponse, RenewRequest,
    RenewResponse, ReportDiskRequest, ReportDiskResponse, SnapshotChunk, cluster_server::Cluster,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::{
    ClusterListener, Dialler, Endpoint, Responses, SharedClusterId, Stream,
    identity::{Credentials, Identity},
    serve_calls,
};
use tempfile::TempDir;

/// A CA whose certificates the nodes of one test share.
pub(crate) struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::new(Vec::<String>::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// The files of a node with a certificate for `name`, in `folder`.
    pub(crate) fn issue(&self, folder: &Path, name: &str) -> Identity {
        self.issue_until(folder, name, 4000)
    }

    /// The same with a certificate that ends with a year's beginning.
    pub(crate) fn issue_until(&self, folder: &Path, name: &str, year: i32) -> Identity {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let certificate = params.signed_by(&key, &self.0).unwrap();
        let identity = Identity {
            ca_file: folder.join(format!("{name}.ca.pem")),
            certificate_file: folder.join(format!("{name}.pem")),
            key_file: folder.join(format!("{name}.key.pem")),
            domain: None,
        };
        fs::write(&identity.ca_file, self.0.pem()).unwrap();
        fs::write(&identity.certificate_file, certificate.pem()).unwrap();
        fs::write(&identity.key_file, key.serialize_pem()).unwrap();
        identity
    }

    /// The CA's certificate, PEM.
    pub(crate) fn pem(&self) -> String {
        self.0.pem()
    }

    pub(crate) fn credentials(&self, folder: &Path, name: &str) -> Credentials {
        self.issue(folder, name).load(name).unwrap()
    }
}

/// Both ends of a link's stream, greetings said.
pub(crate) async fn linked() -> (Stream, Stream) {
    let (folder, ca) = (TempDir::new().unwrap(), Ca::new());
    let any: std::net::SocketAddr = "127.0.0.1:0".parse().unwrap();
    let credentials = |name| ca.credentials(folder.path(), name);
    let server = ClusterListener::bind(any, &credentials("node-1"), SharedClusterId::default())
        .await
        .unwrap();
    let address = server.address().to_string();
    let (accepted, mut links) = mpsc::channel(1);
    tokio::spawn(server.serve(
        Arc::new(TestServer::default()),
        accepted,
        std::future::pending(),
    ));
    let dialler = Dialler::new(&credentials("node-0"), SharedClusterId::default()).unwrap();
    let name = "node-1".into();
    let stream = dialler.dial(&Endpoint { name, address }).await.unwrap();
    (stream, links.recv().await.unwrap().stream)
}

/// Answers probes as an empty node of a build without feature levels does.
#[derive(Default)]
pub(crate) struct TestServer {
    pub(crate) probes: AtomicU32,
    /// Counts the streams of proposals; `None` is a release without streams.
    pub(crate) streams: Option<AtomicU32>,
}

/// Responds with `from` as the index, unless the entry asks for something else.
async fn echo(request: ProposeRequest) -> Result<ProposeResponse, Status> {
    match &request.entry[..] {
        b"fail" => Err(Status::failed_precondition("")),
        b"hang" => std::future::pending().await,
        _ => Ok(ProposeResponse {
            index: request.from,
            ..ProposeResponse::default()
        }),
    }
}

#[tonic::async_trait]
impl Cluster for TestServer {
    type RaftStreamStream = Responses<RaftResponse>;
    type ProposeStreamStream = Responses<ProposeResponse>;
    type RenewStreamStream = Responses<RenewResponse>;
    type ReadGroupStream = Responses<ReadGroupResponse>;

    async fn probe_replica(
        &self,
        _: Request<ProbeReplicaRequest>,
    ) -> Result<Response<ProbeResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn read_group(
        &self,
        _: Request<ReadGroupRequest>,
    ) -> Result<Response<Responses<ReadGroupResponse>>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn raft_stream(
        &self,
        _: Request<Streaming<RaftRequest>>,
    ) -> Result<Response<Responses<RaftResponse>>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn propose_stream(
        &self,
        request: Request<Streaming<ProposeRequest>>,
    ) -> Result<Response<Responses<ProposeResponse>>, Status> {
        let streams = self
            .streams
            .as_ref()
            .ok_or_else(|| Status::unimplemented(""))?;
        streams.fetch_add(1, Ordering::Relaxed);
        Ok(serve_calls(
            request.into_inner(),
            CancellationToken::new(),
            echo,
        ))
    }

    async fn renew_stream(
        &self,
        _: Request<Streaming<RenewRequest>>,
    ) -> Result<Response<Responses<RenewResponse>>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn probe(&self, _: Request<ProbeRequest>) -> Result<Response<ProbeResponse>, Status> {
        self.probes.fetch_add(1, Ordering::Relaxed);
        Ok(Response::new(ProbeResponse::default()))
    }

    async fn raft(&self, _: Request<RaftRequest>) -> Result<Response<RaftResponse>, Status> {
        Err(Status::unimplemented(""))
    }
    async fn install_snapshot(
        &self,
        _: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<RaftResponse>, Status> {
        Err(Status::unimplemented(""))
    }
    async fn check_spool_files(
        &self,
        _: Request<mainstay_proto::internal::v1::CheckSpoolFilesRequest>,
    ) -> Result<Response<mainstay_proto::internal::v1::CheckSpoolFilesResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn fetch_spool_chunk(
        &self,
        _: Request<FetchSpoolChunkRequest>,
    ) -> Result<Response<FetchSpoolChunkResponse>, Status> {
        Err(Status::unimplemented(""))
    }
    async fn propose(
        &self,
        request: Request<ProposeRequest>,
    ) -> Result<Response<ProposeResponse>, Status> {
        echo(request.into_inner()).await.map(Response::new)
    }
    async fn read_index(
        &self,
        _: Request<ReadIndexRequest>,
    ) -> Result<Response<ReadIndexResponse>, Status> {
        Err(Status::unimplemented(""))
    }
    async fn renew(&self, _: Request<RenewRequest>) -> Result<Response<RenewResponse>, Status> {
        Err(Status::unimplemented(""))
    }
    async fn report_disk(
        &self,
        _: Request<ReportDiskRequest>,
    ) -> Result<Response<ReportDiskResponse>, Status> {
        Err(Status::unimplemented(""))
    }
    async fn check_addresses(
        &self,
        _: Request<CheckAddressesRequest>,
    ) -> Result<Response<CheckAddressesResponse>, Status> {
        Err(Status::unimplemented(""))
    }
    async fn check_evacuation(
        &self,
        _: Request<CheckEvacuationRequest>,
    ) -> Result<Response<CheckRemovalResponse>, Status> {
        Err(Status::unimplemented(""))
    }
    async fn check_removal(
        &self,
        _: Request<CheckRemovalRequest>,
    ) -> Result<Response<CheckRemovalResponse>, Status> {
        Err(Status::unimplemented(""))
    }
}
