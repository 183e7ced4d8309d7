//! Writes a fleet to files, in the form that import reads.
//!
//! Of passwords, only the hashes of users can be read from the API. What is deleted while the export goes on is in
//! none of the files, and what moves from one resource to another is in them once at most, so that they fit together.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, DirBuilder},
    os::unix::fs::DirBuilderExt,
};

use prost_reflect::{DynamicMessage, Value as Field};
use serde_json::value::RawValue;
use tokio::task::JoinSet;
use tonic::Code;

use super::{
    Error, Export,
    access_export::{self, Exported},
    export_file::{ExportFile, failed, json},
    export_folder::ExportFolder,
    exported_certificates::{CertificateOwner, ExportedCertificates},
    exported_names::ExportedNames,
    progress::Progress,
    source::{Folder, ItemKind},
};
use crate::{
    api::{ApiClient, Dynamic, Flags, Settings},
    output::{Names, Printer, Table, Value, note, of_message},
};

const REGISTRIES: &str = "yandex.cloud.iot.devices.v1.RegistryService";
const DEVICES: &str = "yandex.cloud.iot.devices.v1.DeviceService";
const BROKERS: &str = "yandex.cloud.iot.broker.v1.BrokerService";
/// As many as the API gives at once.
const PAGE: i64 = 1_000;
/// Questions for certificates under way: each is a read of the whole cluster, and 100,000 devices are as many.
const IN_FLIGHT: usize = 32;
/// So often a list is read in which something came twice.
const ROUNDS: u32 = 5;

/// Writes the fleet of a folder (several, with commas between), and prints how much it was.
///
/// # Errors
/// [`Error`]; what was written until then stays, and is marked as unfinished.
pub(crate) async fn run(options: &Export, flags: &Flags, printer: &Printer) -> Result<(), Error> {
    let settings = Settings::load(flags)?;
    let api = ApiClient::connect(&settings)?;
    let folders: Vec<&str> = settings.folder()?.split(',').collect();
    let dir = ExportFolder::begin(&options.dir)?;
    let writer = Writer { api, dir };
    let mut exported = Exported::default();
    let mut counts = writer.all(&folders, &mut exported).await?;
    let path = writer.dir.join(Folder::ACCESS);
    counts.access = Box::pin(access_export::write(&writer.api, &path, &exported)).await?;
    writer.dir.finish()?;
    counts.print(printer)
}

#[derive(Debug)]
struct Writer {
    api: ApiClient,
    dir: ExportFolder,
}

#[derive(Debug, Default)]
struct Counts {
    registries: u64,
    devices: u64,
    brokers: u64,
    aliases: u64,
    certificates: u64,
    access: BTreeMap<ItemKind, u64>,
}

/// A list that was written.
#[derive(Debug, Default)]
struct Listed {
    ids: Vec<String>,
    aliases: u64,
    /// How many were left out, since they are being deleted.
    left_out: u64,
    /// What moved from one of its resources to another while it was read. The files are not written then.
    moved: Option<String>,
}

impl Counts {
    fn print(&self, printer: &Printer) -> Result<(), Error> {
        let mut table = Table::new(&["KIND", "WRITTEN"]);
        let mut entries = Vec::new();
        let resources = [
            ("registries", self.registries),
            ("devices", self.devices),
            ("brokers", self.brokers),
            ("aliases", self.aliases),
            ("certificates", self.certificates),
        ];
        let access = self
            .access
            .iter()
            .map(|(kind, count)| (kind.plural(), *count));
        for (kind, count) in resources.into_iter().chain(access) {
            table.push([kind.to_owned(), count.to_string()]);
            entries.push((kind.replace(' ', "_"), Value::from(count)));
        }
        printer.list(&Value::Map(entries), &table)?;
        let which = if self.access.contains_key(&ItemKind::User) {
            " of registries, devices and brokers"
        } else {
            ""
        };
        note(&format!(
            "passwords{which} are not exported: nobody can read them back"
        ));
        note("integrations, streams and messages are not exported: a backup has them");
        Ok(())
    }
}

