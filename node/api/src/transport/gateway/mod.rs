//! The JSON binding: every method of gRPC over plain HTTP, generic from the descriptors.
//!
//! It turns a request into the encoded message of its method and the answer into JSON; limits, rights and the work
//! itself are behind [`Dispatcher`], so that both bindings have them once. Only `emqx` and `implied_mask` know methods by name.

mod bulk;
mod decode;
mod emqx;
mod encode;
mod implied_mask;
mod openapi;
mod route;
mod schemas;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Body as HttpBody;
use mainstay_proto::WARNING_HEADER;
use mainstay_proto::key_proof;
use percent_encoding::percent_decode;
use prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, MessageDescriptor};
use serde_json::{Map, Value as Json};
use tonic::{Status, body::Body};

pub(super) use self::decode::{fill, named};
use self::route::{NoRoute, RouteMatch, Table};
use super::{
    body::{MESSAGE_BYTES, WholeBody, run_blocking_if},
    call::{Call, Dispatcher, Origin},
    compression::{self, Compression},
    descriptors::{Error, Method},
    grpc::body_status,
    request_id,
    validate::{Violations, shown},
};

/// Headers that handlers see, as the metadata of the call. All others concern HTTP alone.
const FORWARDED: [&str; 8] = [
    "authorization",
    key_proof::HEADER,
    "idempotency-key",
    "if-match",
    "x-request-id",
    "x-client-request-id",
    "x-client-trace-id",
    "user-agent",
];
/// Braces, brackets and commas in a body. Parsed, each can cost some hundred bytes, so 64 MiB for one body; an
/// import of 2,000 items has fewer than 50 for each.
const TOKENS: usize = 100_000;
/// The values of `Content-Encoding` that say that a body is compressed. Some clients name a character set there.
const COMPRESSIONS: [&str; 7] = [
    "gzip",
    "x-gzip",
    "deflate",
    "br",
    "zstd",
    "compress",
    "x-compress",
];

/// Turns a body into the one that the method expects.
type Translation = fn(Map<String, Json>) -> Result<Map<String, Json>, Violations>;

/// Serves JSON. A clone shares everything.
#[derive(Clone, Debug)]
pub(super) struct Gateway {
    table: Arc<Table>,
    caller: Dispatcher,
    /// Generated at its first request.
    openapi: Arc<OnceLock<Bytes>>,
}

impl Gateway {
    /// # Errors
    ///
    /// A binding that it cannot serve.
    pub(super) fn new(caller: Dispatcher) -> Result<Self, Error> {
        Ok(Self {
            table: Arc::new(Table::new(caller.descriptors())?),
            caller,
            openapi: Arc::default(),
        })
    }

    /// Answers one request, always with JSON.
    pub(super) async fn answer<B>(&self, request: Request<B>, origin: Origin) -> Response<Body>
    where
        B: HttpBody<Data = Bytes>,
    {
        let (verb, path) = (request.method(), request.uri().path());
        let response = match path {
            emqx::PATH | emqx::BULK_PATH if verb == http::Method::POST => {
                return self.answer_emqx(request, origin).await;
            }
            emqx::PATH | emqx::BULK_PATH => {
                self.lost(verb, path, &NoRoute::Verb(vec![http::Method::POST]))
            }
            openapi::PATH if verb == http::Method::GET => {
                let generate = || openapi::document(&self.caller).into();
                encode::response(StatusCode::OK, self.openapi.get_or_init(generate).clone())
            }
            openapi::PATH => self.lost(verb, path, &NoRoute::Verb(vec![http::Method::GET])),
            _ => return self.answer_route(request, origin, Some(Ok)).await,
        };
        self.caller.bodies().discard(request.into_body()).await;
        response
    }

    async fn answer_emqx<B>(&self, mut request: Request<B>, origin: Origin) -> Response<Body>
    where
        B: HttpBody<Data = Bytes>,
    {
        let id = request_id::ensure(request.headers_mut());
        let is_bulk = request.uri().path() == emqx::BULK_PATH;
        let response = match emqx::translate_head(&mut request) {
            Ok(()) if is_bulk => match self.answer_route(request, origin, None).await {
                response if response.status() == StatusCode::OK => return response,
                response => response,
            },
            Ok(()) => {
                self.answer_route(request, origin, Some(emqx::translate_body))
                    .await
            }
            Err(status) => {
                self.caller.bodies().discard(request.into_body()).await;
                encode::error(&self.caller.descriptors().pool, &status)
            }
        };
        emqx::translate_response(response, id.to_str().unwrap_or_default())
    }

