//! The catalog, rule by rule; and that its indexes say what its resources say, whatever was done.

use bytes::Bytes;
use proptest::prelude::*;

use crate::{
    ids::{Actor, FolderId, LogPosition, Principal, ResourceId, SpaceId},
    state::catalog::{
        Alias, Catalog, Certificate, CertificateText, Conflict, Creation, Credential, Fingerprint,
        Password, Resource, ResourceParent, RevokedAccess, Settings, ShownFingerprint, Status,
    },
    time::WallTime,
};

fn id(text: &str) -> ResourceId {
    format!("{text:0<20}").parse().unwrap()
}

fn folder() -> FolderId {
    "folder".parse().unwrap()
}

fn registry(name: &str) -> Resource {
    Resource::registry(id(name), folder(), name).with_password(Password::new(id("pwreg"), "$x"))
}

fn device(own: &str, registry: &str, name: &str) -> Resource {
    Resource::device(id(own), id(registry), name).with_password(Password::new(id("pwdev"), "$x"))
}

fn broker(own: &str, name: &str) -> Resource {
    Resource::broker(id(own), folder(), name).with_password(Password::new(id("pwbro"), "$x"))
}

fn certificate(n: u8) -> Certificate {
    Certificate {
        fingerprint: Fingerprint([n; 32]),
        shown: ShownFingerprint([n; 20]),
        der: Bytes::from(vec![n]),
        created_at: WallTime(1),
    }
}

fn alias(alias: &str, device: &str, rest: &str) -> Alias {
    Alias {
        alias: alias.into(),
        prefix: format!("$devices/{}{rest}", id(device)).into(),
    }
}

fn filled() -> Catalog {
    let mut catalog = Catalog::default();
    for resource in [
        registry("rega"),
        registry("regb"),
        device("aadev", "rega", "pump"),
        broker("broker", "rega"),
    ] {
        assert_eq!(catalog.create(resource), Ok(Creation::Created));
    }
    catalog
}

fn set_aliases(catalog: &mut Catalog, device: &str, aliases: Vec<Alias>) -> Result<(), Conflict> {
    let resource = catalog.get(&id(device)).unwrap();
    let settings = Settings {
        aliases,
        ..resource.settings.clone()
    };
    let version = resource.version;
    catalog.update(id(device), version, settings, version)
}

/// The compiler finds a new field of [`Catalog`] that is not counted here. Fill it too, so that the test sees it emptied.
#[test]
fn a_deleted_resource_leaves_nothing() {
    let mut catalog = Catalog::default();
    let mut pump = device("aadev", "rega", "pump");
    pump.settings.aliases = vec![alias("hall/", "aadev", "/")];
    pump.certificates.push(certificate(1));
    assert_eq!(catalog.create(registry("rega")), Ok(Creation::Created));
    assert_eq!(catalog.create(pump), Ok(Creation::Created));
    assert!(catalog.set_made(id("aadev"), WallTime(1)));
    assert!(catalog.set_certificate_text(CertificateText {
        fingerprint: certificate(1).fingerprint,
        text: "PEM".into(),
    }));
    assert!(catalog.delete(id("rega"), LogPosition(1)).is_ok());
    let count = |catalog: &Catalog| {
        let Catalog {
            resources,
            names,
            places,
            certificates,
            aliases,
            deleting,
            made,
            certificate_texts,
            exporting,
            // `replica/access_test.rs` checks this part.
            access: _,
        } = catalog;
        let with_exports = resources.values().filter(|one| !one.exports.is_empty());
        assert_eq!(
            *exporting,
            with_exports
                .map(|one| (one.parent.clone(), one.id))
                .collect()
        );
        [
            resources.len(),
            names.len(),
            places.len(),
            certificates.len(),
            aliases.len(),
            deleting.len(),
            made.len(),
            certificate_texts.len(),
        ]
    };
    assert!(count(&catalog).iter().all(|entries| *entries > 0));
    while catalog.purge(id("rega"), 1) > 0 {}
    assert_eq!(count(&catalog), [0; 8]);
}

