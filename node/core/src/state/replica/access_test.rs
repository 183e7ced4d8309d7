//! Users, roles, issuers and routes in the replicated state.

use std::collections::BTreeMap;

use super::{testing::*, *};
use crate::{
    ids::{Actor, ClientId, Incarnation, Principal, SessionKey},
    limits::{DEVICE_GROUPS, SPACE_GROUPS, SWEEP_BATCH},
    state::{
        catalog::{
            AccessEdit, CaTrust, Conflict, Credential, Edit, IdentitySettings, IdentityUpdate,
            IssuerOptions, IssuerSettings, LoginRoute, Password, Resource, RevokedAccess, RouteKey,
            RuleAction, SerialHash, Trust, UserLimits, UserRole,
        },
        persistent_sessions::SessionLimits,
    },
};

struct Cluster {
    log: Log,
    node: Incarnation,
}

impl Cluster {
    fn new() -> Self {
        Self::at(FeatureLevel::NEWEST)
    }

    fn at(level: FeatureLevel) -> Self {
        let (mut log, node) = Log::start();
        let raises = (2..=level.0).map(|level| Command::RaiseLevel {
            level: FeatureLevel(level),
        });
        log.run(node, raises.collect());
        Self { log, node }
    }

    /// Also checks that the state survives a snapshot, with its indexes.
    fn run(&mut self, command: Command) -> (Vec<Effect>, Outcome) {
        let mut restored = Replica::read_snapshot(&self.log.replica.write_snapshot()).unwrap();
        let (effects, outcome) = self.log.one(self.node, command);
        let again = restored.apply(self.log.index(), self.log.entries.last().unwrap());
        assert_eq!(
            (&again.effects[..effects.len()], restored.hash()),
            (&effects[..], self.log.replica.hash())
        );
        (effects, outcome)
    }

    fn edit(&mut self, edit: AccessEdit) -> Result<Vec<RevokedAccess>, Conflict> {
        let (effects, outcome) = self.run(catalog_edit(Edit::Access(Box::new(edit))));
        if let Outcome::Refused(Refusal::Conflict(conflict)) = outcome {
            return Err(conflict);
        }
        let revoked = effects.into_iter().filter_map(|effect| match effect {
            Effect::Catalog { revoked } => revoked,
            _ => None,
        });
        Ok(revoked.collect())
    }

    fn import(&mut self, users: Vec<IdentityUpdate>) -> Result<Vec<RevokedAccess>, Conflict> {
        self.edit(AccessEdit::ImportUsers {
            space: space(),
            users,
        })
    }

