//! Plans the streams of a file. They have the fields and rules of the API's request.

use std::{collections::BTreeSet, sync::Arc};

use mainstay_core::state::{catalog::Edit, config_file::ObjectKey, streams::StreamEdit};
use mainstay_proto::mainstay::v1::CreateStreamRequest;
use tonic::Status;

use super::{
    file::RequestTable,
    planner::{Planner, Space},
};
use crate::{context::to_proto::quoted, services::streams::settings};

impl Planner<'_> {
    pub(super) fn streams(&mut self, space: Space<'_>) -> Result<(), Status> {
        let mut names = BTreeSet::new();
        for (index, table) in space.tables.stream.iter().enumerate() {
            self.place = space.place.child("stream", index);
            settings::check_level(&self.before)?;
            let request = self.stream_request(space, table.clone())?;
            if !names.insert(request.name.clone()) {
                let message = "name: an earlier stream has the same";
                return Err(Status::invalid_argument(message));
            }
            self.stream(space, &request)?;
        }
        Ok(())
    }

    fn stream_request(
        &self,
        space: Space<'_>,
        mut table: RequestTable,
    ) -> Result<CreateStreamRequest, Status> {
        if table.contains_key("space_id") || table.contains_key("spaceId") {
            let message = "expected no space_id: its place in the file decides";
            return Err(Status::invalid_argument(message));
        }
        table.insert("space_id".into(), space.id.id().as_str().into());
        self.document.reader.read(&table)
    }

    fn stream(&mut self, space: Space<'_>, request: &CreateStreamRequest) -> Result<(), Status> {
        let (space, name) = (space.id, Arc::<str>::from(request.name.as_str()));
        let present = self.trial.streams().named(&space, &name).cloned();
        // A limit that was allowed before `limits.spool_bytes` was lowered must not block other changes.
        let stored = present
            .as_ref()
            .map_or(0, |one| settings::own_max_bytes(&one.settings));
        let limit = self
            .context
            .options()
            .spool_bytes
            .max(stored.unsigned_abs());
        let settings = settings::read(space, request, limit)?;
        let object = ObjectKey::Stream(space, Arc::clone(&name));
        if !self.begin_table(object, None, present.is_some()) {
            return Ok(());
        }
        if let Some(present) = &present
            && let Some(gone) =
                (present.settings.filters.iter()).find(|one| !settings.filters.contains(one))
        {
            let text = format!(
                "the filter {} is removed; what no other one matches is not kept from now on",
                quoted(gone.as_str())
            );
            self.warn("stream", &name, &text);
        }
        self.edit(Edit::Stream(Box::new(match present {
            Some(present) if present.settings == settings => return Ok(()),
            Some(present) => StreamEdit::Update {
                space,
                name,
                expected: present.version,
                settings,
            },
            None => StreamEdit::Create {
                space,
                name,
                settings,
            },
        })))
    }
}
