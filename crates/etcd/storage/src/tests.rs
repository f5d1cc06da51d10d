//! The decisions about claims, on objects as the API server returns them.

use base_status::{Effect, OnWait, Reason};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use proptest::prelude::*;
use serde_json::{Value, from_value, json, to_value};

use crate::fit::{CONSENT_ENTRY, EXPANSION_ERROR, HAS_CONSENT, NOT_EXPANDABLE};
use crate::replace::WholeSet;
use crate::{Change, Fit, Request, Storage, Template};

fn spec(size: &str, class: Option<&str>) -> Value {
    json!({"storageClassName": class, "resources": {"requests": {"storage": size}}})
}

fn set(size: &str, class: Option<&str>, replicas: i32, has_consent: bool) -> Value {
    let annotations = json!({CONSENT_ENTRY: "replace-volumes/ID", HAS_CONSENT: has_consent.to_string()});
    json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": {"name": "demo-etcd", "uid": "old", "annotations": annotations},
        "spec": {"replicas": replicas, "newField": 1, "volumeClaimTemplates": [{"spec": spec(size, class)}]},
    })
}

fn template(set: &Value) -> Template {
    Template::of(&from_value::<StatefulSet>(set.clone()).unwrap()).unwrap()
}

/// Returns `set` after the Job has run.
fn change(set: &Value, size: &str, class: Option<&str>, has_consent: bool) -> Value {
    let storage = Storage { size: size.into(), class: class.map(Into::into) };
    let request = Request {
        stateful_set: "demo-etcd".into(),
        storage,
        consent_entry: "new".into(),
        has_consent,
        manifest: None,
    };
    let whole: WholeSet = from_value(set.clone()).unwrap();
    to_value(whole.with_storage(&template(set).storage, &request)).unwrap()
}

/// A claim from a template. Without a class, it has got the default one.
fn claim(request: &str, class: Option<&str>, capacity: Option<&str>) -> PersistentVolumeClaim {
    let mut fields = json!({"f:accessModes": {}});
    if class.is_some() {
        fields["f:storageClassName"] = json!({});
    }
    let manager = json!({"manager": "kube-controller-manager", "time": "1970-01-01T00:00:00Z", "fieldsV1": {"f:spec": fields}});

    let mut claim = json!({
        "metadata": {"name": "data-demo-etcd-0", "namespace": "tenant", "managedFields": [manager]},
        "spec": spec(request, class.or(Some("standard"))),
    });
    if let Some(capacity) = capacity {
        claim["spec"]["volumeName"] = json!("volume");
        claim["status"] = json!({"capacity": {"storage": capacity}});
    }
    from_value(claim).unwrap()
}

fn noted(mut claim: PersistentVolumeClaim, note: &str) -> PersistentVolumeClaim {
    claim.metadata.annotations = Some([(note.to_owned(), "why".to_owned())].into());
    claim
}

#[test]
fn a_small_volume_expands_and_is_replaced_only_if_its_class_cannot() {
    let small = || claim("2Gi", None, Some("2Gi"));
    let with_consent = template(&set("10Gi", None, 3, true));

    assert_eq!(with_consent.fit(&small()), Fit::Expand);
    assert_eq!(with_consent.fit(&claim("10Gi", None, Some("2Gi"))), Fit::Expanding);
    assert_eq!(with_consent.fit(&noted(small(), EXPANSION_ERROR)), Fit::ExpansionFailed("why".into()));
    assert_eq!(with_consent.fit(&noted(small(), NOT_EXPANDABLE)), Fit::Replace(Change::Size));
    assert!(with_consent.tries_expansion(&noted(small(), NOT_EXPANDABLE)), "the class may allow it by now");
}

#[test]
fn a_volume_that_is_large_enough_stays_whatever_its_claim_asks_for() {
    let with_consent = template(&set("10240Mi", Some("standard"), 3, true));
    for (request, capacity) in [("10Gi", "10Gi"), ("20Gi", "20Gi"), ("2Gi", "32Gi"), ("20Gi", "11G")] {
        let claim = noted(claim(request, None, Some(capacity)), NOT_EXPANDABLE);
        assert_eq!((with_consent.fit(&claim), with_consent.tries_expansion(&claim)), (Fit::Fits, false));
    }
}

#[test]
fn a_new_class_needs_consent_and_its_undoing_does_not() {
    let before = set("2Gi", None, 3, false);
    let (old, new) = (claim("2Gi", None, Some("2Gi")), claim("2Gi", Some("fast"), Some("2Gi")));
    let fits = |set: &Value| [&old, &new].map(|claim| template(set).fit(claim));
    assert_eq!(fits(&before), [Fit::Fits, Fit::Fits], "Kubernetes can assign the default class late");

    let unaccepted = change(&before, "2Gi", Some("fast"), false);
    assert_eq!(fits(&unaccepted), [Fit::Blocked(Change::Class), Fit::Fits]);
    assert_eq!(fits(&change(&unaccepted, "2Gi", None, false)), [Fit::Fits, Fit::KeepsClass]);

    let accepted = change(&before, "2Gi", Some("fast"), true);
    assert_eq!(fits(&accepted), [Fit::Replace(Change::Class), Fit::Fits]);
    assert_eq!(fits(&change(&accepted, "2Gi", None, false)), [Fit::Fits, Fit::KeepsClass]);
    assert_eq!(fits(&change(&accepted, "2Gi", None, true)), [Fit::Fits, Fit::Replace(Change::Class)]);
}

