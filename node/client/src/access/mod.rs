//! `mainstay user`, `role`, `issuer` and `route`: who may connect to a registry or broker, and to which topics.
//!
//! Called by `cli`. Results go to standard output; notes and warnings go to standard error, so that scripts can capture a
//! generated password.

mod changes;
mod check;
mod error;
mod issuer;
mod login_service;
mod password;
mod registry_rule;
mod role;
mod route;
mod rule;
mod show;
mod space;
mod user;
mod user_flags;
mod user_import;

pub use error::Error;
pub(crate) use issuer::DEFAULT_CREATE_LIMIT;
pub use issuer::IssuerCommand;
pub use role::RoleCommand;
pub use route::RouteCommand;
pub(crate) use rule::rule_text;
pub use rule::{parse_rule, registry_warning};
pub(crate) use space::{DEFAULT_BROKER, find_broker, find_or_create_broker};
pub use user::UserCommand;

pub(crate) use user_flags::DEFAULT_ROLE;

use crate::{
    api::{Flags, Settings},
    iot::Session,
    output::Printer,
};

#[derive(Debug)]
pub enum Command {
    User(UserCommand),
    Role(RoleCommand),
    Issuer(IssuerCommand),
    Route(RouteCommand),
}

/// # Errors
/// [`Error::is_usage`] tells wrong arguments from failures.
pub(crate) async fn run(command: &Command, flags: &Flags, printer: &Printer) -> Result<(), Error> {
    let settings = Settings::load(flags)?;
    let session = Session::open_concise(&settings, printer)?;
    match command {
        Command::User(command) => Box::pin(user::run(&session, command)).await,
        Command::Role(command) => Box::pin(role::run(&session, command)).await,
        Command::Issuer(command) => Box::pin(issuer::run(&session, command)).await,
        Command::Route(command) => Box::pin(route::run(&session, command)).await,
    }
}