#[test]
fn the_same_again_is_unchanged_whatever_its_passwords() {
    let mut catalog = filled();
    let mut again = device("aadev", "rega", "pump");
    again.passwords.clear();
    assert_eq!(catalog.create(again), Ok(Creation::Unchanged));
    let (_, passwords) = catalog.login(&id("aadev")).unwrap();
    assert_eq!(passwords.len(), 1);
}

#[test]
fn an_id_is_unique_over_all_kinds() {
    let mut catalog = filled();
    let taken = Err(Conflict::IdTaken);
    assert_eq!(catalog.create(device("aadev", "rega", "fan")), taken);
    assert_eq!(catalog.create(device("aadev", "regb", "pump")), taken);
    assert_eq!(catalog.create(broker("aadev", "pump")), taken);
}

#[test]
fn a_name_is_unique_in_its_place_and_kind_unless_it_is_empty() {
    let mut catalog = filled();
    let taken = Err(Conflict::NameTaken { by: id("aadev") });
    assert_eq!(catalog.create(device("other", "rega", "pump")), taken);
    for resource in [
        device("other", "regb", "pump"),
        broker("bro2", "regb"),
        device("none1", "rega", ""),
        device("none2", "rega", ""),
    ] {
        assert_eq!(catalog.create(resource), Ok(Creation::Created));
    }
    assert_eq!(
        catalog.named(&ResourceParent::Device(id("regb")), "pump"),
        Some(id("other"))
    );
}

#[test]
fn a_device_needs_its_registry() {
    let mut catalog = filled();
    for parent in ["nothing", "broker", "aadev"] {
        let refused = Err(Conflict::NoParent);
        assert_eq!(catalog.create(device("other", parent, "fan")), refused);
    }
}

#[test]
fn login_names_the_principal_of_each_kind() {
    let catalog = filled();
    let principal = |name| catalog.login(&id(name)).map(|(principal, _)| principal);
    let of = |space, actor| Some(Principal { space, actor });
    let space = SpaceId::Registry(id("rega"));
    assert_eq!(principal("rega"), of(space, Actor::Registry));
    assert_eq!(principal("aadev"), of(space, Actor::Device(id("aadev"))));
    let space = SpaceId::Broker(id("broker"));
    assert_eq!(principal("broker"), of(space, Actor::Broker));
    assert_eq!(principal("nothing"), None);
}

#[test]
fn a_credential_counts_for_its_own_principal_in_its_own_space_only() {
    let mut catalog = filled();
    catalog
        .add_certificate(id("aadev"), certificate(1))
        .unwrap();
    let device = catalog.get(&id("aadev")).unwrap().principal();
    let registry = catalog.get(&id("rega")).unwrap().principal();
    let elsewhere = Principal {
        space: SpaceId::Registry(id("regb")),
        ..device
    };
    for credential in [
        Credential::Password(id("pwdev")),
        Credential::Certificate(Fingerprint([1; 32])),
    ] {
        assert!(catalog.is_login_allowed(&device, credential));
        assert!(!catalog.is_login_allowed(&registry, credential));
        assert!(!catalog.is_login_allowed(&elsewhere, credential));
    }
    assert!(!catalog.is_login_allowed(&device, Credential::Password(id("pwreg"))));
}

#[test]
fn a_certificate_is_of_one_principal_in_the_cluster() {
    let mut catalog = filled();
    catalog
        .add_certificate(id("aadev"), certificate(1))
        .unwrap();
    let taken = Err(Conflict::CertificateTaken { by: id("aadev") });
    assert_eq!(catalog.add_certificate(id("broker"), certificate(1)), taken);
    let mut other = device("other", "regb", "fan");
    other.certificates.push(certificate(1));
    assert_eq!(catalog.create(other).map(|_| ()), taken);
    let gone = catalog.remove_certificate(id("broker"), Fingerprint([1; 32]));
    assert_eq!(gone, Err(Conflict::NotFound));
    let revoked = catalog.remove_certificate(id("aadev"), Fingerprint([1; 32]));
    let credential = Credential::Certificate(Fingerprint([1; 32]));
    let principal = catalog.get(&id("aadev")).unwrap().principal();
    assert_eq!(
        revoked,
        Ok(RevokedAccess::Credential(principal, credential))
    );
    catalog
        .add_certificate(id("broker"), certificate(1))
        .unwrap();
}

