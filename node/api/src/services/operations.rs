//! OperationService, and the operations of one resource.

use mainstay_core::{ids::ResourceId, time::WallTime};
use mainstay_proto::yandex::cloud::operation::{
    CancelOperationRequest, GetOperationRequest, Operation,
    operation_service_server::OperationService,
};
use prost::Name;
use tonic::{Request, Response, Status};

use crate::{
    context::{
        api_context::{ApiContext, FoundResource},
        paging::{self, PageRequest},
        resource_kind::ResourceKind,
        to_proto::{self, quoted},
    },
    identity::rights::Action,
};

#[derive(Clone, Debug)]
pub(crate) struct OperationHandler {
    pub(crate) context: ApiContext,
}

impl OperationHandler {
    async fn find<T: Name>(&self, request: &Request<T>, id: &str) -> Result<Operation, Status> {
        let caller = self.context.authenticate(request).await?;
        let state = self.context.cluster().read().await?;
        let missing = || {
            Status::not_found(format!(
                "operation_id: no operation of the last 24 h has the ID {}",
                quoted(id)
            ))
        };
        let id: ResourceId = id.parse().map_err(|_| missing())?;
        let kept = state
            .operations()
            .get(&id, state.time(), self.context.cluster().now())
            .ok_or_else(missing)?;
        if *kept.created_by != *caller.identity.subject.as_str() {
            caller
                .identity
                .check_found(Action::Read, &kept.folder, missing)?;
        }
        to_proto::operation(kept)
    }
}

#[tonic::async_trait]
impl OperationService for OperationHandler {
    async fn get(
        &self,
        request: Request<GetOperationRequest>,
    ) -> Result<Response<Operation>, Status> {
        let found = self.find(&request, &request.get_ref().operation_id).await?;
        Ok(Response::new(found))
    }

    async fn cancel(
        &self,
        request: Request<CancelOperationRequest>,
    ) -> Result<Response<Operation>, Status> {
        let found = self.find(&request, &request.get_ref().operation_id).await?;
        Err(Status::failed_precondition(format!(
            "operation_id: operation {} is done and cannot be cancelled",
            found.id
        )))
    }
}

/// A resource's operations, the newest first; `page.of` is its ID.
pub(crate) async fn list<T: Name>(
    context: &ApiContext,
    request: &Request<T>,
    kind: ResourceKind,
    page: PageRequest<'_>,
    filter: &str,
) -> Result<(Vec<Operation>, String), Status> {
    let caller = context.authenticate(request).await?;
    let FoundResource { state, resource } =
        context.find(&caller, Action::Read, kind, page.of).await?;
    let filter = Filter::parse(filter)?;
    let now = context.cluster().now();
    let operations = state.operations();
    let entries = |before| {
        let all = operations.list(resource.id, before);
        all.filter(|kept| operations.get(&kept.id, state.time(), now).is_some())
            .filter(|kept| filter.passes(kept))
    };
    let (page, token) = page.read(
        place,
        entries,
        |last| {
            let mut place = last.created_at.0.to_be_bytes().to_vec();
            place.extend_from_slice(last.id.as_str().as_bytes());
            place
        },
        // Its IDs, times and description have less than 200 bytes.
        |kept| kept.metadata.len() + kept.response.len() + 200,
    )?;
    let page: Result<Vec<_>, _> = page
        .into_iter()
        .map(|kept| to_proto::operation(kept))
        .collect();
    Ok((page?, token))
}

fn place(bytes: &[u8]) -> Result<(WallTime, ResourceId), Status> {
    let (at, id) = bytes
        .split_first_chunk::<8>()
        .ok_or_else(paging::invalid_token)?;
    Ok((WallTime(i64::from_be_bytes(*at)), paging::id(id)?))
}

/// `FIELD = "VALUE"`, or with `!=`, joined by `AND`.
#[derive(Debug)]
struct Filter<'a>(Vec<(&'a str, bool, &'a str)>);

impl<'a> Filter<'a> {
    fn parse(text: &'a str) -> Result<Self, Status> {
        let wrong = || {
            Status::invalid_argument(format!(
                "filter: expected FIELD = \"VALUE\" or FIELD != \"VALUE\", joined by AND, with the fields id, \
                 description and created_by; found {}",
                quoted(text)
            ))
        };
        let mut terms = Vec::new();
        for term in text.split(" AND ").filter(|_| !text.trim().is_empty()) {
            let (field, value) = term.split_once('=').ok_or_else(wrong)?;
            let (field, equal) = match field.strip_suffix('!') {
                Some(field) => (field, false),
                None => (field, true),
            };
            let value = value.trim();
            let value = value
                .strip_prefix('"')
                .and_then(|value| value.strip_suffix('"'))
                .or_else(|| {
                    value
                        .strip_prefix('\'')
                        .and_then(|value| value.strip_suffix('\''))
                })
                .ok_or_else(wrong)?;
            let field = field.trim();
            if !["id", "description", "created_by"].contains(&field) {
                return Err(wrong());
            }
            terms.push((field, equal, value));
        }
        Ok(Self(terms))
    }

    fn passes(&self, kept: &mainstay_core::state::catalog::Operation) -> bool {
        self.0.iter().all(|(field, equal, value)| {
            let found = match *field {
                "id" => kept.id.as_str(),
                "description" => &*kept.description,
                _ => &*kept.created_by,
            };
            (found == *value) == *equal
        })
    }
}
