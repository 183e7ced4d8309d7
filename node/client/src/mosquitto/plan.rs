//! What Mosquitto's files amount to in one broker: users, the rules of a role, an issuer and listeners. It calls no server.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use mainstay_files::ca_limits;
use mainstay_proto::mainstay::v1::{NewPassword, Rule, UserSpec, rule::Effect};

use super::{
    Options,
    acl_file::Acl,
    authority::Authority,
    config::{self, Listener},
    diagnostics::{Diagnostics, abridge},
    password_file,
    paths::{cannot_read, canonical},
    source::{Setting, Source},
};

/// The name of the role and of the issuer.
pub(super) const NAME: &str = "mosquitto";
/// By this a later import recognizes what an earlier one created.
pub(super) const DESCRIPTION: &str = "Imported from Mosquitto";

#[derive(Debug)]
pub(super) struct Plan {
    /// By name; the anonymous user has the empty one.
    pub(super) users: BTreeMap<String, UserSpec>,
    pub(super) patterns: Vec<Rule>,
    pub(super) authority: Option<Authority>,
    /// The node's listeners that get the anonymous user.
    pub(super) anonymous_on: Vec<String>,
    /// Without one, Mosquitto accepts any user name and password where it accepts anonymous clients.
    pub(super) has_password_file: bool,
    pub(super) listeners: Vec<Listener>,
    /// The server certificates.
    pub(super) certfiles: Vec<PathBuf>,
    has_acl_file: bool,
}

impl Plan {
    /// # Errors
    /// The main file cannot be read. Everything else is in `diagnostics`.
    pub(super) fn read(
        path: &Path,
        options: &Options,
        diagnostics: &mut Diagnostics,
    ) -> io::Result<Self> {
        let all_listeners = config::read(path, options.root.as_deref(), diagnostics)?;
        let certfiles = all_listeners
            .iter()
            .filter_map(|listener| listener.socket.certfile.as_ref());
        let certfiles = certfiles.map(|file| file.value.clone()).collect();
        let authority = authority(&all_listeners, diagnostics);
        let acl_file = acl_file(&all_listeners, diagnostics);
        let acl = match acl_file {
            Some(file) => {
                open("acl_file", file, diagnostics).map(|source| Acl::parse(&source, diagnostics))
            }
            None => Some(Acl::allow_all()),
        };
        let mut acl = acl.unwrap_or_default();
        // Mosquitto reads neither name nor password on a listener that takes the name from the certificate.
        let listeners: Vec<_> = all_listeners
            .iter()
            .filter(|listener| listener.use_identity.is_none())
            .collect();
        let password_file = password_file(&listeners, diagnostics);
        let source = password_file.and_then(|file| open("password_file", file, diagnostics));
        let passwords = source.map(|source| password_file::parse(&source, diagnostics));
        let has_names = password_file.is_some() || authority.is_some();
        let mut anonymous_on = options.anonymous_on.clone();
        let has_anonymous = allows_anonymous(path, &listeners, &anonymous_on, diagnostics);
        if !has_names && anonymous_on.is_empty() {
            anonymous_on = open_listeners(&listeners);
        }
        // An earlier problem, such as a plugin, explains why there are no users.
        if !has_names && diagnostics.problems.is_empty() {
            check_without_names(path, &acl, &anonymous_on, diagnostics);
        }

        let mut plan = Self {
            users: BTreeMap::new(),
            patterns: acl.patterns,
            authority,
            anonymous_on,
            has_password_file: password_file.is_some(),
            listeners: all_listeners.clone(),
            certfiles,
            has_acl_file: acl_file.is_some(),
        };
        for (name, password) in passwords.unwrap_or_default() {
            let rules = acl.users.remove(&name).unwrap_or_default();
            plan.add(name, rules, Some(password));
        }
        if plan.authority.is_some() {
            for (name, rules) in acl.users {
                plan.add(name, rules, None);
            }
        } else if let Some(file) =
            acl_file.filter(|_| password_file.is_some() && !acl.users.is_empty())
        {
            let names = abridge(&Vec::from_iter(acl.users.keys()));
            diagnostics.note(
                file.value.display(),
                format!("users without a password are skipped: {names}"),
            );
        }
        if has_anonymous {
            plan.add(String::new(), acl.anonymous, None);
        }
        if let Some(file) = acl_file {
            plan.check_slashes(&file.value, diagnostics);
        }
        Ok(plan)
    }

    /// Mosquitto before 2.1 lets `%u` span levels, and Mainstay skips such a rule. The imported broker acknowledges denied
    /// publishes, so a user that relies on the pattern would lose its messages without notice.
    fn check_slashes(&self, acl_file: &Path, diagnostics: &mut Diagnostics) {
        let allows_by_name =
            |rule: &&Rule| rule.effect() == Effect::Allow && rule.filter.contains("${username}");
        let Some(pattern) = self.patterns.iter().find(allows_by_name) else {
            return;
        };
        let users = self
            .users
            .values()
            .filter(|user| user.name.contains('/') && !user.roles.is_empty());
        let (without_rules, with_rules): (Vec<_>, Vec<_>) =
            users.partition(|user| user.rules.is_empty());
        let text = |users: &[&UserSpec]| {
            let names = abridge(&Vec::from_iter(users.iter().map(|user| &user.name)));
            format!(
                "patterns with %u, such as {:?}, allow nothing to a name with /: {names}",
                pattern.filter.replace("${username}", "%u")
            )
        };
        if !with_rules.is_empty() {
            diagnostics.warning(acl_file.display(), text(&with_rules));
        }
        if !without_rules.is_empty() {
            let text = format!(
                "{}; give each its topics in a `user` section",
                text(&without_rules)
            );
            diagnostics.problem(acl_file.display(), text);
        }
    }

