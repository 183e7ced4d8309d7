//! `mainstay user`.

use mainstay_proto::mainstay::v1::{
    CreateUserRequest, DeleteUserRequest, UpdateUserRequest, User, UserSpec, rule::Effect,
};
use prost_reflect::Value as Field;
use prost_types::FieldMask;
use tonic::Code;

use super::{
    Error,
    check::{self, CheckFlags},
    password::{PasswordFlags, Passwords},
    rule::{warn_if_nothing_is_allowed, warn_of_mistakes},
    show,
    user_flags::{DEFAULT_ROLE, UserFlags, WhichUser, describe},
    user_import::{self, ImportFlags},
};
use crate::{
    api::{self, ACCESS},
    iot::{ExplainFlags, Limit, Session, SpaceFlags, text_of},
    output::{Printer, Value, note},
};

#[derive(Debug, clap::Subcommand)]
pub enum UserCommand {
    /// Create a user and print its generated password.
    ///
    /// Without --role and --rule, the user gets the role readwrite. The first user also gets a broker,
    /// unless there is one. Standard output is only the password.
    #[command(after_help = "Examples:
  mainstay user add homeassistant
  mainstay user add dashboard --role readonly
  mainstay user add sensor-17 --read-password --rule 'allow publish sensors/${username}/#'")]
    Add {
        #[command(flatten)]
        which: WhichUser,
        #[command(flatten)]
        settings: UserFlags,
        #[command(flatten)]
        password: PasswordFlags,
    },
    /// List users.
    List {
        #[command(flatten)]
        space: SpaceFlags,
        #[command(flatten)]
        limit: Limit,
    },
    /// Show a user, with the limits that its roles set.
    Get(WhichUser),
    /// Update a user; --role, --rule and --attribute each replace the whole list.
    #[command(
        after_help = "Example:\n  mainstay user update dashboard --clear-roles --rule 'allow read home/#'"
    )]
    Update(UpdateFlags),
    /// Replace a user's password, by default with a generated one, and close the connections that used the old one.
    #[command(after_help = "Example:\n  mainstay user passwd homeassistant --read-password")]
    Passwd {
        #[command(flatten)]
        which: WhichUser,
        #[command(flatten)]
        password: PasswordFlags,
    },
    /// Close a user's connections and refuse new ones.
    Disable(WhichUser),
    /// Allow a disabled user to connect again.
    Enable(WhichUser),
    /// Delete a user and its sessions, and close its connections.
    Delete(WhichUser),
    /// Show whether a user may publish to a topic or read it, and which rule decides; the exit status is 1 if not.
    #[command(
        override_usage = "mainstay user check [OPTIONS] <NAME|--anonymous> <publish|read> <TOPIC>"
    )]
    #[command(
        after_help = "Example:\n  mainstay user check sensor-17 publish sensors/sensor-17/temperature"
    )]
    Check(CheckFlags),
    /// Explain why a user cannot connect or receives nothing, and how to fix it.
    #[command(after_help = "Example:\n  mainstay user explain dashboard --topic home/door")]
    Explain {
        #[command(flatten)]
        which: WhichUser,
        #[command(flatten)]
        explain: ExplainFlags,
    },
    /// Create users from a list of names and passwords, or from a Mosquitto password file.
    ///
    /// New users get the role readwrite by default. Existing users get the new password; --role replaces their
    /// roles, and --rule their rules.
    #[command(after_help = "Example:\n  mainstay user import users.csv --role sensor")]
    Import(ImportFlags),
}

#[derive(Debug, clap::Args)]
pub struct UpdateFlags {
    #[command(flatten)]
    which: WhichUser,
    #[command(flatten)]
    settings: UserFlags,
    /// Remove all roles.
    #[arg(long, conflicts_with = "role")]
    clear_roles: bool,
    /// Remove all of the user's own rules.
    #[arg(long, conflicts_with = "rule")]
    clear_rules: bool,
    /// Remove all attributes.
    #[arg(long, conflicts_with = "attribute")]
    clear_attributes: bool,
    #[command(flatten)]
    password: PasswordFlags,
}

