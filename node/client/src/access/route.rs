//! `mainstay route`.

use std::collections::BTreeMap;

use clap::builder::NonEmptyStringValueParser;
use mainstay_proto::mainstay::v1::{
    DeleteRouteRequest, ListUsersRequest, ListUsersResponse, Route, SetRouteRequest,
};
use tonic::Code;

use super::{
    Error,
    changes::{self, Changes},
    show,
};
use crate::{
    api::ACCESS,
    iot::{Session, Space, SpaceFlags},
    output::note,
};

#[derive(Debug, clap::Subcommand)]
pub enum RouteCommand {
    /// Create or change a route to the space of --broker or --registry; needs an admin of all folders.
    ///
    /// A connection uses the route of its TLS server name, else that of its listener, else the default route. A route keeps the
    /// options that are not given, unless it moves to another space.
    #[command(after_help = "Examples:
  mainstay route set --default --broker home
  mainstay route set --listener mqtt --broker home --allow-anonymous
  mainstay route set --server-name plant.example.org --registry sensors")]
    Set(SetFlags),
    /// List routes.
    List,
    /// Delete a route; needs an admin of all folders.
    Delete(RouteKey),
}

#[derive(Debug, clap::Args)]
pub struct SetFlags {
    #[command(flatten)]
    key: RouteKey,
    #[command(flatten)]
    space: SpaceFlags,
    /// Connect clients without credentials as the anonymous user; see `user add --anonymous`.
    #[arg(long)]
    allow_anonymous: bool,
    /// Also connect clients with an unknown user name as the anonymous user, like Mosquitto without a password file.
    ///
    /// A known user still needs its password.
    #[arg(long)]
    allow_any_login: bool,
    /// Turn off these options; separated by commas. allow-anonymous turns off both.
    #[arg(long, value_name = "OPTION,…", value_delimiter = ',', value_parser = ["allow-anonymous", "allow-any-login"])]
    clear: Vec<String>,
}

// An empty value would mean the default route.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub struct RouteKey {
    /// The route of connections that no other route matches.
    #[arg(long)]
    default: bool,
    /// The route of a listener: mqtt, mqtts, ws or wss.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    listener: Option<String>,
    /// The route of a TLS server name (SNI).
    #[arg(long, value_name = "HOST", value_parser = NonEmptyStringValueParser::new())]
    server_name: Option<String>,
}

pub(super) async fn run(session: &Session<'_>, command: &RouteCommand) -> Result<(), Error> {
    match command {
        RouteCommand::Set(flags) => set(session, flags).await,
        RouteCommand::List => list(session).await,
        RouteCommand::Delete(key) => {
            let request = DeleteRouteRequest {
                server_name: key.server_name.clone().unwrap_or_default(),
                listener: key.listener.clone().unwrap_or_default(),
            };
            match session
                .api()
                .change::<()>(ACCESS, "DeleteRoute", &request)
                .await
            {
                Err(error) if error.code() == Some(Code::NotFound) => {
                    return Err(Error::refused(error, "see `mainstay route list`"));
                }
                deleted => deleted?,
            }
            let key = key_text(&request.server_name, &request.listener);
            show::deleted(session.printer(), &format!("the route ({key})"))
        }
    }
}

/// The present target, or the only broker. The default route's target could move a listener to another tenant unasked.
async fn implied_target(session: &Session<'_>, present: Option<&Route>) -> Result<Space, Error> {
    let space = match present {
        Some(route) => Some(Box::pin(Space::with_id(session, &route.space_id)).await?),
        None => Space::only_broker(session).await?,
    };
    space.ok_or_else(|| {
        Error::Usage("select the target of a new route with --broker or --registry".into())
    })
}

impl SetFlags {
    /// `present` is the route, if it leads to `space` already.
    fn request(&self, space: &Space, present: Option<&Route>) -> Result<SetRouteRequest, Error> {
        let mut request = SetRouteRequest {
            server_name: self.key.server_name.clone().unwrap_or_default(),
            listener: self.key.listener.clone().unwrap_or_default(),
            space_id: space.id.clone(),
            allow_anonymous: present.is_some_and(|route| route.allow_anonymous),
            allow_any_login: present.is_some_and(|route| route.allow_any_login),
            update_mask: None,
        };
        let mut changes = Changes::new(&self.clear);
        changes.add_path("space_id");
        changes.set(
            ("allow-anonymous", "allow_anonymous"),
            &mut request.allow_anonymous,
            changes::switch(self.allow_anonymous || self.allow_any_login),
        )?;
        request.allow_any_login &= request.allow_anonymous;
        changes.set(
            ("allow-any-login", "allow_any_login"),
            &mut request.allow_any_login,
            changes::switch(self.allow_any_login),
        )?;
        request.update_mask = Some(changes.into_mask()?);
        Ok(request)
    }
}

