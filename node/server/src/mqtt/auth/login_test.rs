//! Logins against a catalog with real hashes.

use std::net::{IpAddr, Ipv4Addr};

use futures_util::FutureExt;
use mainstay_core::{
    ids::{Actor, ResourceId, SpaceId},
    state::catalog::{
        self, Catalog, Credential, Fingerprint, Password, Resource, ShownFingerprint,
    },
    time::WallTime,
};
use tokio::runtime::Handle;

use super::{
    guesses::{FAILURES, MAX_DELAY, PACE},
    *,
};
use crate::runtime::{
    tasks::Tasks,
    tls::{self, ClientCertificate, ProvenCertificate},
};

fn id(number: u8) -> ResourceId {
    ResourceId::from_random([number; 17])
}

fn password(number: u8, text: &str) -> Password {
    Password::new(id(number), &hash_password(text.as_bytes()).unwrap())
}

fn catalog() -> Catalog {
    let mut catalog = Catalog::default();
    let folder = || id(1).into();
    let resources = [
        Resource::registry(id(2), folder(), "fleet")
            .with_password(password(10, "old"))
            .with_password(password(11, "new")),
        Resource::device(id(3), id(2), "d").with_password(password(12, "dev")),
        Resource::broker(id(4), folder(), "b"),
    ];
    for resource in resources {
        catalog.create(resource).unwrap();
    }
    catalog
}

const HERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const ELSEWHERE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));

fn with<'a>(username: Option<&'a str>, password: Option<&'a [u8]>) -> Attempt<'a> {
    Attempt {
        address: HERE,
        listener: "mqtt",
        server_name: None,
        username,
        password,
        requires_certificate: false,
        certificate: None,
        chain: &[],
    }
}

#[tokio::test]
async fn the_right_password_says_who_it_is_and_by_which_credential() {
    let tasks = Tasks::new(Handle::current());
    let auth = Authenticator::spawn(&tasks, None).unwrap();
    let catalog = catalog();
    for _ in 0..2 {
        let login = auth
            .check(&catalog, with(Some(id(2).as_str()), Some(b"new")))
            .await;
        let Authenticated {
            principal,
            credential,
            ..
        } = login.unwrap();
        assert_eq!(principal.space, SpaceId::Registry(id(2)));
        assert_eq!(principal.actor, Actor::Registry);
        assert_eq!(credential, Credential::Password(id(11)));
    }
    let Authenticated { principal, .. } = auth
        .check(&catalog, with(Some(id(3).as_str()), Some(b"dev")))
        .await
        .unwrap();
    assert_eq!(principal.actor, Actor::Device(id(3)));
    tasks.stop().cancel();
    assert!(tasks.ended(std::time::Duration::from_secs(10)).await);
}

#[tokio::test]
async fn all_else_is_denied_and_the_log_can_tell_why() {
    let tasks = Tasks::new(Handle::current());
    let auth = Authenticator::spawn(&tasks, None).unwrap();
    let catalog = catalog();
    let registry = id(2);
    let (unknown, bare) = (id(5), id(4));
    type Case<'a> = (Option<&'a str>, Option<&'a [u8]>, LoginRefusal);
    let cases: [Case<'_>; 7] = [
        (
            Some(registry.as_str()),
            Some(b"wrong"),
            LoginRefusal::WrongPassword(registry),
        ),
        (Some(registry.as_str()), None, LoginRefusal::NoCredential),
        (
            Some(registry.as_str()),
            Some(b""),
            LoginRefusal::NoCredential,
        ),
        (
            Some(unknown.as_str()),
            Some(b"new"),
            LoginRefusal::UnknownUser,
        ),
        (
            Some(bare.as_str()),
            Some(b"new"),
            LoginRefusal::WrongPassword(bare),
        ),
        (Some("not an id"), Some(b"new"), LoginRefusal::UnknownUser),
        (None, None, LoginRefusal::NoCredential),
    ];
    for (username, password, why) in cases {
        // Once looked at, once known.
        for _ in 0..2 {
            let login = auth.check(&catalog, with(username, password)).await;
            assert_eq!(login, Err(why.clone()), "{username:?}");
        }
    }
}