pub(super) async fn run(session: &Session<'_>, command: &UserCommand) -> Result<(), Error> {
    match command {
        UserCommand::Add {
            which,
            settings,
            password,
        } => add(session, which, settings, password).await,
        UserCommand::List { space, limit } => list(session, space, *limit).await,
        UserCommand::Get(which) => {
            let user = which.fetch_to_show(session).await?;
            show::one(session, &user, &user.rules)
        }
        UserCommand::Update(flags) => update(session, flags).await,
        UserCommand::Passwd { which, password } => passwd(session, which, password).await,
        UserCommand::Disable(which) => set_disabled(session, which, true).await,
        UserCommand::Enable(which) => set_disabled(session, which, false).await,
        UserCommand::Delete(which) => {
            let (space, user) = which.fetch(session).await?;
            let what = format!("{} from {space}", describe(&user));
            let request = DeleteUserRequest { user_id: user.id };
            session
                .api()
                .change::<()>(ACCESS, "DeleteUser", &request)
                .await?;
            show::deleted(session.printer(), &what)
        }
        UserCommand::Check(flags) => check::run(session, flags).await,
        UserCommand::Explain { which, explain } => {
            let (_, user) = which.fetch(session).await?;
            Ok(explain.run(session, user.id).await?)
        }
        UserCommand::Import(flags) => user_import::run(session, flags).await,
    }
}

async fn add(
    session: &Session<'_>,
    which: &WhichUser,
    settings: &UserFlags,
    password: &PasswordFlags,
) -> Result<(), Error> {
    let passwords = match password.chosen()? {
        Some(chosen) => chosen,
        None if which.anonymous => Passwords::default(),
        None => Passwords::generate()?,
    };
    let space = which.space.resolve_or_create(session).await?;
    warn_of_mistakes(&settings.permissions.rule, &space);
    // Before the change, so that no call can fail between it and printing the password.
    let routes = space.routes(session).await?;
    let request = CreateUserRequest {
        space_id: space.id.clone(),
        user: Some(UserSpec {
            name: which.name.clone().unwrap_or_default(),
            anonymous: which.anonymous,
            roles: settings.permissions.roles_of_new_user(),
            passwords: passwords.list.clone(),
            ..spec(settings)
        }),
    };
    let user: User = match session.api().change(ACCESS, "CreateUser", &request).await {
        Err(error) if error.code() == Some(Code::AlreadyExists) => {
            let next_step =
                "change an existing user with `mainstay user update` or `mainstay user passwd`";
            // The server's message has the ID of the name's owner, which in a registry may be a device.
            let reason = match &which.name {
                Some(name) if session.omits_ids() => {
                    format!("ALREADY_EXISTS: the user {name:?} exists")
                }
                _ => error.to_string(),
            };
            return Err(Error::refused(reason, next_step));
        }
        created => created?,
    };
    let roles = match user.roles.as_slice() {
        [] => String::new(),
        [role] => format!(" with the role {role}"),
        roles => format!(" with the roles {}", roles.join(", ")),
    };
    let place = match session.omits_ids() {
        true => String::new(),
        false => format!(" in {space}"),
    };
    note(&format!("created {}{place}{roles}", describe(&user)));
    warn_if_nothing_is_allowed(&user.rules, &user.roles);
    let mut value = show::value(session.printer(), &user)?;
    if !which.anonymous {
        let username = space.login_prefix(&routes, &user.name) + &user.name;
        show::set_field(&mut value, "username", username.into());
    } else if !routes.iter().any(|route| route.allow_anonymous) {
        note(&format!(
            "note: anonymous clients are refused until a route allows them: mainstay route set --default {} \
             --allow-anonymous",
            space.flag()
        ));
    }
    print_with_password(session.printer(), value, &passwords)
}

async fn list(session: &Session<'_>, space: &SpaceFlags, limit: Limit) -> Result<(), Error> {
    const HEADERS: [&str; 6] = [
        "NAME",
        "STATUS",
        "ROLES",
        "RULES",
        "PASSWORD",
        "DESCRIPTION",
    ];
    let request = vec![("space_id", Field::String(space.resolve(session).await?.id))];
    let mut users = session
        .list(ACCESS, "ListUsers", request, "users", limit)
        .await?;
    users.sort_by_cached_key(|user| text_of(user, "name"));
    Ok(session.print_rows(users, limit, &HEADERS, |user| {
        let user: User = api::typed(user)?;
        let name = if user.name.is_empty() {
            "(anonymous)"
        } else {
            &user.name
        };
        Ok(vec![
            name.to_owned(),
            if user.disabled { "DISABLED" } else { "ACTIVE" }.to_owned(),
            user.roles.join(", "),
            show::rules_cell(&user.rules),
            if user.passwords.is_empty() {
                "no"
            } else {
                "yes"
            }
            .to_owned(),
            user.description,
        ])
    })?)
}

