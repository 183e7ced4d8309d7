//! Plans the integrations and stream connections of a file. They have the fields and rules of the API's requests.

use std::collections::BTreeSet;

use mainstay_core::{
    ids::FolderId,
    state::{
        catalog::Edit,
        config_file::ObjectKey,
        integrations::{IntegrationEdit, IntegrationSettings, StreamConnection},
    },
};
use mainstay_proto::mainstay::v1::{
    CreateIntegrationRequest, DeliveryPolicy, SetStreamConnectionRequest,
    delivery_policy::FullBacklog,
};
use mainstay_targets::transform;
use tonic::Status;

use super::{
    access::name_kept_keys,
    place::Place,
    planner::{Mode, Planner, Space},
};
use crate::{
    context::{api_context::new_id, prose::counted},
    services::integrations::{
        SettingsRules,
        changes::{check_not_partitioned, check_url},
        check_level, messages, transforms,
    },
};

impl Planner<'_> {
    pub(super) fn integrations(&mut self, space: Space<'_>) -> Result<(), Status> {
        let mut names = BTreeSet::new();
        for (index, table) in space.tables.integration.iter().enumerate() {
            self.place = space.place.child("integration", index);
            let rules = self.settings_rules()?;
            let mut request: CreateIntegrationRequest = self.document.reader.read(table)?;
            if !request.registry_id.is_empty() || !request.broker_id.is_empty() {
                let message = "expected no registry_id or broker_id: its place in the file decides";
                return Err(Status::invalid_argument(message));
            }
            if !names.insert(request.name.clone()) {
                return Err(Status::invalid_argument(
                    "name: an earlier integration has the same",
                ));
            }
            let present = self
                .trial
                .integrations()
                .named(&space.id, &request.name)
                .cloned();
            let id = present.as_ref().map_or_else(new_id, |one| Ok(one.id))?;
            let stored = present.as_ref().filter(|_| self.mode == Mode::Apply);
            let kept = stored.map_or_else(Vec::new, |stored| {
                self.keep_integration(table, &mut request, stored)
            });
            check_url(&request, present.as_deref())?;
            let mut settings = rules
                .integration(id, space.id, &request)
                .map_err(|error| name_kept_keys(error, "integration", &kept))?;
            let object = ObjectKey::Integration(space.id, request.name.as_str().into());
            let stored = present.as_ref().map(|one| &one.settings);
            self.keep_policy_while_full(&object, request.delivery, stored, &mut settings);
            if !self.begin_table(object, Some(id), present.is_some()) {
                continue;
            }
            if let Some(present) = &present {
                transform::keep_program(&mut settings.target, &present.settings.target);
                check_not_partitioned(&self.trial, present, &settings)?;
            }
            let stored = present
                .as_ref()
                .map(|one| transform::program(&one.settings.target));
            let is_checked = stored.as_ref() == Some(&request.transform)
                || self
                    .transforms
                    .iter()
                    .any(|(_, text)| *text == request.transform);
            let backlog = present
                .as_ref()
                .map_or(0, |one| self.trial.backlog(one.spool).messages);
            if backlog > 0
                && !request.transform.is_empty()
                && stored.as_ref() != Some(&request.transform)
            {
                let text = format!(
                    "its new transform also applies to the backlog of {}, and what it filters is not delivered",
                    counted(backlog, "message")
                );
                self.warn("integration", &request.name, &text);
            }
            if !request.transform.is_empty() && !is_checked {
                self.transforms.push((self.place, request.transform));
            }
            self.edit_integration(match present {
                Some(present) if present.settings == settings => continue,
                Some(present) => IntegrationEdit::Update {
                    id,
                    expected: present.version,
                    settings,
                },
                None => IntegrationEdit::Create {
                    id,
                    space: space.id,
                    settings,
                },
            })?;
        }
        Ok(())
    }

    pub(super) async fn check_transforms(&mut self) -> Result<(), Status> {
        for (place, program) in std::mem::take(&mut self.transforms) {
            self.place = place;
            for text in transforms::check(self.context, None, &program).await? {
                let located = place.error(&self.document.text, &Status::ok(text));
                self.plan.warnings.push(located.message().to_owned());
            }
        }
        Ok(())
    }

    pub(super) fn connections(&mut self, folder: &FolderId) -> Result<(), Status> {
        let (mut databases, document) = (BTreeSet::new(), self.document);
        for (index, table) in document.file.stream_connection.iter().enumerate() {
            self.place = Place::default().child("stream_connection", index);
            let (rules, mut table) = (self.settings_rules()?, table.clone());
            if table
                .insert("folder_id".into(), folder.as_str().into())
                .is_some()
            {
                let message = "expected no folder_id: the file's folder applies";
                return Err(Status::invalid_argument(message));
            }
            let mut request: SetStreamConnectionRequest = document.reader.read(&table)?;
            let database = request.database.as_str();
            if !databases.insert(database.to_owned()) {
                let message = "database: an earlier connection has the same";
                return Err(Status::invalid_argument(message));
            }
            let present = self
                .trial
                .integrations()
                .connection(folder, database)
                .cloned();
            let id = present.as_ref().map_or_else(new_id, |one| Ok(one.id))?;
            let stored = present.as_ref().filter(|_| self.mode == Mode::Apply);
            let stored = stored.and_then(|stored| messages::connection_request(stored).kafka);
            if let Some((new, old)) = request.kafka.as_mut().zip(stored) {
                self.keep_connection((database, &table), new, old);
            }
            let mut wanted = StreamConnection {
                id,
                folder: folder.clone(),
                database: database.into(),
                created_at: present.as_ref().map_or(self.now, |one| one.created_at),
                settings: rules.connection(id, &request)?,
            };
            let object = ObjectKey::Connection(folder.clone(), database.into());
            let stored = present.as_ref().map(|one| &one.settings);
            self.keep_policy_while_full(&object, request.delivery, stored, &mut wanted.settings);
            if self.begin_table(object, Some(id), present.is_some())
                && present.as_deref() != Some(&wanted)
            {
                self.edit_integration(IntegrationEdit::SetConnection(wanted))?;
            }
        }
        Ok(())
    }

    pub(super) fn edit_integration(&mut self, edit: IntegrationEdit) -> Result<(), Status> {
        self.edit(Edit::Integration(Box::new(edit)))
    }

    /// A file that does not ask for holding must not stop publishers at once, as it would after an upgrade with a full backlog.
    fn keep_policy_while_full(
        &self,
        object: &ObjectKey,
        asked: Option<DeliveryPolicy>,
        stored: Option<&IntegrationSettings>,
        new: &mut IntegrationSettings,
    ) {
        let is_omitted = asked.unwrap_or_default().full_backlog() == FullBacklog::Unspecified;
        if let Some(stored) = stored.filter(|_| is_omitted && self.trial.has_full_backlog(object)) {
            new.at_limit = stored.at_limit;
        }
    }

    fn settings_rules(&self) -> Result<SettingsRules, Status> {
        check_level(&self.before)?;
        let options = self.context.options();
        Ok(SettingsRules {
            is_trusted: true,
            policy: options.targets.policy(true),
            max_backlog_bytes: options.spool_bytes,
            level: self.before.level(),
        })
    }
}