/// Guesses until no more passwords of the user are looked at from here.
async fn guess(auth: &Authenticator, catalog: &Catalog, user: ResourceId) {
    // A few at a time: on a busy machine the last of many would wait too long for its hash.
    let numbers: Vec<u32> = (0..FAILURES).collect();
    for some in numbers.chunks(4) {
        let mut guesses = tokio::task::JoinSet::new();
        for number in some {
            let (auth, catalog) = (auth.clone(), catalog.clone());
            let guess = format!("guess {number}");
            guesses.spawn(async move {
                let attempt = with(Some(user.as_str()), Some(guess.as_bytes()));
                auth.check(&catalog, attempt).await
            });
        }
        for login in guesses.join_all().await {
            assert_eq!(login, Err(LoginRefusal::WrongPassword(user)));
        }
    }
}

#[tokio::test]
async fn past_the_limit_a_cached_password_waits_for_its_turn_like_a_guess() {
    let tasks = Tasks::new(Handle::current());
    let auth = Authenticator::spawn(&tasks, None).unwrap();
    let catalog = catalog();
    let (registry, device) = (id(2), id(3));
    let old = with(Some(registry.as_str()), Some(b"old"));
    assert!(auth.check(&catalog, old).await.is_ok());
    guess(&auth, &catalog, registry).await;
    let try_as = async |user: ResourceId, password: String| {
        let attempt = with(Some(user.as_str()), Some(password.as_bytes()));
        auth.check(&catalog, attempt).await.map(|_| ())
    };
    // In order: these take all turns, and the rest is refused unchecked.
    let turns = MAX_DELAY.div_duration_f64(PACE) as usize;
    let guesses = (1..turns).map(|number| format!("another {number}"));
    let passwords = guesses.chain(["old", "one more", "old", "new", "guess 0"].map(String::from));
    let attempts = passwords.map(|password| Box::pin(try_as(registry, password)));
    let mut attempts: Vec<_> = attempts.collect();
    let mut at_once: Vec<_> = attempts.iter_mut().map(FutureExt::now_or_never).collect();
    let repeated = Some(Err(LoginRefusal::WrongPassword(registry)));
    assert_eq!(at_once.pop(), Some(repeated), "it is no new guess");
    let unchecked = Some(Err(LoginRefusal::TooManyGuesses));
    assert_eq!(at_once[turns + 1..], [unchecked.clone(), unchecked]);
    assert_eq!(at_once[turns - 1], None, "the right one waits");
    assert_eq!(attempts.remove(turns - 1).await, Ok(()));
    assert_eq!(attempts.remove(1).await, Err(LoginRefusal::WrongPastLimit));
    // Other names and other addresses are not limited.
    assert_eq!(try_as(device, "dev".into()).await, Ok(()));
    let mut new = with(Some(registry.as_str()), Some(b"new"));
    new.address = ELSEWHERE;
    assert!(auth.check(&catalog, new).await.is_ok());
}

#[tokio::test]
async fn one_wrong_password_again_and_again_keeps_nobody_out() {
    let tasks = Tasks::new(Handle::current());
    let auth = Authenticator::spawn(&tasks, None).unwrap();
    let catalog = catalog();
    let device = id(3);
    let wrong = with(Some(device.as_str()), Some(b"mistyped"));
    for _ in 0..10 * FAILURES {
        let login = auth.check(&catalog, wrong).await;
        assert_eq!(login, Err(LoginRefusal::WrongPassword(device)));
    }
    let right = with(Some(device.as_str()), Some(b"dev"));
    assert!(auth.check(&catalog, right).await.is_ok());
}

#[tokio::test]
async fn a_password_whose_clients_leave_during_its_check_counts_as_one_guess() {
    let tasks = Tasks::new(Handle::current());
    let auth = Authenticator::spawn(&tasks, None).unwrap();
    let (catalog, device) = (catalog(), id(3));
    let attempt = |password| with(Some(device.as_str()), Some(password));
    for _ in 0..2 * FAILURES {
        let _ = auth.check(&catalog, attempt(b"dev")).now_or_never();
    }
    let login = auth.check(&catalog, attempt(b"mistyped")).await;
    assert_eq!(login, Err(LoginRefusal::WrongPassword(device)));
}

#[tokio::test]
async fn a_removed_credential_is_denied_although_it_was_verified_before() {
    let tasks = Tasks::new(Handle::current());
    let auth = Authenticator::spawn(&tasks, None).unwrap();
    let registry = id(2);
    assert!(
        auth.check(&catalog(), with(Some(registry.as_str()), Some(b"old")))
            .await
            .is_ok()
    );
    let empty = Catalog::default();
    let login = auth
        .check(&empty, with(Some(registry.as_str()), Some(b"old")))
        .await;
    assert_eq!(login, Err(LoginRefusal::UnknownUser));
}

