//! Prints devices together with their presence, for `iot device get` and `list`.
//!
//! Presence needs a call of its own, since `Device` is Yandex's message. Against a release without that call, the output
//! is as it was there.

use std::collections::BTreeMap;

use mainstay_proto::mainstay::v1::{ListPresenceRequest, ListPresenceResponse, Presence};
use prost_reflect::DynamicMessage;
use tonic::Code;

use super::{
    Error,
    client::CLIENTS,
    fields::text_of,
    limit::Limit,
    session::{Column, PAGE, Session, cell},
};
use crate::output::{Names, Table, Value, of_message};

pub(super) async fn print_device(
    session: &Session<'_>,
    device: &DynamicMessage,
) -> Result<(), Error> {
    let all = fetch(session, std::slice::from_ref(device)).await?;
    let presence = all.as_ref().and_then(|all| all.get(&text_of(device, "id")));
    let printer = session.printer();
    Ok(printer.one(&with_presence(device, presence, printer.names()))?)
}

pub(super) async fn print_devices(
    session: &Session<'_>,
    mut devices: Vec<DynamicMessage>,
    limit: Limit,
    columns: &[Column],
) -> Result<(), Error> {
    let Some(all) = fetch(session, &devices).await? else {
        return session.print_list(devices, limit, columns);
    };
    let is_cut = limit.hides(devices.len());
    devices.truncate(limit.most());
    let headers: Vec<_> = columns
        .iter()
        .map(|(header, _)| *header)
        .chain(["ONLINE"])
        .collect();
    let mut table = Table::new(&headers);
    let (printer, mut values) = (session.printer(), Vec::new());
    for device in &devices {
        let presence = all.get(&text_of(device, "id"));
        if printer.is_text() {
            let value = of_message(device, Names::Fields);
            let online = presence.map_or("", |presence| if presence.online { "yes" } else { "no" });
            let cells = columns.iter().map(|(_, field)| cell(&value, field));
            table.push(cells.chain([online.to_owned()]));
        }
        values.push(with_presence(device, presence, printer.names()));
    }
    printer.list(&Value::List(values), &table)?;
    if is_cut {
        Limit::note("first");
    }
    Ok(())
}

/// By device ID; `None` if the server lacks the method.
async fn fetch(
    session: &Session<'_>,
    devices: &[DynamicMessage],
) -> Result<Option<BTreeMap<String, Presence>>, Error> {
    let mut registries: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for device in devices {
        let ids = registries
            .entry(text_of(device, "registry_id"))
            .or_default();
        ids.push(text_of(device, "id"));
    }
    let mut all = BTreeMap::new();
    for (registry, ids) in &registries {
        for ids in ids.chunks(PAGE) {
            let request = ListPresenceRequest {
                space_id: registry.clone(),
                device_ids: ids.to_vec(),
                page_size: i32::try_from(ids.len()).unwrap_or(i32::MAX),
                ..ListPresenceRequest::default()
            };
            let response: ListPresenceResponse =
                match session.api().query(CLIENTS, "ListPresence", &request).await {
                    Err(error) if error.code() == Some(Code::Unimplemented) => return Ok(None),
                    // The registry was deleted meanwhile.
                    Err(error) if error.code() == Some(Code::NotFound) => break,
                    response => response?,
                };
            let found = response.devices.into_iter();
            all.extend(found.map(|presence| (presence.device_id.clone(), presence)));
        }
    }
    Ok(Some(all))
}

fn with_presence(device: &DynamicMessage, presence: Option<&Presence>, names: Names) -> Value {
    let mut value = of_message(device, names);
    if let (Value::Map(fields), Some(presence)) = (&mut value, presence) {
        let mut own = vec![("online".to_owned(), Value::Bool(presence.online))];
        if let Some(time) = presence.time {
            own.push(("time".to_owned(), time.to_string().into()));
        }
        if !presence.reason.is_empty() {
            own.push(("reason".to_owned(), presence.reason.as_str().into()));
        }
        fields.push(("presence".to_owned(), Value::Map(own)));
    }
    value
}