async fn update(session: &Session<'_>, flags: &UpdateFlags) -> Result<(), Error> {
    let passwords = flags.password.chosen()?;
    let mut spec = spec(&flags.settings);
    let changed = [
        ("description", flags.settings.description.is_some()),
        ("rules", flags.clear_rules || !spec.rules.is_empty()),
        ("roles", flags.clear_roles || !spec.roles.is_empty()),
        (
            "attributes",
            flags.clear_attributes || !spec.attributes.is_empty(),
        ),
        ("passwords", passwords.is_some()),
    ];
    let paths: Vec<&str> = changed
        .into_iter()
        .filter_map(|(path, is_changed)| is_changed.then_some(path))
        .collect();
    if paths.is_empty() {
        return Err(Error::Usage(
            "nothing to change: use --role, --rule, --attribute, --description, a --clear option or a password option".into(),
        ));
    }
    let passwords = passwords.unwrap_or_default();
    spec.passwords.clone_from(&passwords.list);
    let only_allows =
        !spec.rules.is_empty() && spec.rules.iter().all(|rule| rule.effect() == Effect::Allow);
    let user = change(session, &flags.which, &paths, spec).await?;
    if paths.contains(&"rules") || paths.contains(&"roles") {
        warn_if_nothing_is_allowed(&user.rules, &user.roles);
    }
    if only_allows && user.roles.iter().any(|role| role == DEFAULT_ROLE) {
        note(&format!(
            "note: the role {DEFAULT_ROLE} still allows all other topics; remove it with --clear-roles"
        ));
    }
    if passwords.generated.is_none() {
        return show::one(session, &user, &user.rules);
    }
    print_with_password(
        session.printer(),
        show::value(session.printer(), &user)?,
        &passwords,
    )
}

async fn passwd(
    session: &Session<'_>,
    which: &WhichUser,
    password: &PasswordFlags,
) -> Result<(), Error> {
    let passwords = password.chosen()?.map_or_else(Passwords::generate, Ok)?;
    let spec = UserSpec {
        passwords: passwords.list.clone(),
        ..Default::default()
    };
    let user = change(session, which, &["passwords"], spec).await?;
    let verb = if passwords.list.is_empty() {
        "removed"
    } else {
        "replaced"
    };
    note(&format!("{verb} the password of {}", describe(&user)));
    print_with_password(
        session.printer(),
        show::value(session.printer(), &user)?,
        &passwords,
    )
}

async fn set_disabled(
    session: &Session<'_>,
    which: &WhichUser,
    disabled: bool,
) -> Result<(), Error> {
    let spec = UserSpec {
        disabled,
        ..Default::default()
    };
    let user = change(session, which, &["disabled"], spec).await?;
    let verb = if disabled { "disabled" } else { "enabled" };
    let value = show::value(session.printer(), &user)?;
    show::result(
        session.printer(),
        &value,
        &format!("{verb} {}", describe(&user)),
    )
}

async fn change(
    session: &Session<'_>,
    which: &WhichUser,
    paths: &[&str],
    spec: UserSpec,
) -> Result<User, Error> {
    let paths = paths.iter().map(|path| (*path).to_owned()).collect();
    let (space, user) = which.fetch(session).await?;
    warn_of_mistakes(&spec.rules, &space);
    let request = UpdateUserRequest {
        user_id: user.id,
        update_mask: Some(FieldMask { paths }),
        user: Some(spec),
        keep_password_ids: Vec::new(),
    };
    Ok(session.api().change(ACCESS, "UpdateUser", &request).await?)
}

fn spec(settings: &UserFlags) -> UserSpec {
    UserSpec {
        description: settings.description.clone().unwrap_or_default(),
        rules: settings.permissions.rule.clone(),
        roles: settings.permissions.role.clone(),
        attributes: settings.attribute.iter().cloned().collect(),
        ..Default::default()
    }
}

/// As text, only a generated password is printed, so that `$(…)` captures it.
fn print_with_password(
    printer: &Printer,
    mut user: Value,
    passwords: &Passwords,
) -> Result<(), Error> {
    match &passwords.generated {
        Some(password) if printer.is_text() => {
            note("its password, which is shown only once:");
            Ok(printer.line(&user, password.reveal())?)
        }
        Some(password) => {
            show::set_field(&mut user, "password", password.reveal().into());
            Ok(printer.one(&user)?)
        }
        None if printer.is_text() => Ok(()),
        None => Ok(printer.one(&user)?),
    }
}
