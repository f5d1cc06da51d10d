//! A hostile writer, who can read and add objects. It knows the operator's recipient, but has only the
//! data key of another cluster.

use bytes::Bytes;
use object_store::path::Path;
use pki_age::KeyBundle;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_xorshift::XorShiftRng;
use time::Duration;

use super::check::{Findings, OPERATOR};
use super::fake_cluster::identity_text;
use super::world::World;
use crate::store::{BaseName, BundleName, Checkpoint, DataKey, SegmentName, Subject, TimelineInfo};

/// The number of the other cluster's data identity.
pub(super) const OTHER_CLUSTER: u8 = 66;

/// Adds objects under new names. That does not count as harm, so all other checks stay strict.
pub(super) async fn plant(world: &World, findings: &mut Findings, seed: u64) {
    let (store, random) = (&world.cluster.store, &mut XorShiftRng::seed_from_u64(seed));
    // The checks compare a copy, because the service keeps writing.
    let copy = store.fork();
    let (before, existing) = (copy.client().catalog().await.unwrap(), copy.paths().await);
    // A copy of a planted object could get back the name of one that has expired.
    let originals = copy.authentic_paths().await;

    let other_key: DataKey = identity_text(OTHER_CLUSTER).parse().unwrap();
    let recipients = [OPERATOR.recipient().clone()];
    let other_bundle =
        Bytes::from(KeyBundle::encrypt(&recipients, &identity_text(OTHER_CLUSTER), b"{}").unwrap());

    for _ in 0..20 {
        let Some((timeline, original)) = before.timelines.choose(random).zip(originals.choose(random)) else {
            return;
        };
        let Some((path, tag)) = original.as_ref().split_once('/').unwrap().1.rsplit_once('.') else {
            continue;
        };

        let contents = [copy.content(original).await, Bytes::new(), "garbage".into(), other_bundle.clone()];
        let content = contents.choose(random).unwrap();
        let revision = *[1, timeline.highest_revision() + 1, i64::MAX / 2 - 1].choose(random).unwrap();
        let time = world.now() + Duration::days(*[-9, 0, 90_000].choose(random).unwrap());
        let (id, sha256) = ("0a".to_owned(), BundleName::checksum(content));
        let paths = [
            path.to_owned(),
            format!("{path}.damaged"),
            BundleName { revision, time, id, sha256, admin_kubeconfig: u64::MAX }.path(),
            SegmentName { first: 1, last: revision, from: time, until: time }.path(),
            BaseName { start: revision, began: time }.manifest_path(),
            BaseName { start: revision, began: time }.data_path(),
            Checkpoint { revision, time }.path(),
        ];
        let path = paths.choose(random).unwrap();

        let created = if random.random_bool(0.2) { time } else { timeline.info.created };
        let folder = TimelineInfo { created, ..timeline.info.clone() }.to_string();
        let tags =
            [String::new(), format!(".{tag}"), format!(".{}", other_key.tag(Subject::Name(&folder, path)))];
        let planted = Path::from(format!("{folder}/{path}{}", tags.choose(random).unwrap()));

        if !existing.contains(&planted) {
            store.put_directly(&planted, content.clone()).await;
            copy.put_directly(&planted, content.clone()).await;
        }
    }

    let after = copy.client().unlock(&OPERATOR).await.unwrap().catalog().await;
    findings.require(after == Ok(before), "a planted object changes the catalog", seed);
}
