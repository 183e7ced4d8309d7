//! For tests: services with fixed answers, and both bindings as a function of a request.

use bytes::{Buf, Bytes};
use http::{HeaderMap, Method as Verb, Request, StatusCode, Version, header};
use http_body_util::{BodyExt, Collected, Full};
use mainstay_proto::{
    google::rpc,
    mainstay::v1::{
        ApplyRequest, ApplyResponse, ImportRequest, ImportResponse, ItemResult, ListFoldersRequest,
        ListFoldersResponse, ListLogRequest, ListLogResponse, ListUsageRequest, ListUsageResponse,
        LogLine,
        fleet_service_server::{FleetService, FleetServiceServer},
        item_result::Outcome,
    },
    yandex::cloud::{
        iot::devices::v1::{
            CreateDeviceMetadata, Device, PublishDeviceDataRequest, PublishDeviceDataResponse,
            device::Status as DeviceStatus,
            device_data_service_server::{DeviceDataService, DeviceDataServiceServer},
        },
        operation::{
            CancelOperationRequest, GetOperationRequest, Operation,
            operation::Result as Outcomes,
            operation_service_server::{OperationService, OperationServiceServer},
        },
    },
};
use prost::Message;
use serde_json::Value as Json;
use tokio::runtime::Handle;
use tonic::{Code, Request as Asked, Response, Status};

use super::{bindings::ApiBindings, builder::ApiBuilder, call::Origin};
use crate::runtime::tasks::Tasks;

/// Health and reflection alone.
pub(crate) async fn builder() -> ApiBuilder {
    let tasks = Tasks::new(Handle::current());
    ApiBuilder::new(&tasks).await.unwrap()
}

pub(crate) async fn test_api() -> ApiBindings {
    builder()
        .await
        .with(OperationServiceServer::new(TestService))
        .with(DeviceDataServiceServer::new(TestService))
        .with(FleetServiceServer::new(TestService))
        .build()
        .unwrap()
}

pub(crate) fn origin() -> Origin {
    Origin::Network {
        authority: Some("mainstay.example:8443".to_owned()),
    }
}

/// A request of gRPC with one message.
pub(crate) async fn grpc(api: &ApiBindings, path: &str, message: &[u8]) -> Result<Bytes, Status> {
    let mut framed = vec![0];
    framed.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
    framed.extend(message);
    grpc_raw(api, path, framed).await
}

/// A request of gRPC with any bytes.
pub(crate) async fn grpc_raw(
    api: &ApiBindings,
    path: &str,
    body: Vec<u8>,
) -> Result<Bytes, Status> {
    let request = Request::post(path)
        .version(Version::HTTP_2)
        .header(header::CONTENT_TYPE, "application/grpc")
        .body(Full::new(Bytes::from(body)))
        .unwrap();
    let (head, body) = api.answer(request, origin()).await.into_parts();
    assert_eq!(head.status, StatusCode::OK);
    let body = body.collect().await.unwrap();
    let status = Status::from_header_map(trailers(&head.headers, &body)).unwrap();
    if status.code() != Code::Ok {
        return Err(status);
    }
    let mut bytes = body.to_bytes();
    assert_eq!(bytes.get_u8(), 0);
    assert_eq!(bytes.get_u32() as usize, bytes.len());
    Ok(bytes)
}

/// The trailers of an answer by gRPC. An error has them in place of headers.
pub(crate) fn trailers<'a>(headers: &'a HeaderMap, body: &'a Collected<Bytes>) -> &'a HeaderMap {
    body.trailers().unwrap_or(headers)
}

/// A request of HTTP; the answer is always JSON.
pub(crate) async fn json(
    api: &ApiBindings,
    verb: Verb,
    target: &str,
    body: &str,
) -> (StatusCode, Json) {
    let (status, _, json) = json_with(api, verb, target, body, &[]).await;
    (status, json)
}

/// The same with headers.
pub(crate) async fn json_with(
    api: &ApiBindings,
    verb: Verb,
    target: &str,
    body: &str,
    headers: &[(&str, &str)],
) -> (StatusCode, HeaderMap, Json) {
    let mut request = Request::builder().method(verb).uri(target);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let body = Full::new(Bytes::from(body.to_owned()));
    let response = api.answer(request.body(body).unwrap(), origin()).await;
    let (head, body) = response.into_parts();
    assert_eq!(head.headers[header::CONTENT_TYPE], "application/json");
    let bytes = body.collect().await.unwrap().to_bytes();
    (
        head.status,
        head.headers,
        serde_json::from_slice(&bytes).unwrap(),
    )
}