impl Writer {
    async fn all(&self, folders: &[&str], exported: &mut Exported) -> Result<Counts, Error> {
        let places: Vec<Dynamic<'_>> = folders
            .iter()
            .map(|folder| vec![("folder_id", Field::String((*folder).to_owned()))])
            .collect();
        let registries = self
            .list("registries.json", REGISTRIES, &places, "registries", None)
            .await?
            .ids;
        let brokers = self
            .list("brokers.json", BROKERS, &places, "brokers", None)
            .await?
            .ids;
        let mut certificates = ExportedCertificates::default();
        let mut gone = BTreeSet::new();
        let mut written = BTreeMap::new();
        for registry in &registries {
            let mut own = Counts::default();
            let is_written = self
                .registry(registry, &mut own, &mut certificates, exported)
                .await;
            if is_there(is_written)? == Some(true) {
                written.insert(registry.clone(), own);
            } else {
                certificates.remove_registry(registry);
                gone.insert(CertificateOwner::Registry(registry.clone()));
            }
        }
        for broker in &brokers {
            let owner = CertificateOwner::Broker(broker.clone());
            if !self.certificates(&owner, &mut certificates).await? {
                gone.insert(owner);
            }
        }
        gone.extend(self.separate(&mut certificates).await?);
        let mut gone_ids = BTreeSet::new();
        for owner in gone {
            match &owner {
                CertificateOwner::Device { registry, id } => {
                    if let Some(own) = written.get_mut(registry) {
                        let path = self.dir.join(&owner.file());
                        fs::remove_file(&path).map_err(|source| failed(&path, source))?;
                        self.leave_out_devices(registry, &[id.clone()].into(), own)?;
                    }
                }
                CertificateOwner::Registry(id) | CertificateOwner::Broker(id) => {
                    self.dir.remove_files(id)?;
                    certificates.remove_registry(id);
                    written.remove(id);
                    gone_ids.insert(id.clone());
                }
            }
        }
        exported.registries = written.keys().cloned().collect();
        exported.brokers = &BTreeSet::from_iter(brokers.iter().cloned()) - &gone_ids;
        Ok(Counts {
            registries: registries.len() as u64
                - self.leave_out("registries.json", "id", &gone_ids)?,
            devices: written.values().map(|own| own.devices).sum(),
            brokers: brokers.len() as u64 - self.leave_out("brokers.json", "id", &gone_ids)?,
            aliases: written.values().map(|own| own.aliases).sum(),
            certificates: certificates.count(),
            access: BTreeMap::new(),
        })
    }

    /// Asks again for the certificates of all who seem to share one: it moved between the answers. Those who were deleted
    /// meanwhile.
    async fn separate(
        &self,
        certificates: &mut ExportedCertificates,
    ) -> Result<Vec<CertificateOwner>, Error> {
        let mut gone = Vec::new();
        for _ in 0..ROUNDS {
            let shared = certificates.shared();
            if shared.is_empty() {
                return Ok(gone);
            }
            for owner in shared {
                if !self.certificates(&owner, certificates).await? {
                    certificates.remove(&owner);
                    gone.push(owner);
                }
            }
        }
        if certificates.shared().is_empty() {
            return Ok(gone);
        }
        let what = "a certificate".to_owned();
        Err(Error::Moving { what })
    }

    /// Takes what was deleted after it was listed out of a list again. How many entries that were.
    fn leave_out(&self, name: &str, field: &str, gone: &BTreeSet<String>) -> Result<u64, Error> {
        if gone.is_empty() {
            return Ok(0);
        }
        let path = self.dir.join(name);
        let text = fs::read_to_string(&path).map_err(|source| failed(&path, source))?;
        let entries: Vec<&RawValue> =
            serde_json::from_str(&text).map_err(|error| failed(&path, error.into()))?;
        let mut file = ExportFile::create(&path)?;
        for entry in &entries {
            let read: serde_json::Value = serde_json::from_str(entry.get()).unwrap_or_default();
            if !read[field].as_str().is_some_and(|id| gone.contains(id)) {
                file.push(entry.get())?;
            }
        }
        Ok(entries.len() as u64 - file.finish()?)
    }

    /// Takes deleted devices out of the lists of their registry again.
    fn leave_out_devices(
        &self,
        registry: &str,
        gone: &BTreeSet<String>,
        counts: &mut Counts,
    ) -> Result<(), Error> {
        counts.devices -= self.leave_out(&format!("devices-{registry}.json"), "id", gone)?;
        let aliases = format!("aliases-{registry}.json");
        counts.aliases -= self.leave_out(&aliases, "device_id", gone)?;
        Ok(())
    }

