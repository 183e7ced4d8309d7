//! Creating, showing, listing, changing and deleting registries, devices and brokers.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    time::{Duration, Instant},
};

use prost_reflect::{DynamicMessage, Value};
use tonic::{Code, metadata::MetadataMap};

use super::{
    Error,
    args::{FirstCredentials, Logging},
    certificates, fields,
    kind::Kind,
    limit::Limit,
    map_change::MapChange,
    presence,
    reference::{Reference, parent},
    secrets,
    session::{Column, Session},
};
use crate::random;

const COLUMNS: &[Column] = &[("ID", "id"), ("NAME", "name"), ("STATUS", "status")];
/// The columns that `--full` adds.
const MONITORING_COLUMNS: &[Column] = &[
    ("LAST ONLINE", "monitoring_data.last_online_time"),
    ("LAST DISCONNECT", "monitoring_data.last_disconnect_time"),
    ("LAST IP", "monitoring_data.last_auth_ip"),
];
/// `DeviceView.FULL` of the API.
const FULL_VIEW: i32 = 1;
/// How long an update is made again because others change the same resource.
const UPDATE_WITHIN: Duration = Duration::from_secs(60);
/// The longest wait before an update is made again: doubled from the first, up to the last.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LAST_PAUSE: Duration = Duration::from_secs(1);

/// What a resource is created with.
#[derive(Debug, Default)]
pub(super) struct New<'a> {
    pub(super) name: Option<&'a str>,
    pub(super) description: Option<&'a str>,
    pub(super) labels: Option<BTreeMap<String, String>>,
    pub(super) credentials: Option<&'a FirstCredentials>,
    pub(super) logging: Option<&'a Logging>,
    pub(super) aliases: Option<BTreeMap<String, String>>,
    pub(super) registry: Option<Reference>,
    pub(super) no_wait: bool,
}

pub(super) async fn create(session: &Session<'_>, kind: Kind, new: New<'_>) -> Result<(), Error> {
    let password = new
        .credentials
        .map(|credentials| secrets::choose(&credentials.password));
    let password = password.transpose()?.flatten();
    let mut request = vec![match &new.registry {
        Some(registry) => parent(session, Some(registry)).await?,
        // Not `Session::folder`: the resource may be meant for a new folder.
        None => ("folder_id", fields::text(session.settings().folder()?)),
    }];
    if let Some(name) = new.name {
        request.push(("name", fields::text(name)));
    }
    if let Some(description) = new.description {
        request.push(("description", fields::text(description)));
    }
    if let Some(labels) = &new.labels {
        request.push(("labels", fields::map(labels)));
    }
    if let Some(aliases) = &new.aliases {
        request.push(("topic_aliases", fields::map(aliases)));
    }
    if let Some(options) = new.logging.map(|logging| logging.over(kind, None)) {
        request.extend(options?.map(|options| ("log_options", options)));
    }
    let mut made = None;
    if let Some(credentials) = new.credentials {
        let mut certificates = Vec::new();
        for file in &credentials.certificate_file {
            let data = certificates::read(file)?;
            let certificate = vec![("certificate_data", fields::text(data))];
            certificates.push(fields::message(&kind.certificate_message(), certificate)?);
        }
        request.push(("certificates", Value::List(certificates)));
    }
    if let Some(chosen) = password {
        request.push(("password", fields::text(chosen.secret.reveal())));
        made = chosen.made.then_some(chosen.secret);
    }
    let tell = made.as_ref().map(|made| made.reveal());
    session
        .change_and_tell(kind.service(), "Create", request, new.no_wait, tell)
        .await
}

pub(super) async fn get(session: &Session<'_>, reference: &Reference) -> Result<(), Error> {
    let resource = reference.fetch(session).await?;
    match reference.kind() {
        Kind::Device => presence::print_device(session, &resource).await,
        _ => session.print(&resource),
    }
}