    /// Without a translation, the body is a bulk request of EMQX.
    async fn answer_route<B>(
        &self,
        request: Request<B>,
        origin: Origin,
        translate: Option<Translation>,
    ) -> Response<Body>
    where
        B: HttpBody<Data = Bytes>,
    {
        let pool = &self.caller.descriptors().pool;
        let (head, body) = request.into_parts();
        let found = match self.table.find(&head.method, head.uri.path()) {
            Ok(found) => found,
            Err(lost) => {
                self.caller.bodies().discard(body).await;
                return self.lost(&head.method, head.uri.path(), &lost);
            }
        };
        let method = &found.route.method;
        if let Err(status) = self.caller.admit(method, &head.headers, &origin).await {
            self.caller.bodies().discard(body).await;
            return encode::error(pool, &status);
        }
        let body = match self.caller.bodies().gather(body, MESSAGE_BYTES).await {
            Ok(body) => body,
            Err(missing) => return encode::error(pool, &body_status(missing)),
        };
        let body = match compression_of(&head.headers) {
            _ if body.bytes.is_empty() => body,
            Ok(None) => body,
            Ok(Some(by)) => {
                match compression::expand(self.caller.bodies(), body, by, MESSAGE_BYTES).await {
                    Ok(body) => body,
                    Err(unread) => return encode::error(pool, &body_status(unread)),
                }
            }
            Err(name) => {
                let accepted = compression::ACCEPTED;
                let status = Status::unimplemented(format!(
                    "unsupported Content-Encoding {name}; expected one of {accepted}"
                ));
                let mut refused =
                    encode::error_as(StatusCode::UNSUPPORTED_MEDIA_TYPE, pool, &status);
                let accepted = HeaderValue::from_static(accepted);
                refused
                    .headers_mut()
                    .insert(header::ACCEPT_ENCODING, accepted);
                return refused;
            }
        };
        let Some(translate) = translate else {
            let published = Box::pin(self.publish_bulk(&found, &head, body, origin)).await;
            return published.unwrap_or_else(|status| encode::error(pool, &status));
        };
        let result = self.call(&found, &head, (body, translate), origin).await;
        match result {
            Ok((json, headers)) => {
                let mut response = encode::response(StatusCode::OK, json);
                for name in [header::ETAG, HeaderName::from_static(WARNING_HEADER)] {
                    for value in headers.get_all(&name) {
                        response.headers_mut().append(&name, value.clone());
                    }
                }
                response
            }
            Err(status) => encode::error(pool, &status),
        }
    }

    /// The response as JSON, and its metadata.
    async fn call(
        &self,
        found: &RouteMatch<'_>,
        head: &http::request::Parts,
        (WholeBody { bytes, large }, translate): (WholeBody, Translation),
        origin: Origin,
    ) -> Result<(Vec<u8>, HeaderMap), Status> {
        let asked = GatewayRequest::new(found, head, bytes, translate);
        let stops = || Status::unavailable("the node is shutting down");
        let message = run_blocking_if(large.is_some(), move || asked.encode());
        let message = message.await.ok_or_else(stops)??;
        let method = found.route.method.clone();
        let call = Call {
            bulk: None,
            method: method.clone(),
            headers: forwarded(&head.headers),
            origin,
            message: WholeBody {
                bytes: message,
                large,
            },
        };
        let answer = self.caller.call(call).await?;
        let json = written(method, answer.message).await.ok_or_else(stops)??;
        Ok((json, answer.headers))
    }

    fn lost(&self, verb: &http::Method, path: &str, lost: &NoRoute) -> Response<Body> {
        let pool = &self.caller.descriptors().pool;
        match lost {
            NoRoute::Path => {
                let status = Status::not_found(format!("no method has the path {}", shown(path)));
                encode::error(pool, &status)
            }
            NoRoute::Verb(verbs) => {
                let verbs: Vec<&str> = verbs.iter().map(http::Method::as_str).collect();
                let verbs = verbs.join(", ");
                let status = Status::unimplemented(format!(
                    "{} is not allowed at {}, only {verbs}",
                    shown(verb.as_str()),
                    shown(path)
                ));
                let mut response = encode::error_as(StatusCode::METHOD_NOT_ALLOWED, pool, &status);
                if let Ok(allow) = HeaderValue::from_str(&verbs) {
                    response.headers_mut().insert(header::ALLOW, allow);
                }
                response
            }
        }
    }
}

/// A request's parts, apart from the connection.
#[derive(Clone)]
struct GatewayRequest {
    input: MessageDescriptor,
    /// From the path, with their escapes undone.
    fields: Vec<(FieldDescriptor, Vec<u8>)>,
    query: String,
    body: Bytes,
    has_body: bool,
    translate: Translation,
}