#[tokio::test]
async fn many_at_once_with_one_credential_share_its_hash() {
    let tasks = Tasks::new(Handle::current());
    let auth = Authenticator::spawn(&tasks, None).unwrap();
    let catalog = catalog();
    let mut logins = tokio::task::JoinSet::new();
    for _ in 0..5_000 {
        let (auth, catalog) = (auth.clone(), catalog.clone());
        logins.spawn(async move {
            auth.check(&catalog, with(Some(id(3).as_str()), Some(b"dev")))
                .await
        });
    }
    // Each with a hash of its own they would wait longer than they may.
    for login in logins.join_all().await {
        assert!(login.is_ok());
    }
}

const OWN: Fingerprint = Fingerprint([20; 32]);
const OTHERS: Fingerprint = Fingerprint([21; 32]);
const UNKNOWN: Fingerprint = Fingerprint([22; 32]);

/// The catalog above, with a certificate of the device and one of the registry.
fn with_certificates() -> Catalog {
    let mut catalog = catalog();
    for (owner, fingerprint) in [(id(3), OWN), (id(2), OTHERS)] {
        let certificate = catalog::Certificate {
            fingerprint,
            shown: ShownFingerprint([0; 20]),
            der: Vec::new().into(),
            created_at: WallTime::default(),
        };
        catalog.add_certificate(owner, certificate).unwrap();
    }
    catalog
}

fn proven(fingerprint: Fingerprint) -> ClientCertificate {
    ClientCertificate::Proven(ProvenCertificate::pretended(fingerprint))
}

/// Who a login turns out to be, and by what.
type Outcome = Result<(ResourceId, Credential), LoginRefusal>;

async fn log_in(catalog: &Catalog, auth: &Authenticator, attempt: Attempt<'_>) -> Outcome {
    let Authenticated {
        principal,
        credential,
        ..
    } = auth.check(catalog, attempt).await?;
    assert!(
        catalog.is_login_allowed(&principal, credential),
        "the Claim will be refused"
    );
    Ok((principal.resource_id(), credential))
}

#[tokio::test]
async fn the_table_of_certificate_and_password_holds_row_by_row() {
    let tasks = Tasks::new(Handle::current());
    let auth = Authenticator::spawn(&tasks, None).unwrap();
    let catalog = with_certificates();
    let (registry, device) = (id(2), id(3));
    let (own, others, unknown) = (proven(OWN), proven(OTHERS), proven(UNKNOWN));
    let unfit = tls::UnsupportedCertificate::RsaSize { bits: 1024 };
    let unproven = ClientCertificate::Unproven(unfit.clone());
    let (user, right, wrong) = (device.as_str(), &b"dev"[..], &b"bad"[..]);
    let bad = LoginRefusal::WrongPassword(device);
    let nobody = LoginRefusal::UnknownUser;
    let by_password = Ok((device, Credential::Password(id(12))));
    let by_certificate = Ok((device, Credential::Certificate(OWN)));
    type Row<'a> = (
        Option<&'a ClientCertificate>,
        Option<&'a str>,
        Option<&'a [u8]>,
        Outcome,
    );
    let rows: [Row<'_>; 23] = [
        // invalid, invalid
        (Some(&unknown), Some(user), Some(wrong), Err(bad.clone())),
        (Some(&unproven), Some(user), Some(wrong), Err(bad.clone())),
        (None, Some(user), Some(wrong), Err(bad.clone())),
        // invalid, correct
        (Some(&unknown), Some(user), Some(right), by_password.clone()),
        (
            Some(&unproven),
            Some(user),
            Some(right),
            by_password.clone(),
        ),
        (None, Some(user), Some(right), by_password.clone()),
        // correct, invalid
        (Some(&own), Some(user), Some(wrong), Err(bad.clone())),
        (Some(&own), None, Some(wrong), Err(nobody.clone())),
        (Some(&own), Some(""), Some(wrong), Err(nobody)),
        // correct, correct
        (Some(&own), Some(user), Some(right), by_password.clone()),
        // correct of another, correct
        (Some(&others), Some(user), Some(right), by_password),
        // correct, none given; a username then counts if it is empty or the owner's ID
        (Some(&own), None, None, by_certificate.clone()),
        (Some(&own), Some(""), None, by_certificate.clone()),
        (Some(&own), Some(user), None, by_certificate.clone()),
        (Some(&own), Some(""), Some(b""), by_certificate.clone()),
        (Some(&own), Some(user), Some(b""), by_certificate),
        (
            Some(&others),
            Some(registry.as_str()),
            None,
            Ok((registry, Credential::Certificate(OTHERS))),
        ),
        (
            Some(&own),
            Some(registry.as_str()),
            None,
            Err(LoginRefusal::OtherUser),
        ),
        (
            Some(&own),
            Some("someone"),
            Some(b""),
            Err(LoginRefusal::OtherUser),
        ),
        // no password, and nothing that proves anything
        (
            Some(&unknown),
            None,
            None,
            Err(LoginRefusal::UnknownCertificate),
        ),
        (
            Some(&unproven),
            None,
            None,
            Err(LoginRefusal::Unproven(unfit)),
        ),
        (None, Some(user), None, Err(LoginRefusal::NoCredential)),
        (None, None, None, Err(LoginRefusal::NoCredential)),
    ];
    for (number, (certificate, username, password, expected)) in rows.into_iter().enumerate() {
        let attempt = Attempt {
            certificate,
            ..with(username, password)
        };
        let outcome = log_in(&catalog, &auth, attempt).await;
        assert_eq!(outcome, expected, "row {number}");
    }
}

