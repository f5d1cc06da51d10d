//! The work that a scan causes in etcd grows in line with the number of keys
//! (`docs/design/etcd.md#scans`).

mod counter;

use etcd_api::MemberClient;
use etcd_planner::stored::KeySpace;
use test_harness::{PlainEtcd, fill_etcd};

use self::counter::{Work, count};

const KEYS: usize = 20_000;
/// Pages of 128 keys that all reach to the end of the range count each of [`KEYS`] 78 times.
const MAX_COUNTS_PER_KEY: usize = 32;
/// Narrow ranges must not save that work at the price of many more requests.
const MIN_KEYS_PER_REQUEST: usize = 32;

/// A name for a kind of keys, and a function that returns the key with a number.
type Distribution = (&'static str, fn(usize) -> String);

const DISTRIBUTIONS: [Distribution; 8] = [
    ("numbered", |number| format!("pods/default/web-{number:08}")),
    ("hashed", |number| format!("pods/default/web-{:016x}", scramble(number))),
    ("small-namespaces", |number| format!("pods/team-{}/{}-{number}", number / 200, "a".repeat(40))),
    ("small-resources", |number| format!("example.com/kind{}/default/{number}", number / 3)),
    ("long-prefix", |number| format!("pods/default/{}{number}", "a".repeat(240))),
    ("distant-digits", |number| {
        let digits: Vec<String> = format!("{number:05}").chars().map(String::from).collect();
        format!("pods/default/{}", digits.join(&"-".repeat(20)))
    }),
    ("small-before-large", |number| match number {
        0..2000 => format!("configmaps/default/{number}"),
        _ => format!("secrets/{}/{number}", "z".repeat(60)),
    }),
    ("not-ascii", |number| format!("roles/default/{}{number}", "ÿ\u{7f}役".repeat(10))),
];

fn scramble(number: usize) -> u64 {
    (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

async fn start_etcd() -> PlainEtcd {
    PlainEtcd::start(tempfile::tempdir().unwrap()).await
}

/// Reads the keys as a restore in place and a recovery do.
async fn read_changes(client: &MemberClient, name: &str) -> Vec<Vec<u8>> {
    let mut pages = client.pages(&format!("/{name}/"), &format!("/{name}0"));
    let mut keys = Vec::new();
    while let Some(page) = pages.next().await.unwrap() {
        let bytes: usize = page.iter().flat_map(|change| &change.value).map(Vec::len).sum();
        assert!(bytes <= 4 << 20, "a page has {bytes} bytes");
        keys.extend(page.into_iter().map(|change| change.key));
    }
    keys
}

/// Reads the keys as a drill, an import and a restore into a new control plane do.
async fn read_objects(client: &MemberClient, name: &str) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    let visit = |key: &[u8], _: &[u8]| {
        keys.push(key.to_vec());
    };
    client.read_objects(&KeySpace::new(name), visit).await.unwrap();
    keys
}

fn is_linear(work: Work) -> bool {
    work.counted <= KEYS * MAX_COUNTS_PER_KEY && work.requests <= KEYS / MIN_KEYS_PER_REQUEST
}

#[tokio::test]
async fn a_scan_returns_each_key_once_and_makes_etcd_count_it_only_a_few_times() {
    let mut etcd = start_etcd().await;
    let mut excessive = Vec::new();
    for (name, path) in DISTRIBUTIONS {
        let key = |number| format!("/{name}/{}", path(number));
        fill_etcd(&mut etcd.client, KEYS, |number| (key(number), b"{}".to_vec())).await;
        let mut expected: Vec<Vec<u8>> = (0..KEYS).map(|number| key(number).into_bytes()).collect();
        expected.sort();

        let changes = count(&etcd, async |client| read_changes(&client, name).await).await;
        let objects = count(&etcd, async |client| read_objects(&client, name).await).await;
        for (reader, (keys, work)) in [("changes", changes), ("objects", objects)] {
            println!("{name}, {reader}: {work:?}");
            assert!(keys == expected, "{name}, {reader}: the keys differ");
            assert_eq!(work.returned, KEYS);
            if !is_linear(work) {
                excessive.push((name, reader));
            }
        }
    }
    assert_eq!(excessive, []);
}

#[tokio::test]
async fn large_values_after_small_ones_come_in_small_pages() {
    let mut etcd = start_etcd().await;
    fill_etcd(&mut etcd.client, 3000, |number| (format!("/mixed/pods/a/{number}"), vec![0; 10])).await;
    fill_etcd(&mut etcd.client, 20, |number| (format!("/mixed/pods/a/2{number}x"), vec![0; 1 << 20])).await;

    let (keys, _) = count(&etcd, async |client| read_changes(&client, "mixed").await).await;
    assert!(keys.len() == 3020 && keys.is_sorted());
}

#[tokio::test]
async fn the_search_for_the_largest_resources_is_linear_too() {
    const EACH: usize = 3000;
    let mut etcd = start_etcd().await;
    let client = &mut etcd.client;
    fill_etcd(client, EACH, |number| (format!("/registry/pods/default/{number}"), vec![0; 1024])).await;
    fill_etcd(client, EACH, |number| (format!("/registry/kind{}/{number}", number / 3), vec![0])).await;
    fill_etcd(client, EACH, |number| (format!("without-a-directory-{number}"), vec![0])).await;

    let (largest, work) = count(&etcd, async |client| client.largest_resources().await.unwrap()).await;
    println!("{work:?}");
    assert_eq!(largest.unwrap(), "largest resources: pods (3 MiB in 3000 objects)");
    assert!(work.counted <= 3 * EACH * MAX_COUNTS_PER_KEY, "{work:?}");
}

#[tokio::test]
async fn the_size_of_a_large_resource_is_extrapolated() {
    let mut etcd = start_etcd().await;
    let client = &mut etcd.client;
    fill_etcd(client, 30_000, |number| (format!("/registry/pods/default/{number:05}"), vec![0; 100])).await;
    fill_etcd(client, 2, |number| (format!("/registry/secrets/default/{number}"), vec![0; 1 << 20])).await;

    let (largest, work) = count(&etcd, async |client| client.largest_resources().await.unwrap()).await;
    let expected = "largest resources: pods (3 MiB in 30000 objects), secrets (2 MiB in 2 objects)";
    assert_eq!(largest.unwrap(), expected);
    assert!(work.returned < 21_000, "{work:?}");
}
