//! The arguments that name a stream.

use clap::{Args, builder::NonEmptyStringValueParser};

use crate::{
    api::Dynamic,
    iot::{Error, fields, session::Session, space::SpaceFlags},
};

#[derive(Debug, Args)]
pub struct WhichStream {
    /// Name of the stream.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(super) name: String,
    #[command(flatten)]
    pub(super) space: SpaceFlags,
}

impl WhichStream {
    /// The fields that name it in a request.
    pub(super) async fn request(&self, session: &Session<'_>) -> Result<Dynamic<'static>, Error> {
        let space = self.space.resolve(session).await?;
        Ok(vec![
            ("space_id", fields::text(space.id)),
            ("name", fields::text(&self.name)),
        ])
    }
}