    fn set_issuer(&mut self, authorities: &[&'static str]) {
        let certificates = authorities.iter().map(|ca| (*ca).into()).collect();
        let settings = IssuerSettings {
            description: "".into(),
            trust: Trust::Ca(CaTrust {
                certificates,
                ignores_dates: false,
            }),
            login_field: "cn".into(),
            attribute_fields: BTreeMap::from([("site".into(), "ou".into())]),
            is_for_devices: false,
            create_limit: 1,
            roles: Vec::new(),
        };
        self.edit(AccessEdit::SetIssuer {
            space: space(),
            id: id("issuer"),
            name: "ca".into(),
            expected: None,
            settings,
        })
        .unwrap();
    }

    /// The credential of a login with a certificate.
    fn enroll(&mut self, name: &str, site: &str, serial: u8) -> Result<Credential, Conflict> {
        self.edit(AccessEdit::Enroll {
            space: space(),
            issuer: id("issuer"),
            id: id(name),
            login: name.into(),
            device_name: "".into(),
            attributes: BTreeMap::from([("site".into(), site.into())]),
        })?;
        let catalog = self.log.replica.catalog();
        let issuance =
            catalog.issuance(catalog.issuer(&space(), &id("issuer")).unwrap(), &id(name));
        Ok(Credential::Issued(issuance, SerialHash([serial; 10])))
    }

    fn admits(&mut self, name: &str, credential: Credential) -> bool {
        let key = SessionKey {
            principal: principal(name),
            client_id: ClientId("c".into()),
        };
        let claim = Claim {
            key,
            credential,
            ..claim_persistent("c", 1)
        };
        !matches!(self.run(Command::Claim(claim)).1, Outcome::Refused(_))
    }

    fn delete(&mut self, name: &str) {
        self.run(catalog_edit(Edit::Delete { id: id(name) }));
        while self.run(catalog_edit(Edit::Purge { id: id(name) })).1 != Outcome::Unchanged {}
    }
}

fn principal(name: &str) -> Principal {
    Principal {
        space: space(),
        actor: Actor::User(id(name)),
    }
}

fn user(name: &str, login: &str, roles: &[&str]) -> IdentityUpdate {
    let roles = roles.iter().map(|role| (*role).into()).collect();
    IdentityUpdate {
        id: id(name),
        settings: IdentitySettings {
            login: login.into(),
            roles,
            ..IdentitySettings::default()
        },
        description: None,
        passwords: Some(vec![Password::new(id(&format!("pw{name}")), "hash")]),
    }
}

fn set_role(name: &str) -> AccessEdit {
    AccessEdit::SetRole {
        space: space(),
        role: UserRole {
            name: name.into(),
            description: "".into(),
            rules: Vec::new(),
        },
    }
}

fn set_route(key: RouteKey, allows_anonymous: bool) -> AccessEdit {
    AccessEdit::SetRoute {
        key,
        route: LoginRoute {
            space: space(),
            allows_anonymous,
            allows_any_login: false,
        },
    }
}

#[test]
fn the_roles_of_an_issuer_take_effect_at_once_and_are_stored_in_steps() {
    use cost_state::{access, enroll, set_issuer};

    let mut cluster = Cluster::new();
    for role in ["a", "b", "c", "own"] {
        cluster
            .edit(cost_state::set_role(
                space(),
                role,
                &[(RuleAction::Read, role)],
            ))
            .unwrap();
    }
    cluster.edit(set_issuer(space(), "issuer", "a")).unwrap();
    let names = Vec::from_iter((0..SWEEP_BATCH + 4).map(|number| format!("u{number:03}")));
    cluster.log.run(
        cluster.node,
        names
            .iter()
            .map(|name| access(enroll(space(), name)))
            .collect(),
    );
    let [.., follower, edited, chosen, early] = &names[..] else {
        unreachable!()
    };
    let roles = |cluster: &Cluster, name: &str| {
        let catalog = cluster.log.replica.catalog();
        let identity = catalog.identity(&id(name)).unwrap();
        [
            identity.settings.roles.concat(),
            catalog.roles_of(&principal(name), identity).concat(),
        ]
    };
    cluster.import(vec![user(early, early, &["b"])]).unwrap();

    let revoked = cluster.edit(set_issuer(space(), "issuer", "b"));
    assert_eq!(revoked, Ok(vec![RevokedAccess::Recheck(space(), None)]));
    assert_eq!(roles(&cluster, &names[0]), ["b", "b"]);
    assert_eq!(roles(&cluster, follower), ["a", "b"]);
    let rules = cluster
        .log
        .replica
        .permissions(&cost_state::user_key(space(), follower, "c"))
        .unwrap();
    assert!(rules.allows(RuleAction::Read, "b") && !rules.allows(RuleAction::Read, "a"));
    cluster
        .import(vec![
            user(edited, edited, &["a"]),
            user(chosen, chosen, &["own"]),
        ])
        .unwrap();
    cluster.edit(enroll(space(), "late")).unwrap();

    // The second change waits for the first, and its roles stay in use although the issuer is gone.
    cluster.edit(set_issuer(space(), "issuer", "c")).unwrap();
    cluster
        .edit(AccessEdit::DeleteIssuer {
            space: space(),
            id: id("issuer"),
        })
        .unwrap();
    assert_eq!(roles(&cluster, follower), ["b", "c"]);
    let deletion = |name: &str| AccessEdit::DeleteRole {
        space: space(),
        name: name.into(),
    };
    assert_eq!(
        cluster.edit(deletion("c")),
        Err(Conflict::RoleInUse { by: id("issuer") })
    );
    while cluster.log.replica.catalog().is_passing_roles() {
        cluster.run(Command::Expire { at: cost_state::AT });
    }
    for (name, role) in [
        (&*names[0], "c"),
        (follower, "c"),
        (edited, "c"),
        ("late", "c"),
        (chosen, "own"),
        (early, "b"),
    ] {
        assert_eq!(roles(&cluster, name), [role, role], "{name}");
    }
    cluster.edit(deletion("a")).unwrap();
}

#[test]
fn an_import_is_atomic_and_a_repeated_one_revokes_nothing() {
    let mut cluster = Cluster::new();
    assert_eq!(
        cluster.import(vec![user("a", "a", &[]), user("b", "b", &["missing"])]),
        Err(Conflict::UnknownRole)
    );
    assert_eq!(
        cluster.log.replica.catalog().login_named(&space(), "a"),
        None
    );
    assert_eq!(cluster.import(vec![user("a", "a", &[])]), Ok(vec![]));
    assert_eq!(cluster.import(vec![user("other", "a", &[])]), Ok(vec![]));
    assert!(cluster.admits("a", Credential::Password(id("pwa"))));
    let changed = IdentityUpdate {
        passwords: Some(vec![Password::new(id("new"), "other")]),
        ..user("other", "a", &[])
    };
    let revoked = RevokedAccess::Credential(principal("a"), Credential::Password(id("pwa")));
    assert_eq!(cluster.import(vec![changed]), Ok(vec![revoked]));
}

#[test]
fn a_user_does_not_have_the_credentials_of_its_space() {
    let mut cluster = Cluster::new();
    cluster.import(vec![user("a", "a", &[])]).unwrap();
    assert!(!cluster.admits("a", Credential::Password(id("pwregistry"))));
    assert!(!cluster.admits("missing", Credential::Password(id("pwregistry"))));
    assert!(!cluster.log.replica.catalog().serves(&principal("missing")));
}

#[test]
fn users_and_devices_share_login_names_and_deleting_frees_one_at_once() {
    let mut cluster = Cluster::new();
    let update = IdentityUpdate {
        passwords: None,
        ..user("device", "pump", &[])
    };
    assert!(
        cluster
            .edit(AccessEdit::UpdateIdentity {
                update,
                expected: None
            })
            .is_ok()
    );
    assert_eq!(
        cluster.import(vec![user("a", "pump", &[])]),
        Err(Conflict::LoginTaken { by: id("device") })
    );
    cluster.run(catalog_edit(Edit::Delete { id: id("device") }));
    assert_eq!(cluster.import(vec![user("a", "pump", &[])]), Ok(vec![]));
    cluster.run(catalog_edit(Edit::Purge { id: id("device") }));
    assert_eq!(
        cluster.log.replica.catalog().login_named(&space(), "pump"),
        Some(id("a"))
    );
}

#[test]
fn the_rules_of_a_user_and_its_roles_are_limited_together() {
    let mut cluster = Cluster::new();
    let rules = |count| vec![UserRole::built_in(&space())[0].rules[0].clone(); count];
    let role = |count| AccessEdit::SetRole {
        space: space(),
        role: UserRole {
            name: "r".into(),
            description: "".into(),
            rules: rules(count),
        },
    };
    let with_own = |count| {
        let mut user = user("a", "a", &["r"]);
        user.settings.rules = rules(count);
        vec![user]
    };
    let too_many = Err(Conflict::TooManyRules { by: id("a") });
    cluster.edit(role(600)).unwrap();
    assert_eq!(cluster.import(with_own(401)), too_many);
    cluster.import(with_own(400)).unwrap();
    assert_eq!(cluster.edit(role(601)), too_many);
}

#[test]
fn a_role_in_use_and_a_built_in_one_stay() {
    let mut cluster = Cluster::new();
    let delete = |name: &str| AccessEdit::DeleteRole {
        space: space(),
        name: name.into(),
    };
    assert_eq!(
        cluster.edit(set_role("readonly")),
        Err(Conflict::BuiltInRole)
    );
    assert_eq!(
        cluster.edit(delete("readwrite")),
        Err(Conflict::BuiltInRole)
    );
    cluster.edit(set_role("r")).unwrap();
    cluster.import(vec![user("a", "a", &["r"])]).unwrap();
    assert_eq!(
        cluster.edit(delete("r")),
        Err(Conflict::RoleInUse { by: id("a") })
    );
    cluster.delete("a");
    assert_eq!(cluster.edit(delete("r")), Ok(vec![]));
}

#[test]
fn an_issued_login_that_is_overtaken_by_a_change_gets_no_session() {
    let mut cluster = Cluster::new();
    cluster.set_issuer(&["one"]);
    let north = cluster.enroll("a", "north", 1).unwrap();
    cluster.set_issuer(&["one", "two"]);
    assert!(cluster.admits("a", north));
    let (south, spare) = (
        cluster.enroll("a", "south", 2).unwrap(),
        cluster.enroll("a", "south", 3).unwrap(),
    );
    assert!(!cluster.admits("a", north) && cluster.admits("a", south));
    let serials = vec![SerialHash([2; 10])];
    cluster
        .edit(AccessEdit::Revoke {
            space: space(),
            issuer: id("issuer"),
            serials,
            next_update: None,
        })
        .unwrap();
    assert!(!cluster.admits("a", south) && cluster.admits("a", spare));
    cluster.set_issuer(&["two"]);
    assert!(!cluster.admits("a", spare));
}

#[test]
fn an_issuer_creates_identities_up_to_its_limit() {
    let mut cluster = Cluster::new();
    cluster.set_issuer(&["one"]);
    cluster.enroll("a", "north", 1).unwrap();
    assert_eq!(cluster.enroll("b", "north", 2), Err(Conflict::CreateLimit));
    cluster.delete("a");
    assert!(cluster.enroll("b", "north", 2).is_ok());
}

#[test]
fn anonymous_clients_need_a_route_that_allows_them() {
    let mut cluster = Cluster::new();
    cluster
        .import(vec![user("anon", "", &[]), user("a", "a", &[])])
        .unwrap();
    assert!(!cluster.admits("anon", Credential::Anonymous));
    cluster.edit(set_route(RouteKey::Default, true)).unwrap();
    assert!(
        cluster.admits("anon", Credential::Anonymous)
            && !cluster.admits("a", Credential::Anonymous)
    );
    let revoked = RevokedAccess::Credential(principal("anon"), Credential::Anonymous);
    let listener =
        |name: &str, allows_anonymous| set_route(RouteKey::Listener(name.into()), allows_anonymous);
    assert_eq!(cluster.edit(listener("mqtt", false)), Ok(vec![revoked]));
    assert_eq!(cluster.edit(listener("ws", true)), Ok(vec![]));
    assert_eq!(cluster.edit(listener("ws", false)), Ok(vec![revoked]));
    assert_eq!(
        cluster.edit(set_route(RouteKey::Default, false)),
        Ok(vec![revoked])
    );
    assert!(!cluster.admits("anon", Credential::Anonymous));
}

#[test]
fn turning_any_login_off_revokes_only_what_it_admitted() {
    let mut cluster = Cluster::new();
    cluster.import(vec![user("anon", "", &[])]).unwrap();
    let open = || AccessEdit::set_route(RouteKey::Default, LoginRoute::for_any_login(space()));
    let revoked = |credential| RevokedAccess::Credential(principal("anon"), credential);
    let (anonymous, any_login) = (
        revoked(Credential::Anonymous),
        revoked(Credential::AnyLogin),
    );
    cluster.edit(set_route(RouteKey::Default, true)).unwrap();
    assert!(!cluster.admits("anon", Credential::AnyLogin));
    assert_eq!(cluster.edit(open()), Ok(vec![]));
    assert!(cluster.admits("anon", Credential::AnyLogin));

    let listener = RouteKey::Listener("mqtt".into());
    assert_eq!(cluster.edit(set_route(listener, true)), Ok(vec![any_login]));
    assert_eq!(
        cluster.edit(set_route(RouteKey::Default, true)),
        Ok(vec![any_login])
    );
    assert!(!cluster.admits("anon", Credential::AnyLogin));
    cluster.edit(open()).unwrap();
    let key = RouteKey::Default;
    assert_eq!(
        cluster.edit(AccessEdit::DeleteRoute { key }),
        Ok(vec![anonymous, any_login])
    );
}

#[test]
fn nothing_is_left_of_a_deleted_space() {
    let mut cluster = Cluster::new();
    cluster.set_issuer(&["one"]);
    let credential = cluster.enroll("a", "north", 1).unwrap();
    assert!(cluster.admits("a", credential));
    cluster.edit(set_role("r")).unwrap();
    cluster
        .edit(set_route(RouteKey::Listener("mqtt".into()), true))
        .unwrap();
    cluster.delete("registry");
    let (catalog, sessions) = (
        cluster.log.replica.catalog(),
        cluster.log.replica.persistent_sessions(),
    );
    assert!(catalog.is_empty() && sessions.is_empty());
    assert_eq!(
        (
            catalog.access_records().count(),
            catalog.created_by(&id("issuer"))
        ),
        (0, 0)
    );
    assert_eq!(catalog.login_named(&space(), "a"), None);
}

#[test]
fn each_limit_comes_from_the_first_role_that_sets_it() {
    let mut cluster = Cluster::new();
    let role = |name: &str, max_connections, messages_per_second| {
        let role = UserRole {
            name: name.into(),
            description: "".into(),
            rules: Vec::new(),
        };
        let limits = UserLimits {
            max_connections,
            messages_per_second,
            bytes_per_second: None,
        };
        AccessEdit::set_role(space(), role, limits)
    };
    let limits = |cluster: &Cluster| {
        let limits = cluster
            .log
            .replica
            .catalog()
            .limits_of_roles(&space(), &["first", "second"]);
        (limits.max_connections, limits.messages_per_second)
    };
    cluster.edit(role("first", Some(0), None)).unwrap();
    cluster.edit(role("second", Some(2), Some(10))).unwrap();
    assert_eq!(limits(&cluster), (Some(0), Some(10)));
    assert_eq!(
        cluster.edit(role("second", Some(2), Some(10))),
        Ok(Vec::new())
    );
    let recheck = vec![RevokedAccess::Recheck(space(), None)];
    assert_eq!(cluster.edit(role("first", None, None)), Ok(recheck));
    assert_eq!(limits(&cluster), (Some(2), Some(10)));
    let name = "second".into();
    cluster
        .edit(AccessEdit::DeleteRole {
            space: space(),
            name,
        })
        .unwrap();
    assert_eq!(limits(&cluster), (None, None));
}

#[test]
fn only_stricter_options_of_an_issuer_invalidate_its_logins() {
    let mut cluster = Cluster::new();
    cluster.set_issuer(&["one"]);
    let lenient = cluster.enroll("a", "north", 1).unwrap();
    let issuer = cluster
        .log
        .replica
        .catalog()
        .issuer(&space(), &id("issuer"));
    let settings = issuer.unwrap().settings.clone();
    let options = IssuerOptions {
        has_strict_attributes: true,
        ..IssuerOptions::default()
    };
    let edit = AccessEdit::set_issuer(
        space(),
        (id("issuer"), "ca".into()),
        None,
        settings,
        options,
    );
    cluster.edit(edit).unwrap();
    assert!(!cluster.admits("a", lenient));
    let strict = cluster.enroll("a", "north", 1).unwrap();
    cluster.set_issuer(&["one"]);
    assert!(cluster.admits("a", strict));
}

impl Cluster {
    /// Its only login is the user `fleet`, whose login name is `login`.
    fn with_one_login(level: FeatureLevel, login: &str) -> Self {
        let mut cluster = Self::at(level);
        cluster.delete("device");
        cluster.run(catalog_edit(Edit::RemovePassword {
            owner: id("registry"),
            password: id("pwregistry"),
        }));
        cluster
            .import(vec![user("fleet", login, &["readwrite"])])
            .unwrap();
        cluster
    }