#[test]
fn only_a_return_to_an_earlier_class_counts_as_a_revert() {
    let waits_after = |classes: &[&str]| {
        let first = set("2Gi", Some("a"), 3, true);
        let last = classes.iter().fold(first, |set, class| change(&set, "2Gi", Some(class), false));
        !template(&last).fit(&claim("2Gi", Some("other"), Some("2Gi"))).is_final()
    };

    assert!(waits_after(&["b"]), "the consent was for an earlier change");
    assert!(waits_after(&["b", "c"]) && waits_after(&["b", "a", "b"]));
    assert!(!waits_after(&["b", "a"]) && !waits_after(&["b", "c", "a"]) && !waits_after(&["b", "c", "b"]));
}

#[test]
fn the_new_stateful_set_keeps_unknown_fields_and_not_the_old_identity() {
    let new = change(&set("2Gi", None, 1, true), "10Gi", None, false);
    assert_eq!((&new["spec"]["newField"], &new["metadata"]["uid"]), (&json!(1), &Value::Null));
    assert_eq!((template(&new).storage.size.as_str(), template(&new).has_consent), ("10Gi", false));
}

#[test]
fn a_manifest_replaces_the_spec_and_keeps_the_annotations_of_the_tool() {
    let mut old = set("2Gi", None, 1, false);
    old["metadata"]["annotations"]["tracking-id"] = json!("tenant");
    let [old, manifest] = [old, set("10Gi", None, 3, true)].map(|set| from_value::<WholeSet>(set).unwrap());

    let new = to_value(old.updated_to(manifest)).unwrap();
    assert_eq!((template(&new).ordinals, template(&new).has_consent), (0..3, true));
    assert_eq!(new["metadata"]["annotations"]["tracking-id"], "tenant");
}

#[test]
fn only_a_claim_from_the_template_without_a_volume_is_deleted_unasked() {
    let wanted = Storage { size: "2Gi".into(), class: None };
    let mut provided = claim("4Gi", None, None);
    provided.metadata.managed_fields.as_mut().unwrap()[0].manager = Some("kubectl".into());

    assert!(wanted.replaces_unbound(&claim("2Gi", Some("typo"), None)));
    assert!(wanted.replaces_unbound(&claim("2Ti", None, None)));
    for kept in [claim("2048Mi", None, None), claim("4Gi", Some("fast"), Some("4Gi")), provided] {
        assert!(!wanted.replaces_unbound(&kept), "{kept:?}");
    }
}

#[test]
fn the_status_names_each_step_that_is_missing() {
    let problem = |set: Value, claim, now| template(&set).problems(&[claim], now).pop().unwrap();
    let fixed = || noted(claim("2Gi", None, Some("2Gi")), NOT_EXPANDABLE);

    let blocked = problem(set("10Gi", None, 1, false), fixed(), 0);
    assert_eq!(
        (blocked.on_wait, blocked.message.as_str()),
        (OnWait::Fail, "the claim data-demo-etcd-0 has 2Gi of 10Gi, and cannot expand")
    );
    assert!(blocked.remedy.contains("add replace-volumes/ID to acceptedChanges, and set etcd.replicas to 3"));

    let replaced = problem(set("10Gi", None, 3, true), fixed(), 0);
    assert_eq!((replaced.effect, replaced.on_wait), (Effect::Progressing, OnWait::Wait));

    let reasons = [119, 120]
        .map(|now| problem(set("10Gi", None, 1, false), claim("10Gi", None, Some("2Gi")), now).reason);
    assert_eq!(reasons, [Reason::EtcdVolumesOutdated, Reason::Stalled]);
    assert_eq!(
        template(&set("10Gi", None, 0, false)).problems(&[fixed()], 0),
        [],
        "a pause waits for no claim"
    );
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_replacement_needs_consent_and_peers_and_its_result_fits(
        sizes in [1..4_u8, 1..4, 1..4],
        classes in prop::array::uniform2(prop::option::of(prop::sample::select(&["standard", "fast"][..]))),
        note in prop::sample::select(&[NOT_EXPANDABLE, EXPANSION_ERROR, "other"][..]),
        replicas in 0..6,
        has_consent: bool,
    ) {
        let [wanted, request, capacity] = sizes.map(|size| format!("{size}Gi"));
        let template = template(&change(&set(&request, classes[0], replicas, false), &wanted, classes[1], has_consent));
        let fit = template.fit(&noted(claim(&request, classes[0], Some(&capacity)), note));

        prop_assert!(!matches!(fit, Fit::Replace(_)) || (has_consent && replicas >= 3));
        prop_assert!(!fit.is_final() || capacity >= wanted);
        prop_assert_eq!(template.fit(&claim(&wanted, classes[1], Some(&wanted))), Fit::Fits);
    }
}