impl GatewayRequest {
    fn new(
        found: &RouteMatch<'_>,
        head: &http::request::Parts,
        body: Bytes,
        translate: Translation,
    ) -> Self {
        Self {
            input: found.route.method.input.clone(),
            fields: found.fields.clone(),
            query: head.uri.query().unwrap_or_default().to_owned(),
            body,
            has_body: found.route.has_body,
            translate,
        }
    }

    /// The message that they make.
    fn encode(&self) -> Result<Bytes, Status> {
        self.message()
            .map(|message| message.encode_to_vec().into())
            .map_err(Violations::into_status)
    }

    fn message(&self) -> Result<DynamicMessage, Violations> {
        let mut message = DynamicMessage::new(self.input.clone());
        for (field, value) in &self.fields {
            let value = std::str::from_utf8(value)
                .map_err(|_| Violations::one(field.name(), "the path is not UTF-8"))?;
            decode::fill_text(&mut message, field.name(), value)?;
        }
        let parameters = parameters(&self.query)?;
        if let (true, Some((name, _))) = (self.has_body, parameters.first()) {
            let rule = "this method takes its fields from the body";
            return Err(Violations::one(shown(name), rule));
        }
        for (name, value) in parameters {
            decode::fill_text(&mut message, &name, &value)?;
        }
        let object = match self.json()? {
            None => return Ok(message),
            Some(Json::Object(object)) => (self.translate)(object)?,
            Some(_) => return Err(Violations::one("body", "expected an object")),
        };
        if let (false, Some(name)) = (self.has_body, object.keys().next()) {
            let rule = "this method takes no fields from the body";
            return Err(Violations::one(shown(name), rule));
        }
        decode::fill(&mut message, &object, "")?;
        implied_mask::add(&mut message, &object);
        Ok(message)
    }

    /// The body, if there is one.
    fn json(&self) -> Result<Option<Json>, Violations> {
        if self.body.iter().all(u8::is_ascii_whitespace) {
            return Ok(None);
        }
        if count_tokens(&self.body) > TOKENS {
            let rule = format!("more than {TOKENS} elements");
            return Err(Violations::one("body", rule));
        }
        serde_json::from_slice(&self.body)
            .map(Some)
            .map_err(|error| {
                let (line, column) = (error.line(), error.column());
                // The library has no code for this that can be matched.
                let what = match error.to_string().starts_with("recursion limit exceeded") {
                    true => "nested deeper than 127 levels",
                    false => "not JSON",
                };
                let rule = format!("{what} at line {line}, column {column}");
                Violations::one("body", rule)
            })
    }
}

/// See [`TOKENS`]. Those in strings cost nothing, and a payload may have many.
fn count_tokens(json: &[u8]) -> usize {
    let (mut count, mut is_in_string) = (0, false);
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => _ = bytes.next(),
            b'{' | b'[' | b',' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

/// The parameters of a query, in order, with their escapes undone.
fn parameters(query: &str) -> Result<Vec<(String, String)>, Violations> {
    let plain = |part: &str| {
        let spaced = part.replace('+', " ");
        let decoded = percent_decode(spaced.as_bytes()).decode_utf8();
        decoded
            .map(|text| text.into_owned())
            .map_err(|_| Violations::one("query", "not UTF-8"))
    };
    query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((plain(name)?, plain(value)?))
        })
        .collect()
}

/// How a body is compressed, if its headers say so; the name of what is not taken.
fn compression_of(headers: &HeaderMap) -> Result<Option<Compression>, &'static str> {
    let values = headers.get_all(header::CONTENT_ENCODING).iter();
    let names = values
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','));
    let mut compressions = names.filter_map(|name| {
        let mut known = COMPRESSIONS.into_iter();
        known.find(|known| known.eq_ignore_ascii_case(name.trim()))
    });
    match (compressions.next(), compressions.next()) {
        (None, _) => Ok(None),
        (Some(name), None) => Compression::named(name).map(Some).ok_or(name),
        // Nobody compresses twice but to make a small body large.
        (_, Some(second)) => Err(second),
    }
}

fn forwarded(headers: &HeaderMap) -> HeaderMap {
    let mut kept = HeaderMap::new();
    for name in FORWARDED {
        if let Some(value) = headers.get(name) {
            kept.insert(HeaderName::from_static(name), value.clone());
        }
    }
    kept
}

/// The answer as JSON; a long one is written on a thread that may block.
async fn written(method: Arc<Method>, answer: Bytes) -> Option<Result<Vec<u8>, Status>> {
    /// A list of some hundred resources: below a millisecond.
    const SHORT: usize = 64 * 1024;
    run_blocking_if(answer.len() > SHORT, move || {
        encode::message(&method.output, &answer)
    })
    .await
}
