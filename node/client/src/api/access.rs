//! The methods of `AccessService` that take several calls: lists in pages, and imports in batches.

use mainstay_proto::mainstay::v1::{
    DeviceLogin, ImportUsersRequest, ImportUsersResponse, Issuer, ListDeviceLoginsRequest,
    ListIssuersRequest, ListIssuersResponse, ListRevokedCertificatesRequest, ListRolesRequest,
    ListRoutesRequest, ListRoutesResponse, ListUsersRequest, Role, Route, User, UserSpec,
    new_password,
};
use prost::{Message, Name};
use prost_reflect::Value;

use super::{
    ApiClient, Error,
    typed::{dynamic, typed},
};

pub(crate) const ACCESS: &str = "mainstay.v1.AccessService";

/// The API's limit for a page, and for the users of one import.
const PAGE: usize = 1_000;
/// Well below gRPC's 4 MiB.
const BATCH_BYTES: usize = 1024 * 1024;
/// Passwords that the server has to hash within the timeout of one call.
const BATCH_PASSWORDS: usize = 200;

impl ApiClient {
    /// All users that match the request.
    ///
    /// # Errors
    /// The server's status.
    pub(crate) async fn users(&self, request: ListUsersRequest) -> Result<Vec<User>, Error> {
        self.messages("ListUsers", &request, "users").await
    }

    /// # Errors
    /// The server's status.
    pub(crate) async fn roles(&self, space_id: &str) -> Result<Vec<Role>, Error> {
        let request = ListRolesRequest {
            space_id: space_id.to_owned(),
            ..Default::default()
        };
        self.messages("ListRoles", &request, "roles").await
    }

    /// # Errors
    /// The server's status.
    pub(crate) async fn device_logins(&self, space_id: &str) -> Result<Vec<DeviceLogin>, Error> {
        let request = ListDeviceLoginsRequest {
            space_id: space_id.to_owned(),
            ..Default::default()
        };
        self.messages("ListDeviceLogins", &request, "logins").await
    }

    /// # Errors
    /// The server's status.
    pub(crate) async fn issuers(&self, space_id: &str) -> Result<Vec<Issuer>, Error> {
        let space_id = space_id.to_owned();
        let request = ListIssuersRequest { space_id };
        let response: ListIssuersResponse = self.query(ACCESS, "ListIssuers", &request).await?;
        Ok(response.issuers)
    }

    /// The serial hashes of an issuer's revoked certificates.
    ///
    /// # Errors
    /// The server's status.
    pub async fn revoked(&self, space_id: &str, issuer: &str) -> Result<Vec<String>, Error> {
        let request = ListRevokedCertificatesRequest {
            space_id: space_id.to_owned(),
            name: issuer.to_owned(),
            ..Default::default()
        };
        let text = |item: &Value| Ok(item.as_str().map(str::to_owned));
        self.pages("ListRevokedCertificates", &request, "serial_hashes", text)
            .await
    }

    /// The routes to the spaces that the caller may read.
    ///
    /// # Errors
    /// The server's status.
    pub(crate) async fn routes(&self) -> Result<Vec<Route>, Error> {
        Ok(self.list_routes().await?.routes)
    }

    pub(crate) async fn list_routes(&self) -> Result<ListRoutesResponse, Error> {
        self.query(ACCESS, "ListRoutes", &ListRoutesRequest {})
            .await
    }

    /// Imports any number of users, and sums the responses.
    ///
    /// # Errors
    /// The server's status. Earlier batches stay imported.
    pub(crate) async fn import_users(
        &self,
        request: &ImportUsersRequest,
    ) -> Result<ImportUsersResponse, Error> {
        let mut total = ImportUsersResponse::default();
        let mut rest = request.users.as_slice();
        while !rest.is_empty() {
            let (users, later) = rest.split_at(batch_length(rest));
            let batch = ImportUsersRequest {
                space_id: request.space_id.clone(),
                users: users.to_vec(),
                dry_run: request.dry_run,
            };
            let response: ImportUsersResponse = self.query(ACCESS, "ImportUsers", &batch).await?;
            total.created += response.created;
            total.updated += response.updated;
            total.unchanged += response.unchanged;
            rest = later;
        }
        Ok(total)
    }

    async fn messages<T: Message + Default>(
        &self,
        method: &str,
        request: &impl Name,
        list: &str,
    ) -> Result<Vec<T>, Error> {
        let message = |item: &Value| item.as_message().map(typed).transpose();
        self.pages(method, request, list, message).await
    }

    /// The field `list` of all pages.
    async fn pages<T>(
        &self,
        method: &str,
        request: &impl Name,
        list: &str,
        convert: impl Fn(&Value) -> Result<Option<T>, Error>,
    ) -> Result<Vec<T>, Error> {
        let request = dynamic(request)?;
        let filter: Vec<_> = request.fields().collect();
        let (mut items, mut token) = (Vec::new(), Value::String(String::new()));
        loop {
            let mut fields: Vec<_> = filter
                .iter()
                .map(|(field, value)| (field.name(), Value::clone(value)))
                .collect();
            fields.extend([
                ("page_size", Value::I64(PAGE as i64)),
                ("page_token", token),
            ]);
            let mut page = self.call(ACCESS, method, fields).await?;
            if let Some(Value::List(more)) = page.take_field_by_name(list) {
                for item in &more {
                    items.extend(convert(item)?);
                }
            }
            match page.take_field_by_name("next_page_token") {
                Some(next) if next.as_str() != Some("") => token = next,
                _ => return Ok(items),
            }
        }
    }
}

/// How many of the first users go into one call: at least one.
fn batch_length(users: &[UserSpec]) -> usize {
    let (mut bytes, mut unhashed) = (0, 0);
    let fitting = users.iter().take(PAGE).take_while(|user| {
        let passwords = user.passwords.iter();
        unhashed += passwords
            .filter(|password| !matches!(password.value, Some(new_password::Value::Hash(_))))
            .count();
        bytes += user.encoded_len();
        bytes <= BATCH_BYTES && unhashed <= BATCH_PASSWORDS
    });
    fitting.count().max(1)
}

#[cfg(test)]
mod tests {
    use mainstay_proto::mainstay::v1::NewPassword;

    use super::*;

    #[test]
    fn a_batch_is_limited_by_count_size_and_passwords_to_hash() {
        let length = |value: new_password::Value| {
            let user = UserSpec {
                passwords: vec![NewPassword { value: Some(value) }],
                ..Default::default()
            };
            batch_length(&vec![user; PAGE + 1])
        };
        assert_eq!(length(new_password::Value::Hash("h".into())), PAGE);
        assert_eq!(
            length(new_password::Value::Text("p".into())),
            BATCH_PASSWORDS
        );
        let large = "h".repeat(BATCH_BYTES / 100);
        assert_eq!(length(new_password::Value::Hash(large)), 99);
    }
}
