//! What is found again after a start, what goes, and files that are damaged.

use std::{fs, os::unix::fs::PermissionsExt};

use mainstay_core::{
    ids::ResourceId,
    state::catalog::{Password, Resource},
};

use super::*;
use crate::mqtt::auth::{
    password::{hash_password, unmatched},
    tag::Tag,
};
use tempfile::TempDir;

const SECRET: &[u8] = b"Some-Passw0rd-77";

fn id(number: u8) -> ResourceId {
    ResourceId::from_random([number; 17])
}

impl KnownPasswords {
    fn name(&self, phc: &str) -> Tag {
        self.keys.load().oldest().name(phc)
    }

    fn share_with(&self, other: &Self) {
        let entries = self.table().newer_than(None, 0..table::BUCKETS);
        other.add_shared(&self.keys.load().to_bytes(), &entries);
    }
}

/// Remembers a password for a hash that no password has: it is found by its entry or not at all.
fn learn(remembered: &KnownPasswords, scratch: &mut Scratch) -> String {
    let phc = unmatched().unwrap();
    assert_eq!(remembered.find(scratch, &[&phc], SECRET), None);
    let name = remembered.name(&phc);
    let secret = remembered.keys.load().oldest().secret;
    let value = scratch.shorten(&secret, &name.0, SECRET).unwrap();
    remembered.table().put(&Entry { name, value });
    phc
}

#[test]
fn a_right_password_is_known_after_a_start_and_a_wrong_one_is_not() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("file");
    let mut scratch = Scratch::new();
    let remembered = KnownPasswords::open(&path).unwrap();
    let hashes = [
        hash_password(b"other").unwrap(),
        hash_password(SECRET).unwrap(),
    ];
    assert_eq!(remembered.find(&mut scratch, &hashes, b"wrong"), None);
    assert!(!remembered.table().has_name(remembered.name(&hashes[0])));
    assert_eq!(remembered.find(&mut scratch, &hashes, SECRET), Some(1));
    assert!(remembered.table().has_name(remembered.name(&hashes[1])));
    let phc = learn(&remembered, &mut scratch);
    remembered.save().unwrap();
    drop(remembered);

    let again = KnownPasswords::open(&path).unwrap();
    assert_eq!(again.recall(&mut scratch, &hashes, SECRET), Some(1));
    assert_eq!(again.recall(&mut scratch, &hashes, b"other"), None);
    assert_eq!(
        again.find(&mut scratch, &[&hashes[0], &phc], SECRET),
        Some(1)
    );
    assert_eq!(again.find(&mut scratch, &[&phc], b"Some-Passw0rd-78"), None);
    assert!(again.table().has_name(again.name(&hashes[1])));
    let mode = fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let bytes = fs::read(&path).unwrap();
    let has = |text: &[u8]| bytes.windows(text.len()).any(|window| window == text);
    assert!(!has(SECRET) && !has(b"argon2"));
    KnownPasswords::remove(&path).unwrap();
    KnownPasswords::remove(&path).unwrap();
    assert!(!path.exists());
}

#[test]
fn entries_go_with_their_credentials_from_the_file_too() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("file");
    let mut scratch = Scratch::new();
    let remembered = KnownPasswords::open(&path).unwrap();
    let [kept, gone] = [(); 2].map(|()| learn(&remembered, &mut scratch));
    remembered.save().unwrap();
    let full = fs::read(&path).unwrap();

    // It went while the node was down.
    let again = KnownPasswords::open(&path).unwrap();
    let mut catalog = Catalog::default();
    let owner =
        Resource::registry(id(1), id(2).into(), "r").with_password(Password::new(id(3), &kept));
    catalog.create(owner).unwrap();
    again.keep(&catalog);
    again.save().unwrap();
    assert_eq!(again.find(&mut scratch, &[&kept], SECRET), Some(0));
    assert_eq!(again.find(&mut scratch, &[&gone], SECRET), None);
    let left = fs::read(&path).unwrap();
    let name = again.name(&gone).0;
    let has = |bytes: &[u8]| bytes.windows(name.len()).any(|window| window == name);
    assert!(has(&full) && !has(&left));
}

#[test]
fn shared_entries_outlive_restarts_and_any_number_of_replaced_nodes() {
    let folder = TempDir::new().unwrap();
    let mut scratch = Scratch::new();
    let open = |node: usize| KnownPasswords::open(&folder.path().join(node.to_string())).unwrap();
    // As 0.4.0 wrote it.
    let head = [
        &b"mainstay remembered passwords 1\n"[..],
        &[0xfe; 32],
        &[0; 448],
    ];
    fs::write(folder.path().join("0"), head.concat()).unwrap();
    let mut previous = open(0);
    let first = learn(&previous, &mut scratch);
    for node in 1..2 * keys::MAX_KEYS {
        let new = open(node);
        previous.share_with(&new);
        assert!(new.has_unchecked());
        let own = learn(&new, &mut scratch);
        new.save().unwrap();
        previous = open(node);
        for phc in [&first, &own] {
            assert_eq!(previous.recall(&mut scratch, &[phc], SECRET), Some(0));
            assert_eq!(previous.recall(&mut scratch, &[phc], b"wrong"), None);
        }
    }
}

#[test]
fn entries_of_two_keys_are_found_and_wiped_alike() {
    let folder = TempDir::new().unwrap();
    let mut scratch = Scratch::new();
    let nodes = ["a", "b"].map(|name| KnownPasswords::open(&folder.path().join(name)).unwrap());
    let hashes = nodes.each_ref().map(|node| learn(node, &mut scratch));
    nodes[0].share_with(&nodes[1]);
    nodes[1].share_with(&nodes[0]);
    for (node, kept) in nodes.iter().zip(hashes.iter().rev()) {
        let mut known = |phc| node.recall(&mut scratch, &[phc], SECRET).is_some();
        assert!(hashes.iter().all(&mut known));
        let (mut catalog, password) = (Catalog::default(), Password::new(id(3), kept));
        let owner = Resource::registry(id(1), id(2).into(), "r").with_password(password);
        catalog.create(owner).unwrap();
        node.keep(&catalog);
        assert!(hashes.iter().all(|phc| known(phc) == (phc == kept)));
    }
}

#[test]
fn a_damaged_file_costs_only_what_it_held() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("file");
    let mut scratch = Scratch::new();
    let remembered = KnownPasswords::open(&path).unwrap();
    let phc = learn(&remembered, &mut scratch);
    remembered.save().unwrap();
    let whole = fs::read(&path).unwrap();
    let changed = |from: usize, to: usize| {
        let mut bytes = whole.clone();
        bytes[from..to].iter_mut().for_each(|byte| *byte ^= 0x5a);
        bytes
    };
    for (what, bytes) in [
        ("empty", Vec::new()),
        ("another file", b"something else".repeat(1_000)),
        ("cut in its head", whole[..40].to_vec()),
        ("cut behind it", whole[..600].to_vec()),
        ("another key", changed(32, 64)),
        ("other entries", changed(512, whole.len())),
    ] {
        fs::write(&path, bytes).unwrap();
        let again = KnownPasswords::open(&path).unwrap();
        assert_eq!(again.find(&mut scratch, &[&phc], SECRET), None, "{what}");
        let new = learn(&again, &mut scratch);
        again.save().unwrap();
        let after = KnownPasswords::open(&path).unwrap();
        assert_eq!(after.find(&mut scratch, &[&new], SECRET), Some(0), "{what}");
    }
}
