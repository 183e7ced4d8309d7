//! `mainstay logs`: the connection log of a broker's or registry's clients.

use super::{
    Error,
    logs::{self, ClientFilter, LogLines},
    session::Session,
    space::SpaceFlags,
};
use crate::{
    api::{Flags, Settings},
    output::Printer,
};

#[derive(Debug, clap::Args)]
pub struct LogFlags {
    #[command(flatten)]
    clients: ClientFilter,
    #[command(flatten)]
    lines: LogLines,
    #[command(flatten)]
    space: SpaceFlags,
}

impl LogFlags {
    /// # Errors
    /// If no broker or registry is selected, or the API's error.
    pub(crate) async fn run(&self, flags: &Flags, printer: &Printer) -> Result<(), Error> {
        let settings = Settings::load(flags)?;
        let session = Session::open(&settings, printer)?;
        let space = self.space.resolve(&session).await?;
        logs::show(&session, &space.id, &self.lines, &self.clients).await
    }
}
