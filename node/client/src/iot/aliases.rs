//! Topic aliases: of one device, and all of a registry.

use std::collections::BTreeMap;

use super::{
    Error, fields,
    kind::Kind,
    limit::Limit,
    map_change::MapChange,
    reference::Reference,
    resources::{Changes, update},
    session::{Column, Session},
};

const COLUMNS: &[Column] = &[
    ("DEVICE ID", "device_id"),
    ("TOPIC PREFIX", "topic_prefix"),
    ("ALIAS", "alias"),
];

/// Adds aliases to a device; those of the same name are replaced.
pub(super) async fn add(
    session: &Session<'_>,
    device: &Reference,
    aliases: BTreeMap<String, String>,
    no_wait: bool,
) -> Result<(), Error> {
    write(session, device, MapChange::Add(aliases), no_wait).await
}

/// Removes the aliases of these names.
pub(super) async fn remove(
    session: &Session<'_>,
    device: &Reference,
    aliases: &[String],
    no_wait: bool,
) -> Result<(), Error> {
    let removed = MapChange::Remove(aliases.to_vec());
    write(session, device, removed, no_wait).await
}

async fn write(
    session: &Session<'_>,
    device: &Reference,
    aliases: MapChange,
    no_wait: bool,
) -> Result<(), Error> {
    let changes = Changes {
        aliases: Some(aliases),
        no_wait,
        ..Changes::default()
    };
    update(session, device, changes).await
}

/// Lists those of all devices of a registry.
pub(super) async fn list(
    session: &Session<'_>,
    registry: &Reference,
    limit: Limit,
) -> Result<(), Error> {
    let place = ("registry_id", fields::text(registry.id(session).await?));
    let method = "ListDeviceTopicAliases";
    let service = Kind::Registry.service();
    let items = session.list(service, method, vec![place], "aliases", limit);
    session.print_list(items.await?, limit, COLUMNS)
}