    fn add(&mut self, name: String, rules: Vec<Rule>, password: Option<NewPassword>) {
        let user = UserSpec {
            rules,
            passwords: Vec::from_iter(password),
            ..self.unlisted_user(&name)
        };
        self.users.insert(name, user);
    }

    /// What Mosquitto grants a name that is in neither file: no password login, and only the patterns.
    pub(super) fn unlisted_user(&self, name: &str) -> UserSpec {
        // Mosquitto applies no pattern to a user with a wildcard in its name.
        let has_role = !(self.has_acl_file && name.contains(['+', '#']));
        UserSpec {
            name: name.to_owned(),
            anonymous: name.is_empty(),
            description: DESCRIPTION.to_owned(),
            roles: Vec::from_iter(has_role.then(|| NAME.to_owned())),
            ..UserSpec::default()
        }
    }
}

fn open(name: &str, file: &Setting<PathBuf>, diagnostics: &mut Diagnostics) -> Option<Source> {
    let path = file.value.display();
    match Source::read(&file.value) {
        Ok(source) => {
            diagnostics.note(name, format!("read {path}"));
            Some(source)
        }
        Err(error) => {
            diagnostics.problem(
                &file.place,
                format!("{name}: {}", cannot_read(&file.value, error)),
            );
            None
        }
    }
}

fn authority(listeners: &[Listener], diagnostics: &mut Diagnostics) -> Option<Authority> {
    let mut first: Option<(Authority, &Listener)> = None;
    for listener in listeners {
        match (Authority::read(listener), &first) {
            (Err(problem), _) => diagnostics.problems.push(problem),
            (Ok(Some(found)), None) => first = Some((found, listener)),
            (Ok(Some(found)), Some((known, other))) if found != *known => {
                differs("cafile or crlfile", listener, other, diagnostics);
            }
            (Ok(_), _) => {}
        }
    }
    let (authority, _) = first?;
    for warning in ca_limits::warnings_of_pem(&authority.trust.certificates) {
        diagnostics.warning("cafile and capath", warning);
    }
    Some(authority)
}

fn acl_file<'a>(
    listeners: &'a [Listener],
    diagnostics: &mut Diagnostics,
) -> Option<&'a Setting<PathBuf>> {
    let (first, others) = listeners.split_first()?;
    let file = first.security.acl_file.as_ref();
    for listener in others {
        if listener.security.acl_file.as_ref().map(canonical) != file.map(canonical) {
            differs("acl_file", listener, first, diagnostics);
        }
    }
    file
}

fn password_file<'a>(
    listeners: &[&'a Listener],
    diagnostics: &mut Diagnostics,
) -> Option<&'a Setting<PathBuf>> {
    let first = *listeners
        .iter()
        .find(|listener| listener.security.password_file.is_some())?;
    let file = first.security.password_file.as_ref();
    for listener in listeners {
        let own = listener.security.password_file.as_ref();
        // A listener that accepts everybody also accepts the users of the file.
        if let Some(place) = listener.anonymous_setting().filter(|_| own.is_none()) {
            let text = "without a password_file this listener accepts any user name and password; since another has one, \
                        Mainstay accepts only its users, and anonymous clients must send neither";
            diagnostics.warning(place, text);
        } else if own.map(canonical) != file.map(canonical) {
            differs("password_file", listener, first, diagnostics);
        }
    }
    file
}

fn differs(setting: &str, listener: &Listener, other: &Listener, diagnostics: &mut Diagnostics) {
    // Only a sole listener has no place.
    if let (Some(place), Some(other)) = (&listener.place, &other.place) {
        let text = format!(
            "the {setting} of this listener differs from that of the listener at {other}, which has no equivalent: \
             a broker has the same users and rules on all listeners"
        );
        diagnostics.problem(place, text);
    }
}

fn allows_anonymous(
    path: &Path,
    listeners: &[&Listener],
    anonymous_on: &[String],
    diagnostics: &mut Diagnostics,
) -> bool {
    let is_explicit = listeners
        .iter()
        .any(|listener| listener.anonymous_setting().is_some());
    // The default is true in 1.x without a password file, and in 2.x without a listener. The flag decides then.
    let may_be_default = listeners.iter().any(
        |Listener {
             security, place, ..
         }| {
            security.allow_anonymous.is_none()
                && (security.password_file.is_none() || place.is_none())
        },
    );
    let is_requested = !anonymous_on.is_empty();
    if is_requested && !is_explicit && !may_be_default {
        let text = "--anonymous-on is given, but this configuration refuses anonymous clients";
        diagnostics.problem(path.display(), text);
    }
    is_explicit || is_requested
}

/// The node's listeners that are like one that Mosquitto opens to everybody on all addresses.
fn open_listeners(listeners: &[&Listener]) -> Vec<String> {
    let open = listeners
        .iter()
        .filter(|listener| listener.anonymous_setting().is_some() && listener.socket.is_public());
    let names = BTreeSet::from_iter(open.map(|listener| listener.socket.listener_name()));
    names.into_iter().map(str::to_owned).collect()
}

/// Checks a configuration that authenticates nobody.
fn check_without_names(
    path: &Path,
    acl: &Acl,
    anonymous_on: &[String],
    diagnostics: &mut Diagnostics,
) {
    if let Some(place) = &acl.first_name {
        let text = "rules for user names have no equivalent without a password_file: Mainstay does not accept unverified names";
        diagnostics.problem(place, text);
    } else if anonymous_on.is_empty() {
        let text = "there is no password_file, and no listener on all addresses with allow_anonymous true; \
                    to accept any client that reaches the node, add --anonymous-on mqtt";
        diagnostics.problem(path.display(), text);
    }
}
