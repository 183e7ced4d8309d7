//! `mainstay user import`.

use std::{collections::BTreeMap, path::PathBuf};

use mainstay_proto::mainstay::v1::{ImportUsersRequest, ListUsersRequest, UserSpec};

use super::{
    Error,
    rule::{warn_if_nothing_is_allowed, warn_of_mistakes},
    show,
    user_flags::{DEFAULT_ROLE, PermissionFlags},
};
use crate::{
    fleet,
    iot::{Session, SpaceFlags},
    output::note,
    record,
};

#[derive(Debug, clap::Args)]
pub struct ImportFlags {
    /// A CSV file with a header such as name,password, or a Mosquitto password file.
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
            "expected NAME,PASSWORD lines below the header",
        ));
    }
    let space = flags.space.resolve_or_create(session).await?;
    warn_of_mistakes(&flags.permissions.rule, &space);
    warn_if_nothing_is_allowed(&flags.permissions.rule, &flags.permissions.role);
    let all = ListUsersRequest {
        space_id: space.id.clone(),
        ..Default::default()
    };
    let present = session.api().users(all).await?.into_iter();
    let present = present.map(|user| (user.name.clone(), fleet::user_spec(user)));
    let present = BTreeMap::from_iter(present);
    let policy = fleet::OnConflict::Update {
        roles: !flags.permissions.role.is_empty(),
        rules: !flags.permissions.rule.is_empty(),
    };
    let users = listed.into_iter().map(|listed| {
        let mut user = UserSpec {
            roles: flags.permissions.roles_of_new_user(),
            rules: flags.permissions.rule.clone(),
            ..listed
        };
        if let Some(existing) = present.get(&user.name) {
            policy.compare(&mut user, existing);
        }
        user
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
    let value = record!(response => created, updated, unchanged);
    let line = format!(
        "users: {} created, {} updated, {} unchanged",
        response.created, response.updated, response.unchanged
    );
    show::result(session.printer(), &value, &line)
}
