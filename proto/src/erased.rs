//! Unary calls pass through tonic as encoded bytes, so that its client and server are compiled once instead of once for each
//! method. `build.rs` inserts these functions into the generated code.

use bytes::{Buf, BufMut, Bytes};
use prost::{
    DecodeError, Message,
    encoding::{DecodeContext, WireType},
};
use tonic::{Request, Response, Status, codegen::BoxFuture, server::UnaryService};

/// Any message, in its wire format.
#[derive(Debug, Default)]
pub(crate) struct Encoded(Bytes);

/// The handler of any unary method.
pub(crate) struct Handler(Box<dyn FnMut(Request<Encoded>) -> Reply + Send>);

type Reply = BoxFuture<Response<Encoded>, Status>;

impl Handler {
    pub(crate) fn new<T, S>(mut method: S) -> Self
    where
        T: Message + Default,
        S: UnaryService<T, Response: Message, Future: Send + 'static> + Send + 'static,
    {
        Self(Box::new(move |request| {
            let (metadata, extensions, message) = request.into_parts();
            let reply = message
                .decoded()
                .map(|message| method.call(Request::from_parts(metadata, extensions, message)));
            Box::pin(async move { Ok(reply?.await?.map(|message| Encoded::of(&message))) })
        }))
    }
}

impl UnaryService<Encoded> for Handler {
    type Response = Encoded;
    type Future = Reply;

    fn call(&mut self, request: Request<Encoded>) -> Reply {
        (self.0)(request)
    }
}

pub(crate) fn encode_request<T: Message>(request: Request<T>) -> Request<Encoded> {
    request.map(|message| Encoded::of(&message))
}

pub(crate) fn decode_response<T: Message + Default>(
    response: Response<Encoded>,
) -> Result<Response<T>, Status> {
    let (metadata, message, extensions) = response.into_parts();
    Ok(Response::from_parts(
        metadata,
        message.decoded()?,
        extensions,
    ))
}

impl Encoded {
    fn of(message: &impl Message) -> Self {
        Self(message.encode_to_vec().into())
    }

    /// The status is that of tonic's own decoder.
    fn decoded<T: Message + Default>(self) -> Result<T, Status> {
        T::decode(self.0).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Message for Encoded {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        buf.put_slice(&self.0);
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn decode(mut buf: impl Buf) -> Result<Self, DecodeError> {
        Ok(Self(buf.copy_to_bytes(buf.remaining())))
    }

    fn merge_field(
        &mut self,
        _: u32,
        _: WireType,
        _: &mut impl Buf,
        _: DecodeContext,
    ) -> Result<(), DecodeError> {
        unreachable!("tonic calls only `decode`, which reads no field")
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
