//! Reads a cluster's users, roles, issuers and routes as entries of `access.json`: export writes them, and import compares
//! with them.

use mainstay_proto::mainstay::v1::{
    DeviceLogin, Issuer, ListUsersRequest, RevokeCertificatesRequest, Route, User,
};
use tonic::Code;

use super::{
    source::{AccessEntry, AccessItem},
    users::user_spec,
};
use crate::api::{ApiClient, Error};

const SERIALS_PER_ENTRY: usize = 1_000;

#[derive(Debug)]
pub(super) struct AccessReader<'a> {
    api: &'a ApiClient,
    may_read_hashes: bool,
}

impl<'a> AccessReader<'a> {
    pub(super) fn new(api: &'a ApiClient) -> Self {
        Self {
            api,
            may_read_hashes: true,
        }
    }

    pub(super) async fn routes(&self) -> Result<Vec<AccessEntry>, Error> {
        let entry = |mut route: Route| AccessEntry {
            space_id: std::mem::take(&mut route.space_id),
            item: AccessItem::Route(route),
        };
        Ok(self.api.routes().await?.into_iter().map(entry).collect())
    }

    /// Empty if the registry does not exist.
    pub(super) async fn device_logins(&self, registry: &str) -> Result<Vec<AccessEntry>, Error> {
        let logins = or_empty(self.api.device_logins(registry).await)?.into_iter();
        let items = logins.map(|login| {
            AccessItem::DeviceLogin(DeviceLogin {
                issuer_id: String::new(),
                ..login
            })
        });
        Ok(entries(registry, items))
    }

    /// Roles, users, issuers and revoked certificates; empty if the space does not exist. A password whose hash the caller
    /// may not read has no value.
    pub(super) async fn space(&mut self, id: &str) -> Result<Vec<AccessEntry>, Error> {
        // Roles last, so that those of a user that is added meanwhile are included.
        let users = or_empty(self.users(id).await)?;
        let issuers = or_empty(self.api.issuers(id).await)?;
        let roles = or_empty(self.api.roles(id).await)?;
        let roles = roles.into_iter().filter(|role| !role.built_in);
        let mut items: Vec<_> = roles.map(AccessItem::Role).collect();
        items.extend(users.into_iter().map(user_spec).map(AccessItem::User));
        for issuer in issuers {
            let revoked = match issuer.revoked_certificates {
                0 => Vec::new(),
                _ => self.api.revoked(id, &issuer.name).await?,
            };
            items.push(AccessItem::Issuer(Box::new(Issuer {
                name: issuer.name.clone(),
                spec: issuer.spec,
                ..Default::default()
            })));
            items.extend(revoked.chunks(SERIALS_PER_ENTRY).map(|serials| {
                AccessItem::Revoked(RevokeCertificatesRequest {
                    name: issuer.name.clone(),
                    serial_hashes: serials.to_vec(),
                    ..Default::default()
                })
            }));
        }
        Ok(entries(id, items))
    }

    async fn users(&mut self, space_id: &str) -> Result<Vec<User>, Error> {
        let request = |with_password_hashes| ListUsersRequest {
            space_id: space_id.to_owned(),
            with_password_hashes,
            with_last_login: true,
            ..Default::default()
        };
        if self.may_read_hashes {
            match self.api.users(request(true)).await {
                Err(error) if error.code() == Some(Code::PermissionDenied) => {
                    self.may_read_hashes = false
                }
                users => return users,
            }
        }
        self.api.users(request(false)).await
    }
}

fn entries(space_id: &str, items: impl IntoIterator<Item = AccessItem>) -> Vec<AccessEntry> {
    let entry = |item| AccessEntry {
        space_id: space_id.to_owned(),
        item,
    };
    items.into_iter().map(entry).collect()
}

fn or_empty<T>(list: Result<Vec<T>, Error>) -> Result<Vec<T>, Error> {
    match list {
        Err(error) if error.code() == Some(Code::NotFound) => Ok(Vec::new()),
        list => list,
    }
}
