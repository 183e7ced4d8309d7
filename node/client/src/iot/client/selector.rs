//! The flags that select clients.

use clap::{Args, ValueEnum, builder::NonEmptyStringValueParser};
use mainstay_proto::mainstay::v1::{Client, ListUsersRequest, client};
use prost_reflect::{DynamicMessage, Value};

use super::{CLIENTS, describe};
use crate::{
    iot::{
        Error, fields,
        kind::Kind,
        limit::Limit,
        reference::{Reference, ResourceArgument},
        session::Session,
        space::SpaceFlags,
    },
    output::escape,
};

/// An error lists this many clients to choose from.
const CANDIDATES: usize = 10;

// Empty values are refused, since an unset shell variable must not widen the selection.
#[derive(Debug, Args)]
#[command(mut_arg("broker", |flag| flag.help("Only clients of this broker")))]
#[command(mut_arg("registry", |flag| flag.help("Only clients of this registry")))]
pub struct ClientFilter {
    #[command(flatten)]
    space: SpaceFlags,
    /// Only clients of this device.
    #[arg(long, value_name = "NAME|ID", conflicts_with_all = ["broker", "user"], value_parser = NonEmptyStringValueParser::new())]
    device: Option<String>,
    /// Only clients of this user; without --broker and --registry, in the target of the default route.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// Only clients that log in as the device, user, registry or broker with this ID.
    #[arg(long, value_name = "ID", conflicts_with_all = ["device", "user"], value_parser = NonEmptyStringValueParser::new())]
    principal_id: Option<String>,
    /// Only clients with this client ID.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    client_id: Option<String>,
    /// Only clients that are connected to this node.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    node: Option<String>,
    /// Only connected clients, or only offline persistent sessions.
    #[arg(long, value_enum)]
    state: Option<State>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum State {
    Connected,
    Offline,
}

#[derive(Debug, Args)]
pub struct WhichClient {
    /// Client ID; optional if the other options select exactly one client.
    #[arg(value_name = "CLIENT_ID", conflicts_with = "client_id", value_parser = NonEmptyStringValueParser::new())]
    given: Option<String>,
    #[command(flatten)]
    filter: ClientFilter,
}

#[derive(Debug)]
pub(super) struct ClientKey {
    pub(super) principal_id: String,
    pub(super) client_id: String,
}

/// What a command does with the client that it selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Details,
    Queue,
    /// Disconnects it or deletes its session, so it must not be selected by accident.
    Change,
}

/// A filter with its names resolved; an empty field matches all.
#[derive(Debug, Default)]
struct Selection {
    space_id: String,
    principal_id: String,
    client_id: String,
    node: String,
    state: client::State,
    search: String,
}

impl ClientFilter {
    pub(super) async fn list(
        &self,
        session: &Session<'_>,
        search: Option<&str>,
        limit: Limit,
    ) -> Result<Vec<DynamicMessage>, Error> {
        let mut selection = self.resolve(session).await?;
        selection.search = search.unwrap_or_default().to_owned();
        selection.list(session, limit).await
    }

    async fn resolve(&self, session: &Session<'_>) -> Result<Selection, Error> {
        let (space, principal_id) = if let Some(name) = &self.user {
            let space = self.space.resolve(session).await?;
            let request = ListUsersRequest {
                space_id: space.id.clone(),
                name: name.clone(),
                ..Default::default()
            };
            let user = session.api().users(request).await?.pop();
            let user = user.ok_or_else(|| Error::NoSuchName {
                kind: "user",
                name: name.clone(),
                place: space.to_string(),
            })?;
            (Some(space), user.id)
        } else if let Some(device) = &self.device {
            let space = self.space.named(session).await?;
            let device = Reference::new(Kind::Device, ResourceArgument::Either(device.clone()));
            let device = device.within(space.as_ref().map(|space| space.reference()));
            (space, Box::pin(device.id(session)).await?)
        } else {
            let space = self.space.named(session).await?;
            (space, self.principal_id.clone().unwrap_or_default())
        };
        Ok(Selection {
            search: String::new(),
            space_id: space.map(|space| space.id).unwrap_or_default(),
            principal_id,
            client_id: self.client_id.clone().unwrap_or_default(),
            node: self.node.clone().unwrap_or_default(),
            state: match self.state {
                None => client::State::Unspecified,
                Some(State::Connected) => client::State::Connected,
                Some(State::Offline) => client::State::Offline,
            },
        })
    }
}

