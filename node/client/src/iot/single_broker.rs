//! A cluster with one broker and no registry, whose users need no generated IDs: names select everything.

use prost_reflect::{DynamicMessage, Value as Field};
use tonic::Code;

use super::{Error, fields, kind::Kind};
use crate::api::ApiClient;

/// The columns that tables omit. A single object keeps all its fields, since scripts read its `id:` line.
pub(super) const OMITTED_COLUMNS: &[&str] = &["ID", "REGISTRY OR BROKER"];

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