/// Answers what the tests need to see.
struct TestService;

fn any(name: &str, message: &impl Message) -> prost_types::Any {
    prost_types::Any {
        type_url: format!("type.googleapis.com/{name}"),
        value: message.encode_to_vec(),
    }
}

#[tonic::async_trait]
impl OperationService for TestService {
    /// `code-N` is refused with that code; all else is an operation that says which metadata came.
    async fn get(
        &self,
        request: Asked<GetOperationRequest>,
    ) -> Result<Response<Operation>, Status> {
        let said = |name: &str| {
            let value = request.metadata().get(name);
            value
                .and_then(|v| v.to_str().ok())
                .unwrap_or("-")
                .to_owned()
        };
        let description = format!("{} {}", said("authorization"), said("idempotency-key"));
        let id = request.into_inner().operation_id;
        if let Some(code) = id.strip_prefix("code-") {
            return Err(Status::new(
                Code::from_i32(code.parse().unwrap()),
                "planted",
            ));
        }
        let devices = "yandex.cloud.iot.devices.v1";
        let metadata = CreateDeviceMetadata {
            device_id: "are1".to_owned(),
        };
        let result = match id.as_str() {
            "failed" => Outcomes::Error(rpc::Status {
                code: 6,
                message: "there".to_owned(),
                details: Vec::new(),
            }),
            "empty" => Outcomes::Response(any("google.protobuf.Empty", &())),
            _ => Outcomes::Response(any(
                &format!("{devices}.Device"),
                &Device {
                    id: "are1".to_owned(),
                    status: DeviceStatus::Active.into(),
                    ..Device::default()
                },
            )),
        };
        Ok(Response::new(Operation {
            id,
            description,
            created_at: Some(prost_types::Timestamp {
                seconds: 1_782_864_000,
                nanos: 5_000_000,
            }),
            done: true,
            metadata: Some(any(&format!("{devices}.CreateDeviceMetadata"), &metadata)),
            result: Some(result),
            ..Operation::default()
        }))
    }

    /// `wait` is never answered.
    async fn cancel(
        &self,
        request: Asked<CancelOperationRequest>,
    ) -> Result<Response<Operation>, Status> {
        if request.into_inner().operation_id == "wait" {
            std::future::pending::<()>().await;
        }
        Ok(Response::new(Operation::default()))
    }
}

#[tonic::async_trait]
impl DeviceDataService for TestService {
    async fn publish(
        &self,
        request: Asked<PublishDeviceDataRequest>,
    ) -> Result<Response<PublishDeviceDataResponse>, Status> {
        if request.into_inner().data == "hello\u{ff}".as_bytes() {
            return Err(Status::data_loss("seen"));
        }
        Ok(Response::new(PublishDeviceDataResponse {}))
    }
}

#[tonic::async_trait]
impl FleetService for TestService {
    async fn apply(&self, _: Asked<ApplyRequest>) -> Result<Response<ApplyResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn import(
        &self,
        request: Asked<ImportRequest>,
    ) -> Result<Response<ImportResponse>, Status> {
        let results = request
            .into_inner()
            .items
            .into_iter()
            .map(|item| ItemResult {
                outcome: Outcome::Created.into(),
                reason: format!("{item:?}"),
            });
        Ok(Response::new(ImportResponse {
            results: results.collect(),
            without_credentials: Vec::new(),
        }))
    }

    async fn list_folders(
        &self,
        _: Asked<ListFoldersRequest>,
    ) -> Result<Response<ListFoldersResponse>, Status> {
        Err(Status::unimplemented(""))
    }

    /// Says what was asked.
    async fn list_log(
        &self,
        request: Asked<ListLogRequest>,
    ) -> Result<Response<ListLogResponse>, Status> {
        let asked = request.into_inner();
        Ok(Response::new(ListLogResponse {
            lines: vec![LogLine {
                time: asked.since,
                level: format!("{:?}", asked.levels),
                message: asked.filter,
                resource_id: asked.resource_id,
                node: String::new(),
            }],
            next_page_token: asked.limit.to_string(),
            missing_nodes: Vec::new(),
        }))
    }

    async fn list_usage(
        &self,
        _: Asked<ListUsageRequest>,
    ) -> Result<Response<ListUsageResponse>, Status> {
        Ok(Response::new(ListUsageResponse::default()))
    }
}
