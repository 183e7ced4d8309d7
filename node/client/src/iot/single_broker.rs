//! A cluster with one broker and no registry, whose users need no generated IDs: names select everything.

use prost_reflect::{DynamicMessage, Value as Field};
use tonic::Code;

use super::{Error, fields, kind::Kind};
use crate::{api::ApiClient, output::Value};

/// The columns that text output omits.
pub(super) const OMITTED_COLUMNS: &[&str] = &["ID", "REGISTRY OR BROKER"];
const OMITTED_FIELDS: &[&str] = &["id", "space_id", "broker_id", "folder_id"];

/// The broker, if the caller can read exactly one, and no registry.
pub(super) async fn find(api: &ApiClient) -> Result<Option<DynamicMessage>, Error> {
    match Box::pin(look_up(api)).await {
        // A role that cannot list resources, or a node without ListFolders.
        Err(Error::Remote(error))
            if matches!(
                error.code(),
                Some(Code::PermissionDenied | Code::Unimplemented)
            ) =>
        {
            Ok(None)
        }
        found => found,
    }
}

async fn look_up(api: &ApiClient) -> Result<Option<DynamicMessage>, Error> {
    let Ok([folder]) = <[String; 1]>::try_from(api.folders().await?) else {
        return Ok(None);
    };
    let first_two = async |kind: Kind| {
        let request = vec![
            ("folder_id", fields::text(&folder)),
            ("page_size", Field::I64(2)),
        ];
        let page = api.call(kind.service(), "List", request).await;
        page.map(|mut page| fields::list_of(&mut page, kind.list_field()))
    };
    let mut brokers = first_two(Kind::Broker).await?;
    if brokers.len() != 1 || !first_two(Kind::Registry).await?.is_empty() {
        return Ok(None);
    }
    Ok(brokers.pop())
}

/// Removes the IDs of a resource and of its passwords. Other nested keys may be the user's own, such as attributes.
pub(super) fn omit_ids(value: &mut Value) {
    let Value::Map(fields) = value else {
        return;
    };
    fields.retain(|(name, _)| !OMITTED_FIELDS.contains(&name.as_str()));
    for (name, field) in fields {
        if let ("passwords", Value::List(passwords)) = (name.as_str(), field) {
            passwords.iter_mut().for_each(omit_ids);
        }
    }
}