    /// Writes what belongs to a registry. False: it is being deleted.
    async fn registry(
        &self,
        id: &str,
        counts: &mut Counts,
        certificates: &mut ExportedCertificates,
        exported: &mut Exported,
    ) -> Result<bool, Error> {
        let owner = CertificateOwner::Registry(id.to_owned());
        if !self.certificates(&owner, certificates).await? {
            return Ok(false);
        }
        let name = format!("devices-{id}.json");
        let aliases = format!("aliases-{id}.json");
        let place = [vec![("registry_id", Field::String(id.to_owned()))]];
        let listed = self
            .list(&name, DEVICES, &place, "devices", Some(&aliases))
            .await?;
        counts.devices = listed.ids.len() as u64;
        counts.aliases = listed.aliases;
        let gone = self
            .device_certificates(id, &listed.ids, certificates)
            .await?;
        if listed.left_out > 0 || !gone.is_empty() {
            // They may have gone with their registry.
            let of = vec![("registry_id", Field::String(id.to_owned()))];
            let registry = self.api.call(REGISTRIES, "Get", of).await?;
            if is_deleting(&of_message(&registry, Names::Fields)) {
                return Ok(false);
            }
        }
        self.leave_out_devices(id, &gone, counts)?;
        exported.devices.extend(listed.ids);
        Ok(true)
    }

    /// A file a device, in a folder of the registry. Those that were deleted meanwhile.
    async fn device_certificates(
        &self,
        registry: &str,
        devices: &[String],
        certificates: &mut ExportedCertificates,
    ) -> Result<BTreeSet<String>, Error> {
        let folder = self.dir.join(&format!("device-certs-{registry}"));
        DirBuilder::new()
            .mode(0o700)
            .create(&folder)
            .map_err(|source| failed(&folder, source))?;
        let mut progress = Progress::begin("certificates", devices.len() as u64);
        let mut under_way = JoinSet::new();
        let mut next = devices.iter();
        let mut done = 0;
        let mut gone = BTreeSet::new();
        loop {
            while under_way.len() < IN_FLIGHT
                && let Some(device) = next.next()
            {
                let (api, device) = (self.api.clone(), device.clone());
                under_way.spawn(async move {
                    let of = vec![("device_id", Field::String(device.clone()))];
                    (device, api.call(DEVICES, "ListCertificates", of).await)
                });
            }
            let Some(answer) = under_way.join_next().await else {
                return Ok(gone);
            };
            let Ok((device, answer)) = answer else {
                return Err(Error::Results { asked: 1, got: 0 });
            };
            done += 1;
            let Some(mut answer) = is_there(answer.map_err(Error::from))? else {
                gone.insert(device);
                continue;
            };
            let owner = CertificateOwner::Device {
                registry: registry.to_owned(),
                id: device,
            };
            self.write_certificates(owner, &mut answer, certificates)?;
            progress.at(done);
        }
    }

    /// Writes the certificates of one owner. False: it was deleted after it was listed.
    async fn certificates(
        &self,
        owner: &CertificateOwner,
        certificates: &mut ExportedCertificates,
    ) -> Result<bool, Error> {
        let service = match owner {
            CertificateOwner::Registry(_) => REGISTRIES,
            CertificateOwner::Device { .. } => DEVICES,
            CertificateOwner::Broker(_) => BROKERS,
        };
        let (field, id) = owner.field();
        let of = vec![(field, Field::String(id.to_owned()))];
        let answer = self.api.call(service, "ListCertificates", of).await;
        let Some(mut answer) = is_there(answer.map_err(Error::from))? else {
            return Ok(false);
        };
        self.write_certificates(owner.clone(), &mut answer, certificates)?;
        Ok(true)
    }

    /// An empty list is written too: an import takes a file that is not there for a loss.
    fn write_certificates(
        &self,
        owner: CertificateOwner,
        answer: &mut DynamicMessage,
        certificates: &mut ExportedCertificates,
    ) -> Result<(), Error> {
        let listed = list_of(answer, "certificates");
        let mut file = ExportFile::create(&self.dir.join(&owner.file()))?;
        for item in &listed {
            file.push(&json(&of_message(item, Names::Fields))?)?;
        }
        file.finish()?;
        let fingerprints = listed.iter().map(|item| text_of(item, "fingerprint"));
        certificates.set(owner, fingerprints.collect());
        Ok(())
    }

