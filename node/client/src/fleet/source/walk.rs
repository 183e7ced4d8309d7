//! Goes through a folder: registries, brokers, then the devices of each registry, each with what it has.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use mainstay_core::ids::ResourceId;
use mainstay_proto::mainstay::v1::{ImportItem, PasswordItem, import_item::Item};

use super::{
    Entry, Findings, Folder, Group, ItemKind, MissingItem, Passwords, Position, Problem, aliases,
    array::Array, certificates, element::Element, group::Parent, rows,
};

/// A walk; [`Walk::next`] gives group after group.
#[derive(Debug)]
pub(in crate::fleet) struct Walk<'a> {
    folder: &'a Folder,
    is_export: bool,
    passwords: Passwords,
    stage: Stage,
    registries: Vec<Arc<Parent>>,
    brokers: BTreeSet<ResourceId>,
    /// Some resource could not be read: what seems to belong to nothing may be its.
    broken: bool,
    /// The last file that was noted not to be Unicode.
    in_code_page: Option<Arc<str>>,
    collected: Findings,
}

#[derive(Debug)]
enum Stage {
    Start,
    Registries(Array),
    BetweenKinds,
    Brokers(Array),
    Registry(usize),
    Devices(Box<Devices>),
    Done,
}

/// The devices of one registry.
#[derive(Debug)]
struct Devices {
    index: usize,
    parent: Arc<Parent>,
    array: Array,
    /// `None`: there is no file of aliases.
    aliases: Option<aliases::ByDevice>,
    certificates: BTreeSet<ResourceId>,
}

impl<'a> Walk<'a> {
    pub(in crate::fleet) fn new(folder: &'a Folder, passwords: &Passwords) -> Self {
        Self {
            folder,
            is_export: folder.is_export(),
            passwords: passwords.clone(),
            stage: Stage::Start,
            registries: Vec::new(),
            brokers: BTreeSet::new(),
            broken: false,
            in_code_page: None,
            collected: Findings::default(),
        }
    }

    /// What has come up since the last time.
    pub(in crate::fleet) fn take_collected(&mut self) -> Findings {
        std::mem::take(&mut self.collected)
    }

    /// The next group. One whose resource has no ID is left out, and a problem.
    pub(in crate::fleet) fn next(&mut self) -> Option<Group> {
        loop {
            if self.collected.has_too_many_problems() {
                self.stage = Stage::Done;
            }
            match std::mem::replace(&mut self.stage, Stage::Done) {
                Stage::Start => {
                    let name = "registries.json";
                    if !self.folder.registries {
                        let why = "the file is missing, so no registry and no device is imported";
                        self.lacks(ItemKind::Registry, None, name, why.to_owned());
                    }
                    let array = self.open(self.folder.registries, name);
                    self.stage = array.map_or(Stage::BetweenKinds, Stage::Registries);
                }
                Stage::Registries(mut array) => match array.next() {
                    Some(element) => {
                        self.stage = Stage::Registries(array);
                        if let Some(group) = self.registry(element) {
                            return Some(group);
                        }
                    }
                    None => self.stage = Stage::BetweenKinds,
                },
                Stage::BetweenKinds => {
                    let array = self.open(self.folder.brokers, "brokers.json");
                    self.stage = array.map_or(Stage::Registry(0), Stage::Brokers);
                }
                Stage::Brokers(mut array) => match array.next() {
                    Some(element) => {
                        self.stage = Stage::Brokers(array);
                        if let Some(group) = self.broker(element) {
                            return Some(group);
                        }
                    }
                    None => self.stage = Stage::Registry(0),
                },
                Stage::Registry(index) => match self.registries.get(index).cloned() {
                    Some(parent) => self.stage = self.begin_devices(index, parent),
                    None => {
                        self.leftovers();
                        return None;
                    }
                },
                Stage::Devices(mut devices) => match devices.array.next() {
                    Some(element) => {
                        let group = self.device(&mut devices, element);
                        self.stage = Stage::Devices(devices);
                        if let Some(group) = group {
                            return Some(group);
                        }
                    }
                    None => {
                        self.end_devices(&devices);
                        self.stage = Stage::Registry(devices.index + 1);
                    }
                },
                Stage::Done => return None,
            }
        }
    }

    /// Notes once for each file that its code page was found by its letters.
    fn note_page(&mut self, element: &Result<Element, Problem>) {
        let Ok(Element {
            at,
            page: Some(page),
            ..
        }) = element
        else {
            return;
        };
        if self.in_code_page.as_ref() != Some(&at.file) {
            self.in_code_page = Some(Arc::clone(&at.file));
            self.collected.notes.push(format!(
                "{}: the text is not UTF-8 and was read as {}; where that is wrong, save the file as UTF-8",
                at.file,
                page.name()
            ));
        }
    }

