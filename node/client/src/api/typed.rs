//! Calls with generated message types, with the retries and idempotency keys of [`ApiClient::call`].

use mainstay_proto::yandex::cloud::operation::{Operation, operation};
use prost::{Message, Name};
use prost_reflect::DynamicMessage;
use tonic::Code;

use super::{ApiClient, Error, pool};

impl ApiClient {
    /// # Errors
    /// The server's status.
    pub async fn query<R: Message + Default>(
        &self,
        service: &str,
        method: &str,
        request: &impl Name,
    ) -> Result<R, Error> {
        typed(&self.call_typed(service, method, request).await?)
    }

    /// Calls a method that returns an operation, and waits for its response. `()` ignores the response.
    ///
    /// # Errors
    /// The server's status, or the operation's error.
    pub(crate) async fn change<R: Message + Default>(
        &self,
        service: &str,
        method: &str,
        request: &impl Name,
    ) -> Result<R, Error> {
        let started = self.call_typed(service, method, request).await?;
        match typed::<Operation>(&self.finished(started).await?)?.result {
            Some(operation::Result::Error(status)) => Err(Error::Operation {
                code: Code::from_i32(status.code),
                message: status.message,
            }),
            Some(operation::Result::Response(any)) => {
                R::decode(&*any.value).map_err(|_| Error::Answer {
                    what: "the response of an operation",
                })
            }
            None => Ok(R::default()),
        }
    }

    async fn call_typed(
        &self,
        service: &str,
        method: &str,
        request: &impl Name,
    ) -> Result<DynamicMessage, Error> {
        let (fields, values): (Vec<_>, Vec<_>) = dynamic(request)?.take_fields().unzip();
        let names = fields.iter().map(|field| field.name());
        self.call(service, method, names.zip(values).collect())
            .await
    }
}

/// A message with its descriptor, as [`crate::output::of_message`] needs it.
pub(crate) fn dynamic<T: Name>(message: &T) -> Result<DynamicMessage, Error> {
    let name = T::full_name();
    let descriptor = pool().get_message_by_name(&name);
    let decoded = descriptor.map(|of| DynamicMessage::decode(of, &*message.encode_to_vec()));
    decoded.and_then(Result::ok).ok_or(Error::Unknown { name })
}

/// A response as its generated type.
pub(crate) fn typed<T: Message + Default>(message: &DynamicMessage) -> Result<T, Error> {
    message.transcode_to().map_err(|_| Error::Answer {
        what: "a message of another type",
    })
}
