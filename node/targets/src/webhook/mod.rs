//! The webhook target: one HTTP/1.1 POST for each batch, with the body of a Yandex Cloud trigger.

mod body;
mod caller;
mod connection;
mod download;
mod endpoint;
mod payload_body;
mod plain_body;
mod reply;
mod sink;

pub use caller::{HttpCall, HttpCaller};
pub use download::{Download, InvalidDownload};
pub(crate) use sink::{LIMITS, Webhook};