    fn registry(&mut self, element: Result<Element, Problem>) -> Option<Group> {
        self.note_page(&element);
        let row = element.and_then(|element| Ok((rows::registry(&element)?, element.at)));
        let (row, at) = self.take_row(row)?;
        self.collected.unknown_fields += row.unknown;
        self.collected.problems.extend(row.problems);
        let id = self.known(row.id)?;
        let item = Item::Registry(row.message);
        self.registries.push(Arc::new(Parent {
            id,
            item: ImportItem {
                item: Some(item.clone()),
            },
        }));
        let mut entries = vec![entry(ItemKind::Registry, item, at)];
        let files = self.folder.of.get(&id);
        let is_there = files.is_some_and(|files| files.certificates);
        let name = format!("registry-certs-{id}.json");
        entries.extend(self.certificates(is_there, &name, ItemKind::RegistryCertificate, id));
        entries.extend(self.passwords_of(id));
        Some(Group {
            id,
            registry: None,
            entries,
        })
    }

    fn broker(&mut self, element: Result<Element, Problem>) -> Option<Group> {
        self.note_page(&element);
        let row = element.and_then(|element| Ok((rows::broker(&element)?, element.at)));
        let (row, at) = self.take_row(row)?;
        self.collected.unknown_fields += row.unknown;
        self.collected.problems.extend(row.problems);
        let id = self.known(row.id)?;
        self.brokers.insert(id);
        let mut entries = vec![entry(ItemKind::Broker, Item::Broker(row.message), at)];
        let files = self.folder.of.get(&id);
        let is_there = files.is_some_and(|files| files.broker_certificates);
        let name = format!("broker-certs-{id}.json");
        entries.extend(self.certificates(is_there, &name, ItemKind::BrokerCertificate, id));
        entries.extend(self.passwords_of(id));
        Some(Group {
            id,
            registry: None,
            entries,
        })
    }

    fn begin_devices(&mut self, index: usize, parent: Arc<Parent>) -> Stage {
        let id = parent.id;
        let files = self.folder.of.get(&id).cloned().unwrap_or_default();
        let aliases = self.open(files.aliases, &format!("aliases-{id}.json"));
        let aliases = aliases.map(|array| aliases::read(array, &mut self.collected));
        let certificates = if files.device_certificates {
            let listed = self.folder.device_certificates(id);
            let name = format!("device-certs-{id}");
            let (devices, problems) = self
                .take(listed.map_err(|error| unreadable(&name, &error)))
                .unwrap_or_default();
            self.collected.problems.extend(problems);
            devices
        } else {
            BTreeSet::new()
        };
        let name = format!("devices-{id}.json");
        match self.open(files.devices, &name) {
            Some(array) => Stage::Devices(Box::new(Devices {
                index,
                parent,
                array,
                aliases,
                certificates,
            })),
            None => {
                if !files.devices {
                    let why = format!("the file is missing, so registry {id} gets no devices");
                    self.lacks(ItemKind::Device, Some(id), &name, why);
                }
                self.unmatched(id, aliases.as_ref(), &certificates);
                Stage::Registry(index + 1)
            }
        }
    }

    fn device(
        &mut self,
        devices: &mut Devices,
        element: Result<Element, Problem>,
    ) -> Option<Group> {
        let registry = devices.parent.id;
        self.note_page(&element);
        let row = element.and_then(|element| Ok((rows::device(&element, registry)?, element.at)));
        let (mut row, at) = self.take_row(row)?;
        self.collected.unknown_fields += row.unknown;
        self.collected.problems.append(&mut row.problems);
        let id = self.known(row.id)?;
        if let Some(listed) = &mut devices.aliases {
            let listed = listed.remove(&id).unwrap_or_default();
            let own = &mut row.message.topic_aliases;
            aliases::merge(id, own, &listed, &at, &mut self.collected);
        }
        let mut entries = vec![entry(ItemKind::Device, Item::Device(row.message), at)];
        let is_there = devices.certificates.remove(&id);
        let name = format!("device-certs-{registry}/{id}.json");
        entries.extend(self.certificates(is_there, &name, ItemKind::DeviceCertificate, id));
        entries.extend(self.passwords_of(id));
        Some(Group {
            id,
            registry: Some(Arc::clone(&devices.parent)),
            entries,
        })
    }

