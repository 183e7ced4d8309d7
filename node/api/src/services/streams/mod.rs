//! StreamService: streams, their messages, and replays into integrations.
//!
//! Operations belong to the registry or broker. A call that returns messages writes an audit line.

mod changes;
mod messages;
mod readers;
mod replay_warnings;
mod replays;
pub(super) mod settings;

use std::sync::Arc;

use mainstay_core::{
    ids::FolderId,
    state::{replica::Replica, streams::Stream},
    time::ClusterTime,
};
use mainstay_proto::{
    mainstay::v1::{self, stream_service_server::StreamService},
    yandex::cloud::operation::Operation,
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use crate::{
    context::{
        api_context::ApiContext,
        authenticated_request::AuthenticatedRequest,
        conflict,
        to_proto::{self, signed},
    },
    identity::rights::Action,
};

/// Calls that read files on one node at a time; further ones wait. Each holds a chunk and a page in memory.
const CONCURRENT_READS: usize = 4;

type Reply<T> = Result<Response<T>, Status>;

#[derive(Debug)]
pub(crate) struct StreamHandler {
    context: ApiContext,
    reads: Arc<Semaphore>,
}

impl StreamHandler {
    pub(crate) fn new(context: ApiContext) -> Self {
        let reads = Arc::new(Semaphore::new(CONCURRENT_READS));
        Self { context, reads }
    }

    /// The permit lasts as long as the work, which goes on if the caller gives up.
    async fn read_files<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Status> + Send + 'static,
    ) -> Result<T, Status> {
        let permit = Arc::clone(&self.reads).acquire_owned().await;
        let done = crate::runtime::tasks::blocking(move || {
            let _permit = permit;
            work()
        });
        done.await
            .map_err(|error| Status::internal(error.to_string()))?
    }
}

#[tonic::async_trait]
impl StreamService for StreamHandler {
    async fn get(&self, request: Request<v1::GetStreamRequest>) -> Reply<v1::Stream> {
        let caller = self.context.authenticate(&request).await?;
        let (asked, cluster) = (request.get_ref(), self.context.cluster());
        let state = cluster.read().await?;
        let (stream, _) = find(&caller, &state, Action::Read, &asked.space_id, &asked.name)?;
        let now = cluster.cluster_time();
        Ok(Response::new(v1::Stream {
            readers: readers::list(&state, stream, now),
            ..describe(&state, stream, now)
        }))
    }

    async fn list(
        &self,
        request: Request<v1::ListStreamsRequest>,
    ) -> Reply<v1::ListStreamsResponse> {
        let caller = self.context.authenticate(&request).await?;
        let state = self.context.cluster().read().await?;
        let (space, _) = caller.space(&state, Action::Read, &request.get_ref().space_id)?;
        let now = self.context.cluster().cluster_time();
        let own = state.streams().of_space(&space);
        let streams = own.map(|one| describe(&state, one, now)).collect();
        Ok(Response::new(v1::ListStreamsResponse { streams }))
    }

    async fn create(&self, request: Request<v1::CreateStreamRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.set_name(&request.get_ref().name);
        caller.answer(changes::create(&self.context, &caller, request.get_ref()).await)
    }

    async fn update(&self, request: Request<v1::UpdateStreamRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.set_name(&request.get_ref().name);
        caller.answer(changes::update(&self.context, &caller, request.get_ref()).await)
    }

    async fn delete(&self, request: Request<v1::DeleteStreamRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.set_name(&request.get_ref().name);
        caller.answer(changes::delete(&self.context, &caller, request.get_ref()).await)
    }

    async fn list_messages(
        &self,
        request: Request<v1::ListStreamMessagesRequest>,
    ) -> Reply<v1::ListStreamMessagesResponse> {
        let caller = self.context.authenticate(&request).await?;
        caller.set_name(&request.get_ref().name);
        caller.answer(messages::list(self, &caller, request.into_inner()).await)
    }

    async fn set_reader(&self, request: Request<v1::SetStreamReaderRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.set_name(&request.get_ref().name);
        caller.answer(readers::set(self, &caller, request.get_ref()).await)
    }

    async fn delete_reader(
        &self,
        request: Request<v1::DeleteStreamReaderRequest>,
    ) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.set_name(&request.get_ref().name);
        caller.answer(readers::delete(&self.context, &caller, request.get_ref()).await)
    }

    async fn start_replay(&self, request: Request<v1::StartReplayRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        caller.set_name(&request.get_ref().name);
        caller.answer(replays::start(self, &caller, request.get_ref()).await)
    }

    async fn cancel_replay(&self, request: Request<v1::CancelReplayRequest>) -> Reply<Operation> {
        let caller = self.context.authenticate(&request).await?;
        let id = &request.get_ref().integration_id;
        caller.answer(replays::cancel(&self.context, &caller, id).await)
    }
}

fn find<'a>(
    caller: &AuthenticatedRequest,
    state: &'a Replica,
    action: Action,
    space_id: &str,
    name: &str,
) -> Result<(&'a Arc<Stream>, FolderId), Status> {
    let (space, folder) = caller.space(state, action, space_id)?;
    let stream = state.streams().named(&space, name);
    Ok((
        stream.ok_or_else(|| conflict::no_stream(space, name))?,
        folder,
    ))
}

fn describe(state: &Replica, stream: &Stream, now: ClusterTime) -> v1::Stream {
    let records = state.spools().partition(stream.spool.partition());
    let backlog = records.map(|one| one.backlog()).unwrap_or_default();
    let (settings, filters) = (&stream.settings, stream.settings.filters.iter());
    v1::Stream {
        space_id: stream.space.id().to_string(),
        name: stream.name.to_string(),
        description: settings.description.to_string(),
        created_at: Some(to_proto::time(stream.created_at)),
        mqtt_topics: filters.map(|one| one.as_str().to_owned()).collect(),
        max_age: settings.max_age().try_into().ok(),
        max_bytes: match settings::own_max_bytes(settings) {
            0 => signed(state.stream_limit(stream)),
            own => own,
        },
        messages: signed(backlog.messages),
        bytes: signed(backlog.bytes),
        first_offset: signed(records.map_or(0, |one| one.next_pending(0))),
        next_offset: signed(records.map_or(0, |one| one.next_offset())),
        age: backlog.oldest.and_then(|at| now.since(at).try_into().ok()),
        evicted: signed(stream.evicted),
        readers: Vec::new(),
        reader_count: signed(state.streams().positions(stream.spool).len() as u64),
    }
}
