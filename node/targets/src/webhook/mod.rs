//! The webhook target: one HTTP/1.1 POST for each batch, with the body of a Yandex Cloud trigger.

mod body;
mod cloud_function;
mod connection;
mod download;
mod endpoint;
mod login_caller;
mod payload_body;
mod plain_body;
mod reply;
mod sink;

pub use cloud_function::check_function_url;
pub use download::{Download, InvalidDownload};
pub use login_caller::{HttpCall, HttpCaller};
pub(crate) use payload_body::check_payload;
pub(crate) use sink::{LIMITS, Webhook};