#[test]
fn a_principal_has_ten_passwords_at_most() {
    let mut catalog = filled();
    for n in 1..10 {
        let password = Password::new(id(&format!("pw{n}")), "$x");
        assert_eq!(catalog.add_password(id("aadev"), password), Ok(true));
    }
    let more = Password::new(id("pwmore"), "$x");
    let refused = Err(Conflict::TooMany);
    assert_eq!(catalog.add_password(id("aadev"), more.clone()), refused);
    catalog.remove_password(id("aadev"), id("pw3")).unwrap();
    assert_eq!(catalog.add_password(id("aadev"), more), Ok(true));
}

#[test]
fn an_update_of_an_older_version_is_refused() {
    let mut catalog = filled();
    let settings = |name: &str| Settings {
        name: name.into(),
        ..Settings::default()
    };
    let (first, second) = (LogPosition(0), LogPosition(7));
    let dev = id("aadev");
    assert_eq!(catalog.update(dev, first, settings("fan"), second), Ok(()));
    let stale = catalog.update(dev, first, settings("pump"), LogPosition(8));
    assert_eq!(stale, Err(Conflict::Stale));
    let place = ResourceParent::Device(id("rega"));
    assert_eq!(catalog.named(&place, "fan"), Some(dev));
    assert_eq!(catalog.named(&place, "pump"), None);
}

#[test]
fn no_alias_is_a_prefix_of_another_in_its_registry() {
    let mut catalog = filled();
    catalog.create(device("other", "rega", "fan")).unwrap();
    catalog.create(device("far", "regb", "fan")).unwrap();
    set_aliases(
        &mut catalog,
        "aadev",
        vec![alias("my/alias/", "aadev", "/")],
    )
    .unwrap();
    for bad in ["my/", "my/ali", "my/alias/2/", "my/alias/", "m"] {
        let refused = set_aliases(&mut catalog, "other", vec![alias(bad, "other", "/")]);
        assert_eq!(
            refused,
            Err(Conflict::AliasTaken { by: id("aadev") }),
            "{bad}"
        );
    }
    let good = ["my/alias1/", "my/alias2/", "my/ali/", "mz"];
    let good = good.map(|name| alias(name, "other", "/events")).to_vec();
    set_aliases(&mut catalog, "other", good).unwrap();
    set_aliases(&mut catalog, "far", vec![alias("my/", "far", "")]).unwrap();
    let own = vec![alias("a", "aadev", ""), alias("ab", "aadev", "")];
    let refused = set_aliases(&mut catalog, "aadev", own);
    assert_eq!(refused, Err(Conflict::AliasTaken { by: id("aadev") }));
    let found = catalog.resolve(&id("rega"), "my/alias/events/x").unwrap();
    assert_eq!((found.device, found.rest), (id("aadev"), "events/x"));
    assert_eq!(catalog.resolve(&id("rega"), "my/alias3/x"), None);
    let listed: Vec<_> = catalog.list_aliases(&id("rega"), "my/alias/").collect();
    assert_eq!(listed.len(), 3);
}

#[test]
fn an_alias_stands_for_its_own_device_only() {
    for (prefix, good) in [
        ("", true),
        ("/", true),
        ("/events/x", true),
        ("x/events", false),
        ("/+", false),
    ] {
        assert_eq!(alias("a", "aadev", prefix).stands_for(id("aadev")), good);
        assert!(!alias("a", "aadev", prefix).stands_for(id("other")));
    }
    for name in ["", "$a", "a/#", "+"] {
        assert!(!alias(name, "aadev", "/").stands_for(id("aadev")), "{name}");
    }
}

