//! The flags that select a user and give it permissions.

use mainstay_proto::mainstay::v1::{ListUsersRequest, Rule, User};

use super::{Error, parse_rule};
use crate::iot::{Session, Space, SpaceFlags};

/// The role of a new user that is given neither roles nor rules.
pub(crate) const DEFAULT_ROLE: &str = "readwrite";

#[derive(Clone, Debug, clap::Args)]
pub struct WhichUser {
    /// MQTT user name.
    #[arg(required_unless_present = "anonymous", value_parser = user_name)]
    pub(super) name: Option<String>,
    /// Instead of NAME: the user of clients that send no credentials.
    #[arg(long, conflicts_with = "name")]
    pub(super) anonymous: bool,
    #[command(flatten)]
    pub(super) space: SpaceFlags,
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct PermissionFlags {
    /// Role, such as readonly or readwrite; can be repeated.
    #[arg(long, value_name = "ROLE")]
    pub(super) role: Vec<String>,
    /// Rule as 'allow|deny publish|read|all FILTER' or 'allow|deny join GROUP'; can be repeated. The first match decides, and roles come last.
    #[arg(long, value_name = "RULE", value_parser = parse_rule)]
    pub(super) rule: Vec<Rule>,
}

#[derive(Clone, Debug, clap::Args)]
pub struct UserFlags {
    #[command(flatten)]
    pub(super) permissions: PermissionFlags,
    /// Value of the placeholder ${attr.NAME} in rules; can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = attribute)]
    pub(super) attribute: Vec<(String, String)>,
    /// Description.
    #[arg(long)]
    pub(super) description: Option<String>,
}

impl WhichUser {
    pub(super) async fn fetch(&self, session: &Session<'_>) -> Result<(Space, User), Error> {
        let space = self.space.resolve(session).await?;
        let user = find(session, &space, self.name.as_deref()).await?;
        Ok((space, user))
    }

    /// Also with what the user's last login granted, so not for an update.
    pub(super) async fn fetch_to_show(&self, session: &Session<'_>) -> Result<User, Error> {
        let space = self.space.resolve(session).await?;
        let request = ListUsersRequest {
            with_last_login: true,
            ..request_for(&space, self.name.as_deref())
        };
        only_user(session, &space, request).await
    }
}

impl PermissionFlags {
    pub(super) fn is_empty(&self) -> bool {
        self.role.is_empty() && self.rule.is_empty()
    }

    pub(super) fn roles_of_new_user(&self) -> Vec<String> {
        if self.is_empty() {
            return vec![DEFAULT_ROLE.to_owned()];
        }
        self.role.clone()
    }
}

/// The user with this name, or the anonymous user.
pub(super) async fn find(
    session: &Session<'_>,
    space: &Space,
    name: Option<&str>,
) -> Result<User, Error> {
    only_user(session, space, request_for(space, name)).await
}

fn request_for(space: &Space, name: Option<&str>) -> ListUsersRequest {
    ListUsersRequest {
        space_id: space.id.clone(),
        name: name.unwrap_or_default().to_owned(),
        anonymous: name.is_none(),
        ..Default::default()
    }
}

async fn only_user(
    session: &Session<'_>,
    space: &Space,
    request: ListUsersRequest,
) -> Result<User, Error> {
    let user = if request.anonymous {
        "anonymous user".to_owned()
    } else {
        format!("user {:?}", request.name)
    };
    session.api().users(request).await?.pop().ok_or_else(|| {
        Error::refused(
            format!("NOT_FOUND: {space} has no {user}"),
            format!("see `mainstay user list {}`, and `mainstay client refusals` for a refused first login", space.flag()),
        )
    })
}

/// A user in a sentence.
pub(super) fn describe(user: &User) -> String {
    match user.name.as_str() {
        "" => "the anonymous user".to_owned(),
        name => format!("the user {name}"),
    }
}

/// An empty name would match every user in `ListUsers`.
pub(super) fn user_name(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Err("the user name is empty; for clients without one, use --anonymous".to_owned());
    }
    Ok(text.to_owned())
}

pub(super) fn attribute(text: &str) -> Result<(String, String), String> {
    let (name, value) = text
        .split_once('=')
        .ok_or("expected a name, = and a value, such as site=berlin")?;
    Ok((name.to_owned(), value.to_owned()))
}
