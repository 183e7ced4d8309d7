//! The warnings that the command line adds to the result of `node seed` and `apply`.

use mainstay_api::apply::{SeedFile, SpaceTables};
use mainstay_client::access::{parse_rule, registry_warning};
use mainstay_files::ca_limits;
use mainstay_proto::internal::v1::{SeedResponse, Seeded};

/// What the API takes for a name.
const NAME_CHARACTERS: usize = 50;

/// A sentence for each resource that was created now with a name that the API refuses. Earlier releases took any name, and
/// the same file has to go on working.
pub(crate) fn name_warnings(response: &SeedResponse) -> Vec<String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let fits =
        |name: &str| (1..=NAME_CHARACTERS).contains(&name.len()) && name.bytes().all(is_plain);
    let new = response.seeded.iter().filter(|one| one.created);
    let unusual = new
        .filter(|one| ["registry", "device", "broker"].contains(&&*one.kind) && !fits(&one.name));
    let warn = |one: &Seeded| {
        format!(
            "{} {}: the API cannot find it by its name, which should be 1 to {NAME_CHARACTERS} Latin letters, digits, '-' and '_'",
            one.kind, one.id
        )
    };
    unusual.map(warn).collect()
}

/// A warning for each route of the file that already leads elsewhere. A route's row follows that of its registry or broker.
pub(crate) fn route_warnings(response: &SeedResponse) -> Vec<String> {
    let (mut owner, mut warnings) = (None::<&Seeded>, Vec::new());
    for row in &response.seeded {
        match (row.kind.as_str(), owner) {
            ("registry" | "broker", _) => owner = Some(row),
            ("route", Some(Seeded { kind, name, id, .. })) if *id != row.id => {
                let key = match row.name.as_str() {
                    "default" => "--default".to_owned(),
                    listener @ ("mqtt" | "mqtts" | "ws" | "wss") => {
                        format!("--listener {listener}")
                    }
                    host => format!("--server-name {host}"),
                };
                warnings.push(format!(
                    "the route {} already leads to {}, so the users of the {kind} {name} must log in as {id}/NAME. To \
                     replace the route: mainstay route set {key} --{kind} {id}",
                    row.name, row.id
                ));
            }
            _ => {}
        }
    }
    warnings
}

/// Of rules that match nothing in their registry, and of CAs whose certificates are refused.
pub(crate) fn access_warnings(seed: &SeedFile) -> Vec<String> {
    let mut warnings = Vec::new();
    for (number, registry) in (1..).zip(&seed.registry) {
        let of_roles = registry.role.iter().flat_map(|role| &role.rules);
        let of_users = registry
            .user
            .iter()
            .flat_map(|user| user.rules.iter().flatten());
        let rules = of_roles
            .chain(of_users)
            .filter_map(|text| parse_rule(text).ok());
        let of_rules = rules.filter_map(|rule| registry_warning(&rule, registry.id.as_deref()));
        warnings.extend(of_rules.map(|warning| format!("registry {number}: {warning}")));
        warnings.extend(of_issuers(&format!("registry {number}"), registry));
    }
    for (number, broker) in (1..).zip(&seed.broker) {
        warnings.extend(of_issuers(&format!("broker {number}"), broker));
    }
    warnings
}

fn of_issuers(place: &str, tables: &SpaceTables) -> Vec<String> {
    let mut warnings = Vec::new();
    for (number, issuer) in (1..).zip(&tables.issuer) {
        let text = issuer
            .get("ca")
            .and_then(|ca| ca.get("certificates")?.as_str());
        let own = text.into_iter().flat_map(ca_limits::warnings_of_pem);
        warnings.extend(own.map(|warning| format!("{place}, issuer {number}: {warning}")));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_the_api_refuses_are_taken_with_a_warning() {
        let text = "[[registry]]\nname = \"pump hall\"\n[[registry.device]]\nname = \"насос 1\"";
        let seed = SeedFile::parse(text).unwrap();
        assert_eq!(seed.registry[0].device[0].name, "насос 1");
        let warnings = |kind: &str, name: &str, created| {
            let seeded = vec![Seeded {
                kind: kind.into(),
                name: name.into(),
                id: "the-id".into(),
                created,
            }];
            name_warnings(&SeedResponse { seeded })
        };
        for bad in ["", "pump hall", "насос", "a.b", &"a".repeat(51)] {
            let warnings = warnings("device", bad, true);
            assert_eq!(warnings.len(), 1, "{bad}");
            assert!(warnings[0].starts_with("device the-id: the API cannot find it"));
        }
        for good in ["pump-1", "B_2", &"a".repeat(50)] {
            assert_eq!(warnings("device", good, true), [""; 0]);
        }
        assert_eq!(warnings("device", "pump hall", false), [""; 0]);
        assert_eq!(warnings("folder", "", true), [""; 0]);
    }
}