    fn end_devices(&mut self, devices: &Devices) {
        let id = devices.parent.id;
        self.unmatched(id, devices.aliases.as_ref(), &devices.certificates);
    }

    /// Aliases and certificates whose device did not come.
    fn unmatched(
        &mut self,
        registry: ResourceId,
        aliases: Option<&aliases::ByDevice>,
        certificates: &BTreeSet<ResourceId>,
    ) {
        if self.broken {
            return;
        }
        let none =
            |device: &ResourceId| format!("there is no device {device} in registry {registry}");
        for (device, listed) in aliases.into_iter().flat_map(BTreeMap::iter) {
            for aliased in listed {
                let problem = Problem::new(aliased.at.clone(), none(device));
                self.collected.problems.push(problem);
            }
        }
        for device in certificates {
            let file = format!("device-certs-{registry}/{device}.json");
            let problem = Problem::new(Position::file(&file), none(device));
            self.collected.problems.push(problem);
        }
    }

    /// Files and passwords of resources that did not come.
    fn leftovers(&mut self) {
        if self.broken {
            return;
        }
        let registries: BTreeSet<ResourceId> = self.registries.iter().map(|r| r.id).collect();
        for (id, files) in &self.folder.of {
            let mut report = |there: bool, name: String, what: &str, known: bool| {
                if there && !known {
                    let why = format!("there is no {what} {id} in the export");
                    self.collected
                        .problems
                        .push(Problem::new(Position::file(&name), why));
                }
            };
            let registry = registries.contains(id);
            report(
                files.devices,
                format!("devices-{id}.json"),
                "registry",
                registry,
            );
            report(
                files.aliases,
                format!("aliases-{id}.json"),
                "registry",
                registry,
            );
            report(
                files.certificates,
                format!("registry-certs-{id}.json"),
                "registry",
                registry,
            );
            report(
                files.device_certificates,
                format!("device-certs-{id}"),
                "registry",
                registry,
            );
            let broker = self.brokers.contains(id);
            report(
                files.broker_certificates,
                format!("broker-certs-{id}.json"),
                "broker",
                broker,
            );
        }
        let unknown = self.passwords.left().map(|at| {
            let why = "the export has no registry, device or broker with this ID";
            Problem::new(at.clone(), why)
        });
        self.collected.problems.extend(unknown);
    }

    /// The certificates of a resource.
    fn certificates(
        &mut self,
        is_there: bool,
        name: &str,
        kind: ItemKind,
        owner: ResourceId,
    ) -> Vec<Entry> {
        if !is_there && self.is_export {
            let why = format!(
                "the file is missing, so {owner} gets no certificates; a file with [] says that it has none"
            );
            self.collected.without_certificates.push(MissingItem {
                kind,
                owner: Some(owner),
                at: Position::file(name),
                why,
            });
        }
        match self.open(is_there, name) {
            Some(array) => certificates::read(array, kind, owner, &mut self.collected),
            None => Vec::new(),
        }
    }

    fn lacks(&mut self, kind: ItemKind, owner: Option<ResourceId>, file: &str, why: String) {
        self.collected.missing.push(MissingItem {
            kind,
            owner,
            at: Position::file(file),
            why,
        });
    }

    fn passwords_of(&mut self, id: ResourceId) -> Vec<Entry> {
        let known = self.passwords.take(id).into_iter();
        let entries = known.map(|(password, at)| {
            let item = PasswordItem {
                id: id.to_string(),
                password: password.reveal().to_owned(),
            };
            entry(ItemKind::Password, Item::Password(item), at)
        });
        entries.collect()
    }

    /// As [`Walk::take`], of a resource.
    fn take_row<T>(&mut self, row: Result<T, Problem>) -> Option<T> {
        self.broken |= row.is_err();
        self.take(row)
    }

    fn known(&mut self, id: Option<ResourceId>) -> Option<ResourceId> {
        self.broken |= id.is_none();
        id
    }

    /// Opens a file if it is there.
    fn open(&mut self, there: bool, name: &str) -> Option<Array> {
        if !there {
            return None;
        }
        let opened = Array::open(&self.folder.path.join(name), name);
        self.take(opened.map_err(|error| unreadable(name, &error)))
    }

    fn take<T>(&mut self, result: Result<T, Problem>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(problem) => {
                self.collected.problems.push(problem);
                None
            }
        }
    }
}

fn unreadable(name: &str, error: &io::Error) -> Problem {
    Problem::new(Position::file(name), format!("cannot be read: {error}"))
}

fn entry(kind: ItemKind, item: Item, at: Position) -> Entry {
    Entry {
        kind,
        item,
        at,
        fingerprint: None,
    }
}
