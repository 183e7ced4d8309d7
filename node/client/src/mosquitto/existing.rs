//! What the cluster has before an import.

use std::collections::BTreeMap;

use mainstay_proto::mainstay::v1::{Issuer, ListUsersRequest, Role, Route, User};

use super::{Error, plan::NAME};
use crate::iot::{Session, Space, space::is_default};

#[derive(Debug, Default)]
pub(super) struct Existing {
    /// Empty if the broker is new.
    pub(super) broker_id: String,
    pub(super) users: Vec<User>,
    pub(super) role: Option<Role>,
    pub(super) issuer: Option<Issuer>,
    /// Of all registries and brokers, except a demo user's route to another broker, which the import may replace.
    pub(super) routes: Vec<Route>,
    /// The targets of the default route and the listeners' routes, by ID.
    pub(super) targets: BTreeMap<String, Space>,
}

impl Existing {
    pub(super) async fn read(
        session: &Session<'_>,
        broker_id: Option<&str>,
    ) -> Result<Self, Error> {
        let api = session.api();
        let listed = api.list_routes().await?;
        let mut routes = listed.routes;
        if listed.default_is_demo {
            routes.retain(|route| !is_default(route) || Some(&*route.space_id) == broker_id);
        }
        let mut targets = BTreeMap::new();
        for route in routes.iter().filter(|route| route.server_name.is_empty()) {
            let space = Box::pin(Space::with_id(session, &route.space_id)).await?;
            targets.insert(route.space_id.clone(), space);
        }
        let Some(id) = broker_id else {
            return Ok(Self {
                routes,
                targets,
                ..Self::default()
            });
        };
        let request = ListUsersRequest {
            space_id: id.to_owned(),
            ..Default::default()
        };
        Ok(Self {
            broker_id: id.to_owned(),
            users: api.users(request).await?,
            role: api
                .roles(id)
                .await?
                .into_iter()
                .find(|role| role.name == NAME),
            issuer: api
                .issuers(id)
                .await?
                .into_iter()
                .find(|issuer| issuer.name == NAME),
            routes,
            targets,
        })
    }
}