#[tokio::test]
async fn a_certificate_that_a_proxy_names_is_judged_as_it_was_stored() {
    let tasks = Tasks::new(Handle::current());
    let auth = Authenticator::spawn(&tasks, None).unwrap();
    let mut catalog = catalog();
    for (owner, fingerprint, year) in [(id(3), OWN, 2_900), (id(2), OTHERS, 2_020)] {
        let mut params = rcgen::CertificateParams::default();
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = catalog::Certificate {
            fingerprint,
            shown: ShownFingerprint([0; 20]),
            der: params.self_signed(&key).unwrap().der().to_vec().into(),
            created_at: WallTime::default(),
        };
        catalog.add_certificate(owner, certificate).unwrap();
    }
    let vouched = |fingerprint, expired| {
        ClientCertificate::Vouched(tls::VouchedCertificate::new(fingerprint, expired))
    };
    let (accepted, refused) = (tls::ExpiredPolicy::Accepted, tls::ExpiredPolicy::Refused);
    for (certificate, who) in [
        (vouched(OWN, refused), Some(id(3))),
        (vouched(OTHERS, accepted), Some(id(2))),
        (vouched(OTHERS, refused), None),
        (vouched(UNKNOWN, accepted), None),
    ] {
        let attempt = Attempt {
            certificate: Some(&certificate),
            ..with(None, None)
        };
        let outcome = log_in(&catalog, &auth, attempt).await;
        assert_eq!(outcome.ok().map(|(who, _)| who), who, "{certificate:?}");
    }
    // The log of its owner has the refusal.
    let expired = vouched(OTHERS, refused);
    let attempt = Attempt {
        certificate: Some(&expired),
        ..with(None, None)
    };
    let named = attempt.named(&catalog).unwrap();
    assert_eq!(named.space, SpaceId::Registry(id(2)));
}

#[tokio::test]
async fn a_right_credential_of_a_disabled_space_is_told_so_and_a_wrong_one_is_not() {
    let tasks = Tasks::new(Handle::current());
    let auth = Authenticator::spawn(&tasks, None).unwrap();
    let mut catalog = with_certificates();
    let version = catalog.get(&id(2)).unwrap().version;
    catalog.set_disabled(id(2), true, version).unwrap();
    let device = id(3);
    let own = proven(OWN);
    let attempt = |password, certificate| Attempt {
        certificate,
        ..with(Some(device.as_str()), password)
    };
    for (attempt, expected) in [
        (attempt(Some(b"dev"), None), LoginRefusal::Disabled),
        (attempt(None, Some(&own)), LoginRefusal::Disabled),
        (
            attempt(Some(b"bad"), Some(&own)),
            LoginRefusal::WrongPassword(device),
        ),
    ] {
        assert_eq!(log_in(&catalog, &auth, attempt).await, Err(expected));
    }
}