/// Shows a device with what it did last.
pub(super) async fn get_full(session: &Session<'_>, reference: &Reference) -> Result<(), Error> {
    let kind = reference.kind();
    let id = reference.id(session).await?;
    let request = vec![
        (kind.id_field(), fields::text(id)),
        ("device_view", Value::EnumNumber(FULL_VIEW)),
    ];
    let device = session.api().call(kind.service(), "Get", request).await?;
    presence::print_device(session, &device).await
}

/// Lists those of the folder, or the devices of a registry.
pub(super) async fn list(
    session: &Session<'_>,
    kind: Kind,
    registry: Option<Reference>,
    limit: Limit,
) -> Result<(), Error> {
    let request = vec![parent(session, registry.as_ref()).await?];
    let items = session.list(kind.service(), "List", request, kind.list_field(), limit);
    let items = items.await?;
    match kind {
        Kind::Device => presence::print_devices(session, items, limit, COLUMNS).await,
        _ => session.print_list(items, limit, COLUMNS),
    }
}

/// Lists devices with their monitoring data.
pub(super) async fn list_full(
    session: &Session<'_>,
    registry: Option<Reference>,
    limit: Limit,
) -> Result<(), Error> {
    let kind = Kind::Device;
    let request = vec![
        parent(session, registry.as_ref()).await?,
        ("device_view", Value::EnumNumber(FULL_VIEW)),
    ];
    let items = session.list(kind.service(), "List", request, kind.list_field(), limit);
    let columns = [COLUMNS, MONITORING_COLUMNS].concat();
    presence::print_devices(session, items.await?, limit, &columns).await
}

/// What an update changes; what is not given stays.
#[derive(Debug, Default)]
pub(super) struct Changes<'a> {
    pub(super) name: Option<&'a str>,
    pub(super) description: Option<&'a str>,
    pub(super) labels: Option<MapChange>,
    pub(super) aliases: Option<MapChange>,
    pub(super) logging: Option<&'a Logging>,
    pub(super) no_wait: bool,
}

/// Changes a resource. What depends on its present settings is written only if nobody has changed them since they were
/// read, and else made again.
pub(super) async fn update(
    session: &Session<'_>,
    reference: &Reference,
    changes: Changes<'_>,
) -> Result<(), Error> {
    if !changes.is_any() {
        return Err(Error::Usage("no changes were specified".into()));
    }
    let id = reference.id(session).await?;
    let (began, mut pause) = (Instant::now(), FIRST_PAUSE);
    loop {
        match update_once(session, reference.kind(), &id, &changes).await {
            Err(Error::Remote(error))
                if error.code() == Some(Code::Aborted) && began.elapsed() < UPDATE_WITHIN =>
            {
                tokio::time::sleep(random_part(pause)).await;
                pause = (pause * 2).min(LAST_PAUSE);
            }
            result => return result,
        }
    }
}

/// ABORTED if others were faster.
async fn update_once(
    session: &Session<'_>,
    kind: Kind,
    id: &str,
    changes: &Changes<'_>,
) -> Result<(), Error> {
    let mut present = None;
    let mut headers = MetadataMap::new();
    if changes.need_present() {
        let get = vec![(kind.id_field(), fields::text(id))];
        let api = session.api();
        let read = api.call_with_headers(kind.service(), "Get", get, &headers);
        let (answer, message, _) = read.await?.into_parts();
        // A node of the first release gives none, and compares nothing.
        if let Some(etag) = answer.get("etag") {
            headers.insert("if-match", etag.clone());
        }
        present = Some(message);
    }
    let mut request = changes.fields(kind, present.as_ref())?;
    let paths: Vec<&str> = request.iter().map(|(field, _)| *field).collect();
    let mask = fields::mask(&paths)?;
    request.push((kind.id_field(), fields::text(id)));
    request.push(("update_mask", mask));
    let api = session.api();
    let updated = api.call_with_headers(kind.service(), "Update", request, &headers);
    let operation = updated.await?.into_inner();
    if let Some(present) = &present {
        for (what, name) in changes.missing(present) {
            // Nobody reading it is no reason to fail.
            let _ = writeln!(
                io::stderr(),
                "note: {} {id} had no {what} {name:?}",
                kind.word()
            );
        }
    }
    session.finish(operation, changes.no_wait, None).await
}