impl WhichClient {
    pub(super) async fn find(
        &self,
        session: &Session<'_>,
        purpose: Purpose,
    ) -> Result<ClientKey, Error> {
        let mut selection = self.filter.resolve(session).await?;
        if let Some(given) = &self.given {
            selection.client_id.clone_from(given);
        }
        let Selection {
            space_id,
            principal_id,
            client_id,
            node,
            state,
            ..
        } = &selection;
        let is_named = !principal_id.is_empty() || !client_id.is_empty();
        let is_narrowed = !space_id.is_empty() || !node.is_empty();
        if !is_named && (purpose == Purpose::Change || !is_narrowed) {
            return Err(Error::Usage(
                "select a client by CLIENT_ID, --device or --user; see `mainstay client list`"
                    .into(),
            ));
        }
        let found = selection.list(session, Limit::of(CANDIDATES + 1)).await?;
        let found: Vec<Client> = found.iter().map(fields::typed).collect::<Result<_, _>>()?;
        let is_key = !principal_id.is_empty()
            && !client_id.is_empty()
            && node.is_empty()
            && *state == client::State::Unspecified;
        match found.as_slice() {
            [one] => Ok(ClientKey {
                principal_id: one.principal_id.clone(),
                client_id: one.client_id.clone(),
            }),
            // A node may remember the disconnects of a client that has no session.
            [] if purpose == Purpose::Details && is_key => Ok(ClientKey {
                principal_id: principal_id.clone(),
                client_id: client_id.clone(),
            }),
            [] => Err(Error::NotFound {
                reason: "NOT_FOUND: no connected client and no persistent session matches".into(),
                next_step:
                    "for a client that has left, give its client ID and --user or --device; or see `mainstay client list`, `mainstay user explain NAME` or `mainstay iot device explain DEVICE`".into(),
            }),
            several => Err(ambiguous(session, several)),
        }
    }
}

impl Selection {
    async fn list(
        &self,
        session: &Session<'_>,
        limit: Limit,
    ) -> Result<Vec<DynamicMessage>, Error> {
        // As elsewhere, a resource that is named by its ID may be outside of the default folder.
        let is_named = !self.space_id.is_empty() || !self.principal_id.is_empty();
        let folder = session.settings().folder_if_any().filter(|_| !is_named);
        let request = vec![
            ("folder_id", fields::text(folder.unwrap_or_default())),
            ("space_id", fields::text(&self.space_id)),
            ("principal_id", fields::text(&self.principal_id)),
            ("client_id", fields::text(&self.client_id)),
            ("query", fields::text(&self.search)),
            ("node", fields::text(&self.node)),
            ("state", Value::EnumNumber(self.state.into())),
        ];
        session
            .list(CLIENTS, "ListClients", request, "clients", limit)
            .await
    }
}

fn ambiguous(session: &Session<'_>, clients: &[Client]) -> Error {
    let mut text =
        "several clients match; add the CLIENT_ID, and --device, --user or --principal-id:"
            .to_owned();
    for client in clients.iter().take(CANDIDATES) {
        let mut line = format!("{:?} of the {}", client.client_id, describe::login(client));
        // --user cannot select the anonymous user or the broker's own login.
        if !session.omits_ids()
            || client.principal_kind != "user"
            || client.principal_name.is_empty()
        {
            line += &format!(
                " in {} (--principal-id {})",
                describe::space(client),
                client.principal_id
            );
        }
        text += &format!("\n  {}", escape::text(&line));
    }
    if clients.len() > CANDIDATES {
        text += "\n  and more; see `mainstay client list`";
    }
    Error::Usage(text)
}