#[test]
fn a_disabled_registry_admits_nobody_and_says_whom_it_ends() {
    let mut catalog = filled();
    let device = catalog.get(&id("aadev")).unwrap().principal();
    let space = RevokedAccess::Space(SpaceId::Registry(id("rega")));
    let done = catalog.set_disabled(id("rega"), true, LogPosition(1));
    assert_eq!(done, Ok(Some(Some(space))));
    assert_eq!(
        catalog.set_disabled(id("rega"), true, LogPosition(2)),
        Ok(None)
    );
    let password = Credential::Password(id("pwdev"));
    assert!(
        catalog.has_credential(&device, password) && !catalog.is_login_allowed(&device, password)
    );
    assert!(space.covers(&device, password));
    let done = catalog.set_disabled(id("rega"), false, LogPosition(3));
    assert_eq!(done, Ok(Some(None)));
    assert!(catalog.is_login_allowed(&device, password));
    let refused = catalog.set_disabled(id("broker"), true, LogPosition(4));
    assert_eq!(refused, Err(Conflict::NotFound));
}

#[test]
fn what_is_deleted_serves_no_more_and_goes_in_steps() {
    let mut catalog = filled();
    for n in 0..5 {
        let name = format!("d{n}");
        let mut resource = device(&name, "rega", &name);
        resource.settings.aliases = vec![alias(&name, &name, "/")];
        resource.certificates = vec![certificate(n)];
        catalog.create(resource).unwrap();
    }
    let revoked = catalog.delete(id("rega"), LogPosition(1));
    let space = RevokedAccess::Space(SpaceId::Registry(id("rega")));
    assert_eq!(revoked, Ok(space));
    assert_eq!(catalog.login(&id("aadev")), None);
    assert_eq!(catalog.certificate_owner(&Fingerprint([1; 32])), None);
    assert_eq!(catalog.get(&id("rega")).unwrap().status, Status::Deleting);
    let refused = Err(Conflict::Deleting);
    assert_eq!(
        catalog.create(device("new", "rega", "new")).map(|_| ()),
        refused
    );
    assert_eq!(
        catalog.delete(id("rega"), LogPosition(2)).map(|_| ()),
        refused
    );
    let steps = std::iter::repeat_with(|| catalog.purge(id("rega"), 3));
    assert_eq!(steps.take(4).collect::<Vec<_>>(), [3, 3, 1, 0]);
    assert_eq!(catalog.iter().count(), 2);
    assert_eq!(format!("{catalog:?}"), format!("{:?}", again(&catalog)));
}

#[test]
fn lists_are_pages_of_one_place() {
    let mut catalog = filled();
    for name in ["d1", "d2", "d3"] {
        catalog.create(device(name, "rega", name)).unwrap();
    }
    catalog.create(device("d4", "regb", "d4")).unwrap();
    let page = |after| -> Vec<ResourceId> {
        let place = ResourceParent::Device(id("rega"));
        catalog.list(&place, after).take(2).map(|r| r.id).collect()
    };
    assert_eq!(page(None), [id("aadev"), id("d1")]);
    assert_eq!(page(Some(id("d1"))), [id("d2"), id("d3")]);
    assert_eq!(page(Some(id("d3"))), []);
    let folders: Vec<_> = catalog.folders().map(FolderId::as_str).collect();
    assert_eq!(folders, ["folder", "folder"]);
}

fn again(catalog: &Catalog) -> Catalog {
    let mut copy = Catalog::default();
    for resource in catalog.iter() {
        assert_eq!(copy.restore(resource.clone()), Ok(()));
    }
    copy
}

#[derive(Clone, Debug)]
enum Act {
    Create(u8, u8, u8, Vec<u8>),
    Update(u8, u8, Vec<u8>),
    Disable(u8, bool),
    Delete(u8),
    Purge(u8),
    AddCertificate(u8, u8),
    RemoveCertificate(u8, u8),
    AddPassword(u8, u8),
    RemovePassword(u8, u8),
}