/// Part of a wait, so that commands which began together do not meet again.
fn random_part(most: Duration) -> Duration {
    // Without randomness it is all of it.
    let [part] = random::bytes().unwrap_or([u8::MAX]);
    most * u32::from(part) / u32::from(u8::MAX)
}

impl Changes<'_> {
    fn is_any(&self) -> bool {
        self.name.is_some()
            || self.description.is_some()
            || self.labels.is_some()
            || self.aliases.is_some()
            || self.logging.is_some_and(Logging::is_given)
    }

    /// Whether what is written depends on what is there.
    fn need_present(&self) -> bool {
        let maps = [&self.labels, &self.aliases];
        maps.into_iter().flatten().any(MapChange::needs_present)
            || self.logging.is_some_and(Logging::is_given)
    }

    /// What an update sets.
    fn fields(
        &self,
        kind: Kind,
        present: Option<&DynamicMessage>,
    ) -> Result<Vec<(&'static str, Value)>, Error> {
        let map_of = |field| present.map(|present| fields::map_of(present, field));
        let mut set = Vec::new();
        if let Some(name) = self.name {
            set.push(("name", fields::text(name)));
        }
        if let Some(description) = self.description {
            set.push(("description", fields::text(description)));
        }
        for (field, change) in [("labels", &self.labels), ("topic_aliases", &self.aliases)] {
            if let Some(change) = change {
                let all = change.apply(map_of(field).unwrap_or_default());
                set.push((field, fields::map(&all)));
            }
        }
        if let Some(logging) = self.logging {
            let options = present
                .filter(|present| present.has_field_by_name("log_options"))
                .and_then(|present| present.get_field_by_name("log_options"));
            let options = logging.over(kind, options.as_deref())?;
            set.extend(options.map(|options| ("log_options", options)));
        }
        Ok(set)
    }

    /// What is to be removed and is not there, as people call it.
    fn missing(&self, present: &DynamicMessage) -> Vec<(&'static str, String)> {
        let mut all = Vec::new();
        for (change, field, what) in [
            (&self.labels, "labels", "label"),
            (&self.aliases, "topic_aliases", "alias"),
        ] {
            if let Some(change) = change {
                let missing = change.missing(&fields::map_of(present, field));
                all.extend(missing.into_iter().map(|name| (what, name.to_owned())));
            }
        }
        all
    }
}

/// Calls a method that takes the ID alone: Delete, Enable, Disable.
pub(super) async fn simple(
    session: &Session<'_>,
    reference: &Reference,
    method: &str,
    no_wait: bool,
) -> Result<(), Error> {
    let kind = reference.kind();
    let id = reference.id(session).await?;
    let request = vec![(kind.id_field(), fields::text(id))];
    session
        .change(kind.service(), method, request, no_wait)
        .await
}

impl Logging {
    fn is_given(&self) -> bool {
        self.no_logging
            || self.log_group_id.is_some()
            || self.log_folder_id.is_some()
            || self.min_log_level.is_some()
    }

    /// The options that are there, with what is given put over them; nothing if nothing is given.
    fn over(&self, kind: Kind, present: Option<&Value>) -> Result<Option<Value>, Error> {
        if !self.is_given() {
            return Ok(None);
        }
        let empty = fields::message(&kind.message("LogOptions"), Vec::new())?;
        let mut options = present.cloned().unwrap_or(empty);
        if let Value::Message(message) = &mut options {
            // Any other flag is a wish for lines, so it ends --no-logging.
            message.set_field_by_name("disabled", Value::Bool(self.no_logging));
            if let Some(group) = &self.log_group_id {
                message.set_field_by_name("log_group_id", fields::text(group));
            }
            if let Some(folder) = &self.log_folder_id {
                message.set_field_by_name("folder_id", fields::text(folder));
            }
            if let Some(level) = self.min_log_level {
                message.set_field_by_name("min_level", Value::EnumNumber(level.number()));
            }
        }
        Ok(Some(options))
    }
}
