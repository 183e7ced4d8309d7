//! Compares a user from a file with the cluster's user of that name, for `import`, `import mosquitto` and `user import`.

use mainstay_proto::mainstay::v1::{NewPassword, User, UserSpec, new_password::Value};

/// What an import does with a user that the cluster already has.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OnConflict {
    /// Any difference is a conflict.
    Refuse,
    /// The file decides, except for the attributes. A disabled user stays disabled.
    Replace,
    /// Only the passwords change, and the roles and rules where set here. The file can also disable the user.
    Update { roles: bool, rules: bool },
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Write,
    Unchanged,
    Conflict,
}

impl OnConflict {
    /// Also copies into `user` what the policy preserves, because `ImportUsers` replaces the whole user.
    pub(crate) fn compare(self, user: &mut UserSpec, existing: &UserSpec) -> Comparison {
        if let Self::Refuse = self {
            let mut settings = user.clone();
            settings.passwords.clone_from(&existing.passwords);
            return match settings == *existing && !adds_password(user, existing) {
                true => Comparison::Unchanged,
                false => Comparison::Conflict,
            };
        }
        user.disabled |= existing.disabled;
        user.attributes.clone_from(&existing.attributes);
        if let Self::Update { roles, rules } = self {
            user.description.clone_from(&existing.description);
            if !roles {
                user.roles.clone_from(&existing.roles);
            }
            if !rules {
                user.rules.clone_from(&existing.rules);
            }
        }
        // Only the server can tell whether a new password equals the stored one.
        match user.passwords.is_empty() && user == existing {
            true => Comparison::Unchanged,
            false => Comparison::Write,
        }
    }
}

/// Passwords can be compared only as hashes. A user who has none now may have lost them on purpose.
fn adds_password(user: &UserSpec, existing: &UserSpec) -> bool {
    let is_hash = |password: &&NewPassword| matches!(password.value, Some(Value::Hash(_)));
    let (mut given, stored) = (user.passwords.iter().filter(is_hash), &existing.passwords);
    if stored.is_empty() {
        return !user.passwords.is_empty();
    }
    stored.iter().any(|one| is_hash(&one)) && given.any(|one| !stored.contains(one))
}

/// A password whose hash was not read has no value.
pub(crate) fn user_spec(user: User) -> UserSpec {
    let passwords = user.passwords.into_iter().map(|password| NewPassword {
        value: (!password.hash.is_empty()).then_some(Value::Hash(password.hash)),
    });
    UserSpec {
        anonymous: user.name.is_empty(),
        name: user.name,
        description: user.description,
        rules: user.rules,
        roles: user.roles,
        attributes: user.attributes,
        disabled: user.disabled,
        passwords: passwords.collect(),
        from_last_login: user.from_last_login,
    }
}

#[cfg(test)]
mod tests {
    use mainstay_proto::mainstay::v1::Rule;

    use super::*;

    fn user(text: &str, hash: Option<&str>) -> UserSpec {
        let value = hash.map(|hash| Value::Hash(hash.into()));
        UserSpec {
            name: "alice".into(),
            description: text.into(),
            roles: vec![text.into()],
            rules: vec![Rule {
                filter: text.into(),
                ..Rule::default()
            }],
            passwords: vec![NewPassword { value }],
            ..UserSpec::default()
        }
    }

    #[test]
    fn refuse_accepts_only_the_same_settings_without_a_new_password() {
        let without_password = UserSpec {
            passwords: Vec::new(),
            ..user("a", None)
        };
        for (existing, expected) in [
            (user("a", Some("hash")), Comparison::Unchanged),
            (user("a", None), Comparison::Unchanged),
            (user("a", Some("other")), Comparison::Conflict),
            (user("b", Some("hash")), Comparison::Conflict),
            (without_password, Comparison::Conflict),
        ] {
            let found = OnConflict::Refuse.compare(&mut user("a", Some("hash")), &existing);
            assert_eq!(found, expected, "{existing:?}");
        }
    }

    #[test]
    fn replace_and_update_keep_what_the_file_does_not_set() {
        let existing = UserSpec {
            disabled: true,
            attributes: [("site".into(), "1".into())].into(),
            ..user("old", None)
        };
        let update = |roles, rules| OnConflict::Update { roles, rules };
        for (policy, expected) in [
            (OnConflict::Replace, ["new", "new", "new"]),
            (update(false, false), ["old", "old", "old"]),
            (update(true, false), ["old", "new", "old"]),
            (update(false, true), ["old", "old", "new"]),
        ] {
            let mut new = user("new", Some("hash"));
            assert_eq!(policy.compare(&mut new, &existing), Comparison::Write);
            let found = [&new.description, &new.roles[0], &new.rules[0].filter];
            assert_eq!(found, expected, "{policy:?}");
            assert!(new.disabled && new.attributes == existing.attributes);
            assert_eq!(new.passwords, user("new", Some("hash")).passwords);
        }
    }
}
