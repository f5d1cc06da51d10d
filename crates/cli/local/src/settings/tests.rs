//! What is taken, what is refused and with which words, and what a state directory remembers.

use proptest::prelude::*;

use super::*;

fn asked() -> Requested {
    Requested { components: Some("/components".into()), ..Requested::default() }
}

fn refusal(requested: Requested) -> String {
    requested.settle(None).unwrap_err().to_string()
}

#[test]
fn nothing_but_the_components_need_be_given() {
    let settings = asked().settle(None).unwrap();
    assert_eq!(
        (settings.etcd_members, settings.api_servers, settings.controller_managers, settings.schedulers),
        (3, 2, 2, 2)
    );
    assert_eq!(settings.port, 6443);
    assert_eq!(settings.service_subnets, ["10.96.0.0/16".parse::<IpNet>().unwrap()]);
    assert!(settings.pod_subnets.is_empty());
    assert_eq!(settings.cloud_controller_managers(), 0);
}

#[test]
fn the_smallest_control_plane_has_one_of_each() {
    let settings = Requested {
        etcd_members: Some(1),
        api_servers: Some(1),
        controller_managers: Some(1),
        schedulers: Some(1),
        ..asked()
    };
    assert!(settings.settle(None).is_ok());
}

#[test]
fn refusals_name_the_flag_and_what_to_give() {
    assert!(refusal(Requested { etcd_members: Some(2), ..asked() }).ends_with("give 1, 3 or 5"));
    assert!(refusal(Requested { api_servers: Some(0), ..asked() }).contains("--api-servers 0"));
    assert!(refusal(Requested { schedulers: Some(5), ..asked() }).contains("from 1 to 4"));
    assert!(refusal(Requested::default()).contains("cargo xtask components"));
    for address in ["127.0.0.1", "::1", "0.0.0.0"] {
        let advertise_address = Some(address.parse().unwrap());
        assert!(refusal(Requested { advertise_address, ..asked() }).contains(address));
    }
    for name in ["", "-a.example.org", "api_server", "a..b", "http://a", "*.example.org"] {
        let certificate_names = vec![name.parse().unwrap()];
        assert!(refusal(Requested { certificate_names, ..asked() }).contains("DNS name"), "{name}");
    }
    let names = ["api.example.org", "192.0.2.1", "fd00::1"];
    let certificate_names = names.map(|name| name.parse().unwrap()).to_vec();
    assert!(Requested { certificate_names, ..asked() }.settle(None).is_ok());
}

#[test]
fn a_name_that_was_recorded_and_cannot_be_signed_is_refused_until_another_is_given() {
    let sound = asked().settle(None).unwrap();
    let recorded = Settings { certificate_names: vec!["*.example.org".to_owned()], ..sound };
    let refused = Requested::default().settle(Some(&recorded)).unwrap_err().to_string();
    assert!(refused.starts_with("--certificate-name \"*.example.org\""), "{refused}");
    let certificate_names = vec!["api.example.org".parse().unwrap()];
    assert!(Requested { certificate_names, ..Requested::default() }.settle(Some(&recorded)).is_ok());
}

#[test]
fn subnets_must_be_clean_and_apart() {
    let subnets = |service: &[&str], pod: &[&str]| {
        let service_subnets = service.iter().map(|text| text.parse().unwrap()).collect();
        let pod_subnets = pod.iter().map(|text| text.parse().unwrap()).collect();
        Requested { service_subnets, pod_subnets, ..asked() }.settle(None)
    };
    assert!(subnets(&["10.96.0.0/16"], &["10.244.0.0/16"]).is_ok());
    assert!(subnets(&["10.96.0.0/16", "fd00:96::/112"], &["10.244.0.0/16", "fd00:244::/56"]).is_ok());
    let message = |result: Result<Settings, SettingsError>| result.unwrap_err().to_string();
    assert!(message(subnets(&["10.96.0.0/16"], &["10.0.0.0/8"])).contains("overlap"));
    assert!(message(subnets(&["10.96.0.0/16"], &["10.96.4.0/24"])).contains("overlap"));
    assert!(message(subnets(&["10.96.0.0/16", "10.97.0.0/16"], &[])).contains("IPv6"));
    assert!(message(subnets(&["10.0.0.0/8"], &[])).contains("20 bits"));
    assert!(message(subnets(&["10.96.0.0/31"], &[])).contains("too few"));
    assert!(message(subnets(&["10.96.1.0/16"], &[])).contains("give 10.96.0.0/16"));
    assert!(message(subnets(&["127.0.0.0/16"], &[])).contains("loopback"));
}

