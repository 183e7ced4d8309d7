//! `mainstay user import`.

use std::{collections::BTreeMap, path::PathBuf};

use mainstay_proto::mainstay::v1::{ImportUsersRequest, ListUsersRequest, User, UserSpec};

use super::{
    Error,
    rule::warn_of_mistakes,
    show,
    user_flags::{DEFAULT_ROLE, PermissionFlags},
};
use crate::{
    fleet,
    iot::{Session, SpaceFlags},
    output::{Value, note},
};

#[derive(Debug, clap::Args)]
pub struct ImportFlags {
    /// NAME,PASSWORD lines, a table saved from a spreadsheet, or a Mosquitto password file.
    file: PathBuf,
    #[command(flatten)]
    space: SpaceFlags,
    #[command(flatten)]
    permissions: PermissionFlags,
}

pub(super) async fn run(session: &Session<'_>, flags: &ImportFlags) -> Result<(), Error> {
    let listed = fleet::read_user_list(&flags.file)?;
    if listed.is_empty() {
        let file = flags.file.display();
        return Err(Error::refused(
            format!("{file} has no users"),
            "expected NAME,PASSWORD lines",
        ));
    }
    let space = flags.space.resolve_or_create(session).await?;
    warn_of_mistakes(&flags.permissions.rule, &space);
    let all = ListUsersRequest {
        space_id: space.id.clone(),
        ..Default::default()
    };
    let present = session.api().users(all).await?.into_iter();
    let mut present: BTreeMap<String, User> =
        present.map(|user| (user.name.clone(), user)).collect();
    let users = listed.into_iter().map(|(name, passwords)| UserSpec {
        passwords,
        ..settings(present.remove(&name), name, &flags.permissions)
    });
    let request = ImportUsersRequest {
        space_id: space.id.clone(),
        users: users.collect(),
        ..Default::default()
    };
    if request.users.len() > 1 {
        note(&format!(
            "importing {} users into {space}",
            request.users.len()
        ));
    }
    let response = session.api().import_users(&request).await?;
    let has_default_role = |user: &UserSpec| user.roles.iter().any(|role| role == DEFAULT_ROLE);
    if !flags.permissions.rule.is_empty()
        && flags.permissions.role.is_empty()
        && request.users.iter().any(has_default_role)
    {
        note(&format!(
            "note: existing users keep the role {DEFAULT_ROLE}, which allows all other topics; replace it with --role"
        ));
    }
    space.login_prefix(&space.routes(session).await?, "NAME");
    let counts = [
        ("created", response.created),
        ("updated", response.updated),
        ("unchanged", response.unchanged),
    ];
    let line = counts
        .map(|(what, count)| format!("{count} {what}"))
        .join(", ");
    let fields = counts.map(|(what, count)| (what.to_owned(), Value::Number(count.into())));
    show::result(
        session.printer(),
        &Value::Map(fields.into()),
        &format!("users: {line}"),
    )
}

/// `ImportUsers` replaces a user, so a password list must repeat what it does not change. It keeps a user disabled.
fn settings(present: Option<User>, name: String, permissions: &PermissionFlags) -> UserSpec {
    let roles = match &present {
        Some(user) if permissions.role.is_empty() => user.roles.clone(),
        _ => permissions.roles_of_new_user(),
    };
    let rules = match &present {
        Some(user) if permissions.rule.is_empty() => user.rules.clone(),
        _ => permissions.rule.clone(),
    };
    let present = present.unwrap_or_default();
    UserSpec {
        name,
        description: present.description,
        rules,
        roles,
        attributes: present.attributes,
        ..Default::default()
    }
}
