//! gRPC reflection over the public descriptors, with the options that the usual implementation drops.
//!
//! Serves version 1; `grpc` sends the older name here too. It answers from a table that never changes.

use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
};

use prost_reflect::{DescriptorPool, FileDescriptor};
use tokio::sync::mpsc;
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_reflection::pb::v1::{
    ErrorResponse, ExtensionNumberResponse, FileDescriptorResponse, ListServiceResponse,
    ServerReflectionRequest, ServerReflectionResponse, ServiceResponse,
    server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
    server_reflection_server::ServerReflection,
};

use super::descriptors::Descriptors;
use crate::runtime::tasks::{Kind, Tasks};

/// Answers of one stream that its client has not read: it asks one at a time.
const ANSWERS: usize = 4;

/// Answers from the descriptors.
#[derive(Clone, Debug)]
pub(super) struct Reflection {
    public: DescriptorPool,
    /// With the health and reflection services. It is a copy of some megabytes, so the first request makes it.
    all: Arc<OnceLock<DescriptorPool>>,
    tasks: Tasks,
}

impl Reflection {
    pub(super) fn new(descriptors: &Descriptors, tasks: Tasks) -> Self {
        Self {
            public: descriptors.pool.clone(),
            all: Arc::default(),
            tasks,
        }
    }

    fn pool(&self) -> &DescriptorPool {
        self.all.get_or_init(|| {
            let mut pool = self.public.clone();
            for more in [
                tonic_health::pb::FILE_DESCRIPTOR_SET,
                tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
                tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
            ] {
                pool.decode_file_descriptor_set(more)
                    .expect("tonic embeds valid descriptors");
            }
            pool
        })
    }

    fn answer(&self, request: &MessageRequest) -> Result<MessageResponse, String> {
        match request {
            MessageRequest::FileByFilename(name) => self
                .pool()
                .get_file_by_name(name)
                .map(|file| files(&file))
                .ok_or_else(|| format!("no file {name:?}")),
            MessageRequest::FileContainingSymbol(symbol) => self
                .file_of(symbol)
                .map(|file| files(&file))
                .ok_or_else(|| format!("no symbol {symbol:?}")),
            MessageRequest::FileContainingExtension(asked) => {
                let number = u32::try_from(asked.extension_number).unwrap_or(0);
                self.pool()
                    .get_message_by_name(&asked.containing_type)
                    .and_then(|message| message.get_extension(number))
                    .map(|extension| files(&extension.parent_file()))
                    .ok_or_else(|| format!("no extension {number} of this type"))
            }
            MessageRequest::AllExtensionNumbersOfType(name) => {
                let message = self.pool().get_message_by_name(name);
                let message = message.ok_or_else(|| format!("no message {name:?}"))?;
                let numbers = message.extensions();
                Ok(MessageResponse::AllExtensionNumbersResponse(
                    ExtensionNumberResponse {
                        base_type_name: name.clone(),
                        extension_number: numbers.map(|one| one.number().cast_signed()).collect(),
                    },
                ))
            }
            MessageRequest::ListServices(_) => {
                let mut names: Vec<String> = self
                    .pool()
                    .services()
                    .map(|service| service.full_name().to_owned())
                    .collect();
                names.sort();
                let service = names.into_iter().map(|name| ServiceResponse { name });
                Ok(MessageResponse::ListServicesResponse(ListServiceResponse {
                    service: service.collect(),
                }))
            }
        }
    }

    /// The file of a service, a method, a message, a field, an enum, or an extension.
    fn file_of(&self, symbol: &str) -> Option<FileDescriptor> {
        let pool = self.pool();
        let direct = |name: &str| {
            pool.get_service_by_name(name)
                .map(|one| one.parent_file())
                .or_else(|| pool.get_message_by_name(name).map(|one| one.parent_file()))
                .or_else(|| pool.get_enum_by_name(name).map(|one| one.parent_file()))
                .or_else(|| {
                    pool.get_extension_by_name(name)
                        .map(|one| one.parent_file())
                })
        };
        direct(symbol).or_else(|| direct(symbol.rsplit_once('.')?.0))
    }
}

/// A file and all that it imports, each once.
fn files(file: &FileDescriptor) -> MessageResponse {
    let mut all = vec![file.clone()];
    let mut at = 0;
    while at < all.len() {
        for dependency in all[at].clone().dependencies() {
            if all.iter().all(|one| one.name() != dependency.name()) {
                all.push(dependency);
            }
        }
        at += 1;
    }
    MessageResponse::FileDescriptorResponse(FileDescriptorResponse {
        file_descriptor_proto: all.iter().map(FileDescriptor::encode_to_vec).collect(),
    })
}

#[tonic::async_trait]
impl ServerReflection for Reflection {
    type ServerReflectionInfoStream =
        Pin<Box<dyn Stream<Item = Result<ServerReflectionResponse, Status>> + Send>>;

    async fn server_reflection_info(
        &self,
        request: Request<Streaming<ServerReflectionRequest>>,
    ) -> Result<Response<Self::ServerReflectionInfoStream>, Status> {
        let mut questions = request.into_inner();
        let (answers, answered) = mpsc::channel(ANSWERS);
        let reflection = self.clone();
        self.tasks.spawn(Kind::Request, async move {
            while let Some(question) = questions.next().await {
                let answer = question.and_then(|question| reflection.respond(question));
                let is_last = answer.is_err();
                if answers.send(answer).await.is_err() || is_last {
                    break;
                }
            }
            Ok::<(), std::convert::Infallible>(())
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(answered))))
    }
}

impl Reflection {
    fn respond(
        &self,
        question: ServerReflectionRequest,
    ) -> Result<ServerReflectionResponse, Status> {
        let Some(asked) = &question.message_request else {
            return Err(Status::invalid_argument("empty request"));
        };
        let answer = self.answer(asked).unwrap_or_else(|error_message| {
            MessageResponse::ErrorResponse(ErrorResponse {
                error_code: Code::NotFound as i32,
                error_message,
            })
        });
        Ok(ServerReflectionResponse {
            valid_host: question.host.clone(),
            original_request: Some(question),
            message_response: Some(answer),
        })
    }
}