#[test]
fn the_advertised_address_is_no_service() {
    let advertise_address = Some("10.96.0.5".parse().unwrap());
    assert!(refusal(Requested { advertise_address, ..asked() }).contains("--advertise-address 10.96.0.5"));
}

#[test]
fn what_was_chosen_first_is_remembered_and_what_cannot_change_is_refused() {
    let first = Requested { etcd_members: Some(1), port: Some(7443), ..asked() }.settle(None).unwrap();
    let again = Requested::default().settle(Some(&first)).unwrap();
    assert_eq!(again, first);
    let other = Requested { api_servers: Some(3), port: Some(8443), ..Requested::default() };
    let changed = other.settle(Some(&first)).unwrap();
    assert_eq!((changed.api_servers, changed.port, changed.etcd_members), (3, 8443, 1));
    let removal = "pilothouse down --purge --name other".to_owned();
    let refused = Requested { etcd_members: Some(3), removal, ..Requested::default() }.settle(Some(&first));
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("made with 1"), "{refused}");
    assert!(refused.ends_with("`pilothouse down --purge --name other`"), "{refused}");
    let service_subnets = vec!["10.97.0.0/16".parse().unwrap()];
    let refused = Requested { service_subnets, ..Requested::default() }.settle(Some(&first));
    assert!(refused.unwrap_err().to_string().contains("10.96.0.0/16"));
}

#[test]
fn what_is_remembered_can_be_taken_back() {
    let first = Requested {
        advertise_address: Some("192.0.2.7".parse().unwrap()),
        pod_subnets: vec!["10.244.0.0/16".parse().unwrap()],
        certificate_names: vec!["api.example.org".parse().unwrap()],
        cloud_controller_manager: Some("/opt/ccm".parse().unwrap()),
        ..asked()
    };
    let first = first.settle(None).unwrap();
    assert_eq!(Requested::default().settle(Some(&first)).unwrap(), first);
    let none = Requested {
        advertise_address: Some("none".parse().unwrap()),
        pod_subnets: vec!["none".parse().unwrap()],
        certificate_names: vec!["none".parse().unwrap()],
        cloud_controller_manager: Some("none".parse().unwrap()),
        ..Requested::default()
    };
    assert_eq!(none.settle(Some(&first)).unwrap(), asked().settle(None).unwrap());
}

#[test]
fn pod_ranges_only_grow_unless_they_are_taken_back() {
    let with = |ranges: &[&str]| {
        let pod_subnets = ranges.iter().map(|text| text.parse().unwrap()).collect();
        Requested { pod_subnets, ..asked() }
    };
    let first = with(&["10.244.0.0/16"]).settle(None).unwrap();
    for held in [&["10.244.0.0/16"][..], &["10.244.0.0/15"], &["10.244.0.0/16", "fd00:244::/56"]] {
        assert!(with(held).settle(Some(&first)).is_ok(), "{held:?}");
    }
    for other in [&["10.245.0.0/16"][..], &["10.244.0.0/17"], &["fd00:244::/56", "10.244.0.0/16"]] {
        let refused = with(other).settle(Some(&first));
        assert!(matches!(refused, Err(SettingsError::PodSubnets { .. })), "{other:?}: {refused:?}");
    }
    let without = with(&["none"]).settle(Some(&first)).unwrap();
    assert!(with(&["10.245.0.0/16"]).settle(Some(&without)).is_ok());
}

proptest! {
    #[test]
    fn whatever_is_taken_once_is_taken_again_unchanged(
        etcd in prop::sample::select(vec![1_u32, 3, 5]),
        api_servers in 1_u32..=8,
        port in 1_u16..,
        prefix in 12_u8..=28,
    ) {
        let service: IpNet = format!("10.96.0.0/{prefix}").parse().unwrap();
        let requested = Requested {
            etcd_members: Some(etcd),
            api_servers: Some(api_servers),
            port: Some(port),
            service_subnets: vec![service.trunc()],
            ..asked()
        };
        let settings = requested.clone().settle(None).unwrap();
        prop_assert_eq!(&requested.settle(Some(&settings)).unwrap(), &settings);
        let text = serde_json::to_string(&settings).unwrap();
        prop_assert_eq!(serde_json::from_str::<Settings>(&text).unwrap(), settings);
    }

    #[test]
    fn every_certificate_name_that_is_taken_the_certificate_authority_takes(
        name in r"(\*\.)?[A-Za-z0-9*:.-]{0,12}",
    ) {
        let settled = Requested { certificate_names: vec![OrNone(Some(name))], ..asked() }.settle(None);
        for taken in settled.map(|settings| settings.certificate_names).unwrap_or_default() {
            prop_assert!(taken.parse::<LeafName>().is_ok(), "{}", taken);
        }
    }
}
