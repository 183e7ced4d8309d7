//! Answers as JSON: messages by the JSON mapping of protocol buffers, errors as `{code, message, details}`.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, SerializeOptions, Value};
use serde_json::{Value as Json, json};
use tonic::{Code, Status, body::Body};

/// A message: camelCase, fields that are unset left out, 64-bit numbers as strings, `Any` with what it holds.
pub(super) fn message(descriptor: &MessageDescriptor, bytes: &[u8]) -> Result<Vec<u8>, Status> {
    let failed = |_| Status::internal("cannot encode the response as JSON");
    let message = DynamicMessage::decode(descriptor.clone(), bytes)
        .map_err(|_| Status::internal("the response does not match the method's response type"))?;
    let mut json = serde_json::Serializer::new(Vec::new());
    message
        .serialize_with_options(&mut json, &SerializeOptions::new())
        .map_err(failed)?;
    Ok(json.into_inner())
}

/// A response of HTTP with a JSON body.
pub(super) fn response(status: StatusCode, body: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(body.into())));
    *response.status_mut() = status;
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    response
}

/// An error, with HTTP's status for its code.
pub(super) fn error(pool: &DescriptorPool, status: &Status) -> Response<Body> {
    let mut response = error_as(http_status(status.code()), pool, status);
    if status.code() == Code::Unauthenticated {
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

/// An error with a status of HTTP that says more than its code does.
pub(super) fn error_as(code: StatusCode, pool: &DescriptorPool, status: &Status) -> Response<Body> {
    let body = json!({
        "code": status.code() as i32,
        "message": status.message(),
        "details": details(pool, status).unwrap_or_default(),
    });
    response(code, body.to_string().into_bytes())
}

/// What a status carries beside its message; what cannot be written as JSON is left out.
fn details(pool: &DescriptorPool, status: &Status) -> Option<Vec<Json>> {
    let descriptor = pool.get_message_by_name("google.rpc.Status")?;
    let whole = DynamicMessage::decode(descriptor, status.details()).ok()?;
    let details = whole.get_field_by_name("details")?;
    let details = details.as_list()?.iter();
    let written = details.filter_map(Value::as_message);
    Some(
        written
            .filter_map(|detail| serde_json::to_value(detail).ok())
            .collect(),
    )
}

/// The status of HTTP that stands for a code.
pub(super) fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        // The number that proxies log for a client that went away; it reads no answer.
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST),
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
