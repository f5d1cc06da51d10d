//! A rotation driven by one life after the other, in time that passes for everybody but the machine's clock. The place is a
//! fake: everybody confirms at once.

use std::cell::Cell;

use base_names::Component;
use time::macros::datetime;
use tokio::time::timeout;

use super::*;
use crate::founding::{found_authority, found_shared_keys};

const KEPT: Kept = Kept::Shared(SharedKeySet::ServiceAccount);
const OVERLAP: Duration = Duration::from_secs(3000);
const API_SERVER: &str = "kube-apiserver-0";

struct Fake {
    keys: Rc<AuthorityKeys>,
    writes: Rc<Cell<usize>>,
    /// Who answers where the API server should be.
    answers: &'static str,
}

impl RotationPlace for Fake {
    const SETTLE: Duration = Duration::from_secs(30);

    fn wanted(&self) -> Result<WantedKeys, String> {
        Ok(WantedKeys::default())
    }

    async fn instances(&self, _what: Rotated) -> Result<Vec<Sighted>, String> {
        let component = Component::KubeApiserver;
        let board = StatusBoard::new(self.answers, component, "0");
        let generation = self.keys.shared(SharedKeySet::ServiceAccount).map_or(0, |keys| keys.generation);
        board.key_generation(SharedKeySet::ServiceAccount.name(), generation);
        Ok(vec![Sighted::asked(API_SERVER.to_owned(), component, Some(board.document()))])
    }

    async fn store(&self, _kept: Kept, _before: &StoredKeys, _after: &StoredKeys) -> Result<(), String> {
        self.writes.set(self.writes.get() + 1);
        Ok(())
    }

    fn publish(&self, _keys: &AuthorityKeys, _generations: &PublishedGenerations) {}
}

/// One life of a certificate-authority that is asked for key 2.
fn life(keys: &Rc<AuthorityKeys>, writes: &Rc<Cell<usize>>, answers: &'static str) -> Rotations<Fake> {
    let place = Fake { keys: Rc::clone(keys), writes: Rc::clone(writes), answers };
    let settings = RotationSettings {
        wanted: WantedKeys { service_account_key: 2, ..WantedKeys::default() },
        token_notice: Duration::ZERO,
        token_overlap: OVERLAP,
        authority_overlap: OVERLAP,
    };
    let board = StatusBoard::new("certificate-authority-0", Component::CertificateAuthority, "0");
    Rotations::new(Rc::clone(keys), place, settings, board, String::new())
}

fn founded() -> Rc<AuthorityKeys> {
    let founded = StoredKeys::founded(found_shared_keys(SharedKeySet::ServiceAccount).unwrap());
    Rc::new(AuthorityKeys::assemble(BTreeMap::from([(KEPT, founded)]), String::new()).unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_stage_is_not_confirmed_by_who_has_the_address_of_an_instance() {
    let (keys, writes) = (founded(), Rc::default());
    let rotations = life(&keys, &writes, "somebody-else");
    timeout(Duration::from_secs(3600), rotations.carry_out()).await.unwrap_err();
    assert_eq!(keys.stored(KEPT).unwrap().position().stage, Stage::Introduced);
    let status = &rotations.board.document().rotations[0];
    let waits_for = "kube-apiserver-0 (\"somebody-else\" answers in its place) to take up generation 2";
    assert_eq!(status.waits_for.as_deref(), Some(waits_for));
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_by_time_that_passed_and_another_life_goes_on_with_it() {
    let (keys, writes) = (founded(), Rc::<Cell<usize>>::default());
    let stage = || keys.stored(KEPT).unwrap().position().stage;
    let seconds = Duration::from_secs;

    let first = life(&keys, &writes, API_SERVER);
    timeout(seconds(50), first.carry_out()).await.unwrap_err();
    assert_eq!(stage(), Stage::Used, "each stage is left alone for 30 s");
    timeout(seconds(1400), first.carry_out()).await.unwrap_err();
    assert_eq!(
        (stage(), writes.get()),
        (Stage::Retiring, 3 + 11),
        "three stages, eleven parts of two minutes"
    );
    drop(first);

    // 1390 s have passed since the last stage, 1320 are stored.
    let second = life(&keys, &writes, API_SERVER);
    timeout(seconds(1600), second.carry_out()).await.unwrap_err();
    assert_eq!(stage(), Stage::Retiring, "no second counts that has not passed");
    timeout(seconds(100), second.carry_out()).await.unwrap_err();
    assert_eq!(stage(), Stage::Settled, "no more than one part is lost");
}

#[tokio::test(start_paused = true)]
async fn a_new_key_signs_only_when_those_outside_had_time_to_know_it() {
    let (keys, writes) = (founded(), Rc::default());
    let stage = || keys.stored(KEPT).unwrap().position().stage;
    let mut rotations = life(&keys, &writes, API_SERVER);
    rotations.settings.token_notice = Duration::from_secs(3600);
    timeout(Duration::from_secs(3590), rotations.carry_out()).await.unwrap_err();
    assert_eq!(stage(), Stage::Introduced);
    let waits_for = rotations.board.document().rotations[0].waits_for.clone().unwrap();
    assert!(waits_for.contains("/openid/v1/jwks"), "{waits_for}");
    timeout(Duration::from_secs(20), rotations.carry_out()).await.unwrap_err();
    assert_eq!(stage(), Stage::Used);
}

#[tokio::test(start_paused = true)]
async fn time_in_which_no_api_server_shows_the_new_key_gives_nobody_notice() {
    let (keys, writes) = (founded(), Rc::default());
    let with_notice = |answers| {
        let mut rotations = life(&keys, &writes, answers);
        rotations.settings.token_notice = Duration::from_secs(3600);
        rotations
    };
    timeout(Duration::from_secs(8 * 3600), with_notice("somebody-else").carry_out()).await.unwrap_err();
    timeout(Duration::from_secs(3000), with_notice(API_SERVER).carry_out()).await.unwrap_err();
    assert_eq!(keys.stored(KEPT).unwrap().position().stage, Stage::Introduced);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_ca_is_told_and_in_time_that_somebody_must_ask_for_the_next() {
    let made = datetime!(2026-11-22 12:00 UTC);
    let (certificate, key) = found_authority(Authority::Etcd, made).unwrap();
    let founded = StoredKeys::founded_authority(certificate, key);
    let stored = BTreeMap::from([(Kept::Authority(Authority::Etcd), founded)]);
    let keys = Rc::new(AuthorityKeys::assemble(stored, String::new()).unwrap());
    let rotations = life(&keys, &Rc::default(), API_SERVER);
    timeout(Duration::from_secs(1), rotations.carry_out()).await.unwrap_err();
    let told = || rotations.board.document().certificates.remove(0);
    let after = |days| made + time::Duration::days(days);
    assert_eq!((told().profile.as_str(), told().not_after), ("ca-etcd", after(3650)));
    rotations.tell_ends(after(3559));
    assert_eq!(told().last_failure, None);
    rotations.tell_ends(after(3560));
    assert!(told().last_failure.unwrap().contains("rotate certificate-authorities"));
}