async fn set(session: &Session<'_>, flags: &SetFlags) -> Result<(), Error> {
    let (key, named) = (&flags.key, flags.space.named(session).await?);
    let before = session.api().routes().await?;
    let present = before.iter().find(|route| {
        route.listener == key.listener.as_deref().unwrap_or_default()
            && route.server_name
                == key
                    .server_name
                    .as_deref()
                    .unwrap_or_default()
                    .trim_end_matches('.')
                    .to_ascii_lowercase()
    });
    let space = match named {
        Some(named) => named,
        None => implied_target(session, present).await?,
    };
    session.check_single_broker().await?;
    let request = flags.request(&space, present.filter(|route| route.space_id == space.id))?;
    let route: Route = session.api().change(ACCESS, "SetRoute", &request).await?;
    // A node of 0.3 ignores the field.
    if flags.allow_any_login && !route.allow_any_login {
        let problem = "the route is set without --allow-any-login, which this node does not support; upgrade all nodes";
        return Err(Error::Usage(problem.into()));
    }
    let key = key_text(&route.server_name, &route.listener);
    let value = show::value(session.printer(), &route)?;
    show::result(
        session.printer(),
        &value,
        &format!("set the route ({key}) to {space}"),
    )?;
    if let Some(old) = displaced(&before, &route) {
        warn_of_lockout(session, &old.space_id).await?;
    }
    let anonymous = ListUsersRequest {
        space_id: space.id.clone(),
        anonymous: true,
        ..Default::default()
    };
    if route.allow_anonymous && session.api().users(anonymous).await?.is_empty() {
        note(&format!(
            "note: anonymous clients are refused until their user exists: mainstay user add --anonymous {} --role readonly",
            space.flag()
        ));
    }
    Ok(())
}

/// The route to another space that the connections of `new` have used so far.
fn displaced<'a>(before: &'a [Route], new: &Route) -> Option<&'a Route> {
    let find = |server_name: &str, listener: &str| {
        before
            .iter()
            .find(|route| route.server_name == server_name && route.listener == listener)
    };
    let listener = if new.server_name.is_empty() {
        ""
    } else {
        "mqtts"
    };
    find(&new.server_name, &new.listener)
        .or_else(|| find("", listener))
        .or_else(|| find("", ""))
        .filter(|old| old.space_id != new.space_id)
}

async fn warn_of_lockout(session: &Session<'_>, space_id: &str) -> Result<(), Error> {
    let request = ListUsersRequest {
        space_id: space_id.to_owned(),
        page_size: 1,
        ..Default::default()
    };
    let page: ListUsersResponse = session.api().query(ACCESS, "ListUsers", &request).await?;
    if !page.users.is_empty() {
        let space = Box::pin(Space::with_id(session, space_id)).await?;
        note(&format!(
            "warning: these connections led to {space}; its users are now refused there unless they log in as {space_id}/NAME"
        ));
    }
    Ok(())
}

async fn list(session: &Session<'_>) -> Result<(), Error> {
    let routes = session.api().routes().await?;
    let mut labels = BTreeMap::new();
    for route in routes.iter().filter(|_| session.printer().is_text()) {
        if !labels.contains_key(&route.space_id) {
            let space = Space::with_id(session, &route.space_id).await?;
            labels.insert(&route.space_id, space.label());
        }
    }
    show::list(
        session.printer(),
        &routes,
        ["ROUTE", "TARGET", "ID", "ANONYMOUS"],
        |route| {
            [
                key_text(&route.server_name, &route.listener),
                labels.get(&route.space_id).cloned().unwrap_or_default(),
                route.space_id.clone(),
                match (route.allow_anonymous, route.allow_any_login) {
                    (_, true) => "any login",
                    (true, false) => "allowed",
                    (false, false) => "refused",
                }
                .to_owned(),
            ]
        },
    )
}

fn key_text(server_name: &str, listener: &str) -> String {
    match (server_name, listener) {
        ("", "") => "default".to_owned(),
        ("", listener) => format!("listener {listener}"),
        (server_name, _) => format!("server name {server_name}"),
    }
}
