//! Plans the registries, brokers and devices of a file, with their credentials.

use std::{collections::BTreeMap, sync::Arc};

use mainstay_core::{
    ids::ResourceId,
    state::catalog::{
        AccessEdit, Certificate, CertificateText, Edit, IdentitySettings, IdentityUpdate, Password,
        Resource, ResourceParent, Settings,
    },
    state::config_file::{FileDevice, ObjectKey, OmittedKeys},
    state::replica::FeatureLevel,
};
use mainstay_proto::{
    mainstay::v1::applied_change::Action, yandex::cloud::iot::broker::v1::CreateBrokerRequest,
};
use tonic::Status;

use super::{
    file::{Device, Fields},
    planner::{Mode, Planner, Space, check_unique},
};
use crate::{
    context::api_context::new_id,
    mqtt::auth::new_certificate,
    services::{access, resources::RequestedSettings},
};

impl Planner<'_> {
    /// Returns the given ID, else that of the resource that has the name, else a new one.
    pub(super) async fn resource(
        &mut self,
        parent: ResourceParent,
        fields: Fields<'_>,
        labels: &BTreeMap<String, String>,
    ) -> Result<ResourceId, Status> {
        tokio::task::yield_now().await;
        let catalog = match self.mode {
            Mode::Apply => self.trial.catalog(),
            Mode::Seed => self.before.catalog(),
        };
        let given = fields.id.and_then(|id| id.parse().ok());
        let known = given.or_else(|| catalog.named(&parent, fields.name));
        let id = known.map_or_else(new_id, Ok)?;
        let present = self.trial.catalog().get(&id).cloned();
        let warning = self
            .check_password(fields.password, present.as_deref())
            .await?;
        let is_named_so = present
            .as_ref()
            .is_some_and(|one| **one.name() == *fields.name);
        // `node seed` has always taken any name.
        let checks_name = self.mode == Mode::Apply && !is_named_so;
        self.document.reader.check(&CreateBrokerRequest {
            folder_id: id.to_string(),
            name: if checks_name {
                fields.name.to_owned()
            } else {
                id.to_string()
            },
            labels: labels.clone(),
            ..Default::default()
        })?;
        let requested = RequestedSettings::new(fields.name, "", labels);
        requested.check_labels(present.as_deref())?;
        let settings = requested.settings(id, 0)?;
        if self.mode == Mode::Apply {
            if fields.name.is_empty() && given.is_none() {
                return Err(Status::invalid_argument(
                    "name: required, unless there is an id",
                ));
            }
            check_unique(self.resources.insert(id))?;
        }
        let object = ObjectKey::of_resource(&parent, fields.name, id);
        self.begin_table(object, Some(id), present.is_some());
        self.amend(|step| fields.name.clone_into(&mut step.name));
        self.warn_of_step(warning);
        let omitted = OmittedKeys {
            password: fields.password.is_none() && fields.password_hash.is_none(),
            certificate: fields.certificate.is_none(),
            ..OmittedKeys::default()
        };
        self.note_omitted(omitted, fields.name, present.as_deref());
        match present {
            Some(present) if self.mode == Mode::Apply && present.parent == parent => {
                self.update(&present, settings, fields).await?;
            }
            _ => {
                let mut resource = Resource::new(id, parent, fields.name);
                (resource.settings, resource.created_at) = (settings, self.now);
                self.create(resource, fields).await?;
            }
        }
        Ok(id)
    }

    pub(super) async fn devices(&mut self, space: Space<'_>) -> Result<(), Status> {
        let (parent, no_labels) = (ResourceParent::Device(space.id.id()), BTreeMap::new());
        for (index, device) in space.tables.device.iter().enumerate() {
            self.place = space.place.child("device", index);
            if let Some(name) = &device.login_name {
                access::check_no_prefix(space.id, name)?;
            }
            let id = self
                .resource(parent.clone(), device.fields(), &no_labels)
                .await?;
            self.amend(|step| step.omitted.disabled = device.disabled.is_none());
            match self.mode {
                Mode::Seed => self.seed_login(
                    ObjectKey::of_resource(&parent, &device.name, id),
                    id,
                    device,
                )?,
                Mode::Apply => self.list_device(space, id, device)?,
            }
        }
        Ok(())
    }

    fn list_device(
        &mut self,
        space: Space<'_>,
        id: ResourceId,
        device: &Device,
    ) -> Result<(), Status> {
        let state = self.before.managed().device(&space.id.id(), &id);
        self.update_login(id, |login| {
            let stays_disabled = login.is_disabled && state != Some(FileDevice::Pruned);
            login.login = device.login_name.as_deref().unwrap_or_default().into();
            login.is_disabled = device.disabled.unwrap_or(stays_disabled);
        })?;
        // The state learns that a file lists the device from its step, also if that has no edits.
        if state != Some(FileDevice::Listed) && self.before.level() >= FeatureLevel::RELEASE_0_7 {
            self.amend(|step| step.is_tracked |= step.edits.is_empty());
        }
        Ok(())
    }

    async fn create(&mut self, mut resource: Resource, fields: Fields<'_>) -> Result<(), Status> {
        // An existing resource keeps its credentials, so hashing for it would only cost time.
        if self.trial.catalog().get(&resource.id).is_none() {
            resource.passwords.extend(self.password(fields, &[]).await?);
        }
        let mut texts = Vec::new();
        if let Some((certificate, text)) = self.certificate(fields)? {
            resource.certificates.push(certificate);
            texts.extend(text);
        }
        self.edit(Edit::Create(Box::new(resource)).with_texts(texts))
    }

    /// Settings without a key in the file stay. A given credential replaces all others of its kind.
    async fn update(
        &mut self,
        present: &Resource,
        wanted: Settings,
        fields: Fields<'_>,
    ) -> Result<(), Status> {
        let (owner, mut settings) = (present.id, present.settings.clone());
        settings.name = wanted.name;
        if present.space().is_some() {
            settings.labels = wanted.labels;
            self.keep_labels(present, &mut settings);
        }
        if settings != present.settings {
            self.edit(Edit::Update {
                id: owner,
                expected: present.version,
                settings: Box::new(settings),
            })?;
        }
        if let Some(password) = self.password(fields, &present.passwords).await? {
            for old in present.passwords.iter().filter(|old| old.id != password.id) {
                let password = old.id;
                self.edit(Edit::RemovePassword { owner, password })?;
            }
            self.edit(Edit::AddPassword { owner, password })?;
        }
        if let Some((certificate, text)) = self.certificate(fields)? {
            let stored = Vec::from_iter(present.certificates.iter().map(|old| old.fingerprint));
            for &fingerprint in stored.iter().filter(|old| **old != certificate.fingerprint) {
                self.edit(Edit::RemoveCertificate { owner, fingerprint })?;
            }
            if !stored.contains(&certificate.fingerprint) {
                let edit = Edit::AddCertificate { owner, certificate };
                self.edit(edit.with_texts(Vec::from_iter(text)))?;
            }
        }
        Ok(())
    }

    /// One that is among `stored` stays as it is, so that its connections stay open.
    async fn password(
        &self,
        fields: Fields<'_>,
        stored: &[Password],
    ) -> Result<Option<Password>, Status> {
        let hasher = self.context.hasher();
        let phc: Arc<str> = match (fields.password, fields.password_hash) {
            (Some(text), _) => match hasher.find(text.as_bytes(), stored).await? {
                Some(phc) => phc,
                None => hasher.hash(text.as_bytes()).await?,
            },
            (None, Some(hash)) => hash.into(),
            (None, None) => return Ok(None),
        };
        Ok(Some(match stored.iter().find(|one| one.phc == phc) {
            Some(same) => same.clone(),
            None => Password {
                id: new_id()?,
                phc,
                created_at: self.now,
            },
        }))
    }

    fn certificate(
        &self,
        fields: Fields<'_>,
    ) -> Result<Option<(Certificate, Option<CertificateText>)>, Status> {
        let Some(given) = fields.certificate else {
            return Ok(None);
        };
        let checked = new_certificate::check(given.as_bytes())
            .map_err(|error| Status::invalid_argument(format!("certificate: {error}")))?;
        let text = checked.stored_text(given);
        let text = text.filter(|_| self.context.stores_certificate_texts());
        Ok(Some((checked.into_stored(self.now), text)))
    }

    /// Each of the two has a row of its own.
    fn seed_login(
        &mut self,
        object: ObjectKey,
        id: ResourceId,
        device: &Device,
    ) -> Result<(), Status> {
        if device.disabled == Some(true) {
            self.begin(Action::Created, object.clone(), &device.name, Some(id))
                .kind = "disabled";
            self.update_login(id, |login| login.is_disabled = true)?;
        }
        if let Some(given) = &device.login_name {
            let name: Arc<str> = self.trial.catalog().login_name(&id).unwrap_or(given).into();
            self.begin(Action::Created, object, &name, Some(id)).kind = "login_name";
            self.update_login(id, |login| login.login = name)?;
        }
        Ok(())
    }

    fn update_login(
        &mut self,
        id: ResourceId,
        change: impl FnOnce(&mut IdentitySettings),
    ) -> Result<(), Status> {
        let catalog = self.trial.catalog();
        let mut settings = catalog
            .identity(&id)
            .cloned()
            .unwrap_or_default()
            .settings
            .clone();
        change(&mut settings);
        // The version is not known if an earlier edit of this plan changes it.
        let (before, tried) = (self.before.catalog().get(&id), catalog.get(&id));
        let expected = before.filter(|_| before == tried).map(|one| one.version);
        let update = IdentityUpdate {
            id,
            settings,
            description: None,
            passwords: None,
        };
        self.edit_access(AccessEdit::UpdateIdentity { update, expected })
    }
}
