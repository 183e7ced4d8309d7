//! `integration resume`, for one integration or for all that a restore has paused.

use clap::Args;
use mainstay_core::plural::counted;
use mainstay_proto::mainstay::v1::Integration;
use prost_reflect::DynamicMessage;

use super::selector::WhichIntegration;
use crate::{
    iot::{
        Error,
        args::AsyncFlag,
        fields,
        kind::Kind,
        limit::Limit,
        reference, resources,
        session::{Column, Session},
    },
    output::note,
};

const KIND: Kind = Kind::Integration;
const COLUMNS: &[Column] = &[("ID", "id"), ("NAME", "name")];

#[derive(Debug, Args)]
pub struct Resume {
    #[command(flatten)]
    which: WhichIntegration,
    /// Resume all integrations that a restore has paused, or only those of the selected folder, registry or broker.
    #[arg(long, conflicts_with_all = ["given", "id", "name", "no_wait"])]
    all: bool,
    #[command(flatten)]
    waiting: AsyncFlag,
}

impl Resume {
    pub(super) async fn run(&self, session: &Session<'_>) -> Result<(), Error> {
        if self.all {
            return Box::pin(self.resume_all(session)).await;
        }
        let reference = self.which.reference()?;
        resources::simple(session, &reference, "Resume", self.waiting.no_wait).await
    }

    async fn resume_all(&self, session: &Session<'_>) -> Result<(), Error> {
        let mut resumed = Vec::new();
        for item in self.selected(session).await? {
            let integration: Integration = fields::typed(&item)?;
            let (id, name) = (&integration.id, &integration.name);
            if integration.paused_by_restore {
                let request = vec![(KIND.id_field(), fields::text(id))];
                let api = session.api();
                let operation = api.call(KIND.service(), "Resume", request).await?;
                resumed.extend(session.response(operation).await?);
            } else if integration.paused {
                note(&format!(
                    "note: {name} stays paused, since no restore paused it; `mainstay integration resume {id}` resumes it"
                ));
            }
        }
        let count = resumed.len();
        note(&format!("resumed {}", counted(count, "integration")));
        session.print_list(resumed, Limit::of(count), COLUMNS)
    }

    /// A restore concerns all folders, so without a selected one this lists all that the token may read.
    async fn selected(&self, session: &Session<'_>) -> Result<Vec<DynamicMessage>, Error> {
        let (parent, mut request) = (self.which.parent(), Vec::new());
        if parent.is_some() || session.settings().folder_if_any().is_some() {
            request.push(reference::parent(session, parent.as_ref()).await?);
        }
        let all = Limit::of(usize::MAX);
        session
            .list(KIND.service(), "List", request, KIND.list_field(), all)
            .await
    }
}
