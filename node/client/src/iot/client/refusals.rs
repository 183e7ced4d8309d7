//! `mainstay client refusals`.

use clap::{Args, value_parser};
use mainstay_proto::mainstay::v1::{ListRefusalsRequest, ListRefusalsResponse, Refusal};

use super::CLIENTS;
use crate::{
    api,
    iot::{Error, cells, fields, limit::Limit, session::Session, space::SpaceFlags},
    output::{note, warn_of_missing_nodes},
};

const HEADERS: &[&str] = &[
    "LATEST",
    "COUNT",
    "CLIENT ID",
    "USER NAME",
    "ADDRESS",
    "CAUSE",
];

#[derive(Debug, Args)]
#[command(mut_arg("broker", |flag| flag.help("Only refusals of this broker")))]
#[command(mut_arg("registry", |flag| flag.help("Only refusals of this registry")))]
pub struct RefusalFlags {
    /// Only refusals whose client ID, user name or address contains this text.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    #[command(flatten)]
    space: SpaceFlags,
    /// Maximum number of rows, 1 to 1000.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value_parser!(i32).range(1..=1000))]
    limit: i32,
}

impl RefusalFlags {
    pub(super) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        let space = self.space.named(session).await?;
        // No folder: a client with an unknown user name may belong to none.
        let request = ListRefusalsRequest {
            space_id: space.map(|space| space.id).unwrap_or_default(),
            search: self.search.clone().unwrap_or_default(),
            limit: self.limit,
            ..Default::default()
        };
        let response: ListRefusalsResponse = session
            .api()
            .query(CLIENTS, "ListRefusals", &request)
            .await?;
        warn_of_missing_nodes(&response.missing_nodes);
        let refusals = response
            .refusals
            .iter()
            .map(api::dynamic)
            .collect::<Result<_, _>>()?;
        session.print_rows(refusals, Limit::default(), HEADERS, |refusal| {
            let refusal: Refusal = fields::typed(refusal)?;
            Ok(vec![
                cells::moment(refusal.time),
                refusal.count.to_string(),
                refusal.client_id,
                refusal.user_name,
                refusal.address,
                refusal.cause,
            ])
        })?;
        if response.total > self.limit.into() {
            note(&format!(
                "note: the latest {} of {} are shown; see --limit and --search",
                self.limit, response.total
            ));
        }
        Ok(())
    }
}