fn update() -> impl Strategy<Value = Act> {
    let (all, few) = (0..8_u8, 0..4_u8);
    let names = || prop::collection::vec(0..6_u8, 0..3);
    prop_oneof![
        3 => (all.clone(), few.clone(), few.clone(), names()).prop_map(|(a, b, c, d)| Act::Create(a, b, c, d)),
        2 => (all.clone(), few.clone(), names()).prop_map(|(a, b, c)| Act::Update(a, b, c)),
        1 => (all.clone(), any::<bool>()).prop_map(|(a, b)| Act::Disable(a, b)),
        1 => all.clone().prop_map(Act::Delete),
        2 => all.clone().prop_map(Act::Purge),
        1 => (all.clone(), few.clone()).prop_map(|(a, b)| Act::AddCertificate(a, b)),
        1 => (all.clone(), few.clone()).prop_map(|(a, b)| Act::RemoveCertificate(a, b)),
        1 => (all.clone(), few.clone()).prop_map(|(a, b)| Act::AddPassword(a, b)),
        1 => (all, few).prop_map(|(a, b)| Act::RemovePassword(a, b)),
    ]
}

/// Registries 0 and 1, brokers 2 and 3, devices above.
fn run(catalog: &mut Catalog, at: u64, update: &Act) {
    let name = |n: u8| format!("r{n}");
    let own = |n: u8| id(&name(n));
    let aliases = |n: u8, texts: &[u8]| -> Vec<Alias> {
        let text = |t: &u8| ["a/", "a/b", "ab", "b", "c/", "c/d"][usize::from(*t)];
        let all = texts.iter().map(|t| alias(text(t), &name(n), "/"));
        all.filter(|_| n > 3).collect()
    };
    let version = LogPosition(at);
    match update {
        Act::Create(n, parent, named, texts) => {
            let text = ["", "x", "y", "z"][usize::from(*named)];
            let mut resource = match n {
                0 | 1 => Resource::registry(own(*n), folder(), text),
                2 | 3 => Resource::broker(own(*n), folder(), text),
                _ => Resource::device(own(*n), own(*parent), text),
            };
            resource.settings.aliases = aliases(*n, texts);
            resource.version = version;
            let _refused = catalog.create(resource);
        }
        Act::Update(n, named, texts) => {
            if let Some(resource) = catalog.get(&own(*n)) {
                let settings = Settings {
                    name: ["", "x", "y", "z"][usize::from(*named)].into(),
                    aliases: aliases(*n, texts),
                    ..Settings::default()
                };
                let _refused = catalog.update(own(*n), resource.version, settings, version);
            }
        }
        Act::Disable(n, disabled) => {
            let _refused = catalog.set_disabled(own(*n), *disabled, version);
        }
        Act::Delete(n) => {
            let _refused = catalog.delete(own(*n), version);
        }
        Act::Purge(n) => {
            let _removed = catalog.purge(own(*n), 2);
        }
        Act::AddCertificate(n, which) => {
            let _refused = catalog.add_certificate(own(*n), certificate(*which));
        }
        Act::RemoveCertificate(n, which) => {
            let _refused = catalog.remove_certificate(own(*n), Fingerprint([*which; 32]));
        }
        Act::AddPassword(n, which) => {
            let password = Password::new(own(*which), "$x");
            let _refused = catalog.add_password(own(*n), password);
        }
        Act::RemovePassword(n, which) => {
            let _refused = catalog.remove_password(own(*n), own(*which));
        }
    }
}

proptest! {
    #[test]
    fn indexes_are_what_the_resources_say(acts in prop::collection::vec(update(), 1..60)) {
        let mut catalog = Catalog::default();
        for (at, update) in acts.iter().enumerate() {
            run(&mut catalog, at as u64, update);
        }
        prop_assert_eq!(format!("{catalog:?}"), format!("{:?}", again(&catalog)));
    }
}
