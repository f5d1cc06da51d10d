//! Secrets of an earlier generation than what was published, as after somebody put back a backup. The API is a fake: it keeps what
//! it is given.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use base_names::ReleaseObjects;
use http::{Method, StatusCode};
use k8s_openapi::api::core::v1::Secret;
use net_health::{HealthClient, StatusBoard};
use net_http::{Limits, Request, Response, respond, serve};
use net_management_api::ManagementArguments;
use serde_json::{Value, json};
use time::OffsetDateTime;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::in_cluster::addresses::Addresses;
use crate::in_cluster::anchor::Owner;
use crate::in_cluster::reports::Reports;
use crate::in_cluster::rotating::InRelease;
use crate::in_cluster::secret_contents::stored_data;
use crate::kept::Kept;
use crate::rotation::{RotationPlace as _, Stage, changed};

const KEPT: Kept = Kept::Shared(pki_certificates::SharedKeySet::ServiceAccount);
const TRUST: &str = "/api/v1/namespaces/tenants/configmaps/demo-trust";
const KEYS: &str = "/api/v1/namespaces/tenants/secrets/demo-keys-service-account";

type Stored = Rc<RefCell<BTreeMap<String, Value>>>;

fn answer(stored: &Stored, request: &Request) -> Response {
    let told = |code: StatusCode, body: &Value| respond(code, "application/json", body.to_string());
    let refused = |code: StatusCode, reason: &str| {
        let status =
            json!({ "kind": "Status", "status": "Failure", "reason": reason, "code": code.as_u16() });
        told(code, &status)
    };
    let present = stored.borrow().get(&request.path).cloned();
    match (&request.method, present) {
        (&Method::GET, Some(object)) => told(StatusCode::OK, &object),
        (&Method::PATCH, None) | (&Method::PUT, Some(_)) => {
            let object: Value = serde_json::from_slice(&request.body).unwrap();
            stored.borrow_mut().insert(request.path.clone(), object.clone());
            told(StatusCode::OK, &object)
        }
        (_, None) => refused(StatusCode::NOT_FOUND, "NotFound"),
        (_, Some(_)) => refused(StatusCode::CONFLICT, "Conflict"),
    }
}

async fn against_a_fake(test: impl AsyncFnOnce(Rc<Release>, Stored)) {
    net_tls::install_provider();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let credentials = tempfile::tempdir().unwrap();
    for (file, content) in [("namespace", "tenants"), ("token", "t"), ("ca.crt", "")] {
        base_fs::write_private(&credentials.path().join(file), content.as_bytes()).unwrap();
    }
    let arguments = ManagementArguments {
        management_api_server: Some(format!("http://{}", listener.local_addr().unwrap())),
        management_credentials: credentials.path().to_owned(),
    };
    let (api, objects) = (arguments.connect().unwrap(), ReleaseObjects::of("demo"));
    let generations = Kept::ALL.iter().map(|kept| (kept.published_name(), 1)).collect();
    let release = Release {
        creator: "uid".to_owned(),
        owner: Owner::new(api.clone(), &objects, true),
        addresses: Addresses::new(Vec::new(), &objects, "tenants"),
        reports: Reports::new(StatusBoard::new("demo-0", Component::CertificateAuthority, "0")),
        published: RefCell::new(PublishedGenerations { key_sets: generations, ..Default::default() }),
        set_back: Cell::default(),
        kubeconfig_due: Notify::new(),
        api,
        objects,
    };
    let (stored, stop) = (Stored::default(), CancellationToken::new());
    let handler = {
        let stored = Rc::clone(&stored);
        move |request: Request| std::future::ready(answer(&stored, &request))
    };
    let testing = async {
        test(Rc::new(release), stored).await;
        stop.cancel();
    };
    tokio::join!(serve(listener, None, Limits::default(), handler, stop.clone()), Box::pin(testing));
}

#[tokio::test]
async fn keys_of_an_earlier_generation_than_the_published_one_are_told_and_neither_used_nor_rotated() {
    against_a_fake(async |release, stored| {
        let store = release.store();
        let opened = async || store.open_or_found(OffsetDateTime::now_utc()).await;
        let keys = opened().await.unwrap().keys;
        let place = InRelease {
            release: Rc::clone(&release),
            contents: Rc::default(),
            health: HealthClient::new(Duration::from_secs(1)).unwrap(),
            published: Rc::default(),
        };
        assert_eq!(release.publish(&keys).await.unwrap(), Tended::Written);
        assert_eq!(release.publish(&keys).await.unwrap(), Tended::Right);

        // As when key 2 was taken into use, and then the first Secret put back.
        let founded = stored.borrow()[KEYS].clone();
        let publish_three = || {
            let three = json!("{\"keySets\":{\"service-account\":3}}");
            stored.borrow_mut().get_mut(TRUST).unwrap()["data"][files::GENERATIONS] = three;
        };
        publish_three();
        let why = release.publish(&keys).await.unwrap_err().told();
        for part in
            ["tenants/demo-keys-service-account", "generation 1,", "generation 3 ", "tenants/demo-trust"]
        {
            assert!(why.contains(part), "{part}: {why}");
        }
        assert!(place.wanted().unwrap_err().contains("demo-trust"));
        let refused = opened().await.map(|_| ()).unwrap_err();
        assert!(refused.needs_a_person(), "{refused}");
        assert_eq!(refused.to_string(), why);
        for unreadable in [json!({ "metadata": { "name": "demo-keys-service-account" } }), Value::Null] {
            stored.borrow_mut().insert(KEYS.to_owned(), unreadable);
            assert_ne!(release.publish(&keys).await.unwrap_err().told(), why);
            assert!(place.wanted().is_err(), "what was set back still is");
        }

        // Another replica stored it, and this one has yet to read it.
        let mut later = keys.stored(KEPT).unwrap();
        for stage in [Stage::Introduced, Stage::Used] {
            later = changed(KEPT, &later, stage, keys.founding(), OffsetDateTime::now_utc()).unwrap();
        }
        let mut secret: Secret = serde_json::from_value(founded.clone()).unwrap();
        secret.data = Some(stored_data(KEPT, &later));
        stored.borrow_mut().insert(KEYS.to_owned(), serde_json::to_value(&secret).unwrap());
        assert_eq!(release.publish(&keys).await.unwrap(), Tended::LookAgain);
        assert!(place.wanted().is_ok());
        assert_eq!(opened().await.unwrap().keys.stored(KEPT), Some(later));

        // The earlier one is meant.
        stored.borrow_mut().insert(KEYS.to_owned(), founded);
        release.publish(&keys).await.unwrap_err();
        assert!(place.wanted().is_err());
        stored.borrow_mut().remove(TRUST);
        assert_eq!(release.publish(&keys).await.unwrap(), Tended::Written);
        assert!(place.wanted().is_ok());
        opened().await.unwrap();
    })
    .await;
}