    fn has_other_login(&self) -> bool {
        self.log
            .replica
            .catalog()
            .has_other_login(&principal("fleet"))
    }

    /// How many persistent sessions, of the space's 40, and how many groups the user `fleet` gets.
    fn fill(&mut self, credential: Credential) -> (usize, usize) {
        let claim = |number: u32| Claim {
            key: SessionKey {
                principal: principal("fleet"),
                client_id: ClientId(format!("c{number}").into()),
            },
            credential,
            session: Some(SessionLimits {
                space_sessions: 40,
                ..TERMS
            })
            .into(),
            ..claim_persistent("c", number)
        };
        let (_, epoch) = self.log.claim(self.node, claim(1));
        for number in 0..=SPACE_GROUPS {
            let command = join(epoch, &format!("g{number}"), "$devices/#");
            self.log.one(self.node, command);
        }
        for number in 2..=41 {
            self.log.one(self.node, Command::Claim(claim(number)));
        }
        let state = &self.log.replica;
        let sessions = state.persistent_sessions().usage(&space()).sessions;
        (sessions as usize, state.groups().len())
    }
}

#[test]
fn from_level_9_the_only_login_gets_all_sessions_and_groups() {
    let (old, new) = (FeatureLevel::RELEASE_0_4, FeatureLevel::RELEASE_0_5);
    for (level, login, has_other, expected) in [
        (old, "fleet", false, (36, 900)),
        (old, "", false, (36, DEVICE_GROUPS)),
        (new, "fleet", false, (40, SPACE_GROUPS)),
        (new, "", false, (40, SPACE_GROUPS)),
        (new, "fleet", true, (36, 900)),
        (new, "", true, (36, DEVICE_GROUPS)),
    ] {
        let mut cluster = Cluster::with_one_login(level, login);
        cluster.edit(set_route(RouteKey::Default, true)).unwrap();
        if has_other {
            cluster.import(vec![user("other", "other", &[])]).unwrap();
        }
        let credential = match cluster.log.replica.catalog().login(&id("fleet")) {
            Some((_, [password])) if !login.is_empty() => Credential::Password(password.id),
            _ => Credential::Anonymous,
        };
        assert_eq!(
            cluster.fill(credential),
            expected,
            "{level:?} {login:?} {has_other}"
        );
    }
}

#[test]
fn only_those_who_can_log_in_count_as_another_login() {
    let new = || Cluster::with_one_login(FeatureLevel::NEWEST, "fleet");
    let without_password = |name: &str, login: &str| IdentityUpdate {
        passwords: None,
        ..user(name, login, &[])
    };
    assert!(!new().has_other_login());

    // The login of the registry, and a device.
    let mut cluster = Cluster::new();
    cluster.delete("device");
    assert!(cluster.has_other_login());
    let mut cluster = new();
    let device = Resource::device(id("pump"), id("registry"), "pump");
    cluster.run(Command::create(
        device.with_password(Password::new(id("pwpump"), "$argon2id$")),
    ));
    assert!(cluster.has_other_login());
    cluster.run(catalog_edit(Edit::Delete { id: id("pump") }));
    assert!(!cluster.has_other_login());

    // A disabled user, and the anonymous one before and after a route admits it.
    let mut disabled = user("off", "off", &[]);
    disabled.settings.is_disabled = true;
    cluster
        .import(vec![disabled, without_password("anon", "")])
        .unwrap();
    assert!(!cluster.has_other_login());
    cluster.edit(set_route(RouteKey::Default, true)).unwrap();
    assert!(cluster.has_other_login());

    // An issuer that may create one user.
    let mut cluster = new();
    cluster.delete("fleet");
    cluster.set_issuer(&["one"]);
    assert!(cluster.has_other_login());
    cluster.enroll("fleet", "north", 1).unwrap();
    assert!(!cluster.has_other_login());
    cluster
        .import(vec![without_password("named", "named")])
        .unwrap();
    assert!(cluster.has_other_login());

    // More users than are examined.
    let mut cluster = new();
    let names = Vec::from_iter((0..17).map(|number| format!("u{number}a")));
    cluster
        .import(
            names[1..]
                .iter()
                .map(|name| without_password(name, name))
                .collect(),
        )
        .unwrap();
    assert!(!cluster.has_other_login());
    cluster
        .import(vec![without_password(&names[0], &names[0])])
        .unwrap();
    assert!(cluster.has_other_login());
}