    /// Writes all pages of a list to one file, and the aliases in it to another; again, if something moved meanwhile.
    async fn list(
        &self,
        name: &str,
        service: &str,
        places: &[Dynamic<'_>],
        list: &str,
        aliases: Option<&str>,
    ) -> Result<Listed, Error> {
        let mut what = String::new();
        for _ in 0..ROUNDS {
            let mut listed = self.list_once(name, service, places, list, aliases).await?;
            match listed.moved.take() {
                Some(moved) => what = moved,
                None => return Ok(listed),
            }
        }
        Err(Error::Moving { what })
    }

    async fn list_once(
        &self,
        name: &str,
        service: &str,
        places: &[Dynamic<'_>],
        list: &str,
        aliases: Option<&str>,
    ) -> Result<Listed, Error> {
        let mut file = ExportFile::create(&self.dir.join(name))?;
        // Not from a list of their own: an alias that moves between two answers could be in both files or none.
        let aliases = aliases.map(|name| ExportFile::create(&self.dir.join(name)));
        let mut aliases = aliases.transpose()?;
        let (mut listed, mut names) = (Listed::default(), ExportedNames::default());
        for place in places {
            let mut token = String::new();
            loop {
                let mut request = place.clone();
                request.push(("page_size", Field::I64(PAGE)));
                request.push(("page_token", Field::String(token)));
                let mut page = self.api.call(service, "List", request).await?;
                for item in list_of(&mut page, list) {
                    let value = of_message(&item, Names::Fields);
                    if is_deleting(&value) {
                        listed.left_out += 1;
                        continue;
                    }
                    listed.moved = names.add(&value);
                    if listed.moved.is_some() {
                        return Ok(listed);
                    }
                    file.push(&json(&value)?)?;
                    listed.ids.push(text_of(&item, "id"));
                    if let Some(aliases) = &mut aliases {
                        push_aliases(aliases, &value)?;
                    }
                }
                token = text_of(&page, "next_page_token");
                if token.is_empty() {
                    break;
                }
            }
        }
        file.finish()?;
        if let Some(aliases) = aliases {
            listed.aliases = aliases.finish()?;
        }
        Ok(listed)
    }
}

/// Writes the aliases of a device as the list of its registry has them.
fn push_aliases(file: &mut ExportFile, device: &Value) -> Result<(), Error> {
    let Some(Value::Map(aliases)) = device.field("topic_aliases") else {
        return Ok(());
    };
    let id = device.field("id").map(Value::text).unwrap_or_default();
    for (alias, prefix) in aliases {
        let entry = [
            ("device_id", id.to_owned()),
            ("topic_prefix", prefix.text().to_owned()),
            ("alias", alias.clone()),
        ];
        let entry = entry.map(|(name, value)| (name.to_owned(), value.into()));
        file.push(&json(&Value::Map(entry.into()))?)?;
    }
    Ok(())
}

/// Whether a resource is being deleted: import refuses what is.
fn is_deleting(resource: &Value) -> bool {
    let status = resource.field("status");
    status.is_some_and(|status| status.text() == "DELETING")
}

/// What was answered; `None` if the resource was deleted after it was listed.
fn is_there<T>(answer: Result<T, Error>) -> Result<Option<T>, Error> {
    match answer {
        Err(Error::Remote(error)) if error.code() == Some(Code::NotFound) => Ok(None),
        other => other.map(Some),
    }
}

fn text_of(message: &DynamicMessage, field: &str) -> String {
    let value = message.get_field_by_name(field);
    value
        .and_then(|value| value.as_str().map(str::to_owned))
        .unwrap_or_default()
}

fn list_of(message: &mut DynamicMessage, field: &str) -> Vec<DynamicMessage> {
    let Some(Field::List(items)) = message.take_field_by_name(field) else {
        return Vec::new();
    };
    let messages = items.into_iter().filter_map(|item| match item {
        Field::Message(message) => Some(message),
        _ => None,
    });
    messages.collect()
}
