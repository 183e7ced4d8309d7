//! `mainstay iot`: registries, devices and brokers through the API, with the tree and flags of the service's command
//! line; integrations; and an MQTT client for trying things out.
//!
//! Called by `cli`. It decides nothing that the server decides: it finds IDs by names, puts flags into requests and
//! prints what comes back. Passwords are printed only where this program made them, once.

mod aliases;
mod args;
mod cells;
mod certificates;
mod client;
mod credentials;
mod device_login;
mod dispatch;
mod error;
mod explain;
mod exports;
mod fields;
mod integration;
mod kind;
mod labels;
mod limit;
mod logs;
mod map_change;
mod mqtt;
mod mqtt_error;
mod passwords;
mod presence;
mod reference;
mod resources;
pub(crate) mod secrets;
mod session;
mod single_broker;
pub(crate) mod space;
mod stream;
pub mod times;
mod topic;
mod tree;
mod user_logs;

#[cfg(test)]
mod iot_test;
#[cfg(test)]
mod logs_test;

pub use args::PasswordFrom;
pub(crate) use client::top;
pub use client::{ClientCommand, GroupCommand, TopFlags};
pub use error::Error;
pub(crate) use explain::ExplainFlags;
pub(crate) use fields::text_of;
pub use integration::IntegrationCommand;
pub(crate) use kind::Kind;
pub use limit::Limit;
pub use mqtt::{Pub, Sub};
pub(crate) use reference::{Reference, ResourceArgument};
pub(crate) use session::Session;
pub(crate) use space::{Space, SpaceFlags};
pub use stream::StreamCommand;
pub use topic::TopicCommand;
pub use tree::{Broker as BrokerCommand, IotCommand};
pub use user_logs::LogFlags;

use crate::{
    api::{Flags, Settings},
    output::Printer,
};

/// Runs one command and prints its answer to standard output.
///
/// # Errors
/// [`Error`]; its [`Error::is_usage`] tells wrong arguments from failures.
pub async fn run(command: &IotCommand, flags: &Flags, printer: &Printer) -> Result<(), Error> {
    let settings = Settings::load(flags)?;
    let command = match command {
        IotCommand::Mqtt { command } => return mqtt::run(command, &settings, printer).await,
        other => other,
    };
    call(&Session::open(&settings, printer)?, command).await
}

/// As [`run`], for the names without `iot`: tables and messages omit generated IDs while there is one broker and no registry.
///
/// # Errors
/// As [`run`].
pub(crate) async fn run_concise(
    command: &IotCommand,
    flags: &Flags,
    printer: &Printer,
) -> Result<(), Error> {
    let settings = Settings::load(flags)?;
    let session = Session::open_concise(&settings, printer)?;
    session.check_single_broker().await?;
    call(&session, command).await
}

async fn call(session: &Session<'_>, command: &IotCommand) -> Result<(), Error> {
    match command {
        IotCommand::Registry { command } => dispatch::registry(session, command).await,
        IotCommand::Device { command } => dispatch::device(session, command).await,
        IotCommand::Broker { command } => dispatch::broker(session, command).await,
        IotCommand::Integration { command } => Box::pin(integration::run(session, command)).await,
        IotCommand::Client { command } => Box::pin(command.run(session)).await,
        IotCommand::Group { command } => Box::pin(command.run(session)).await,
        IotCommand::Topic { command } => Box::pin(command.run(session)).await,
        IotCommand::Stream { command } => Box::pin(command.run(session)).await,
        IotCommand::Mqtt { .. } => Ok(()),
    }
}
