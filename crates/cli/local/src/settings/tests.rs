//! Tests validation, error messages and merging with stored settings.

use proptest::prelude::*;

use super::*;

fn requested() -> Requested {
    Requested { components: Some("/components".into()), ..Requested::default() }
}

fn rejection(requested: Requested) -> String {
    requested.resolve(None).unwrap_err().to_string()
}

#[test]
fn only_the_components_are_required() {
    let settings = requested().resolve(None).unwrap();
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
        ..requested()
    };
    assert!(settings.resolve(None).is_ok());
}

#[test]
fn errors_name_the_flag_and_the_valid_values() {
    assert!(rejection(Requested { etcd_members: Some(2), ..requested() }).ends_with("use 1, 3 or 5"));
    assert!(rejection(Requested { api_servers: Some(0), ..requested() }).contains("--api-servers 0"));
    assert!(rejection(Requested { schedulers: Some(5), ..requested() }).contains("from 1 to 4"));
    assert!(rejection(Requested::default()).contains("--components"));
    for address in ["127.0.0.1", "::1", "0.0.0.0"] {
        let advertise_address = Some(address.parse().unwrap());
        assert!(rejection(Requested { advertise_address, ..requested() }).contains(address));
    }
    for name in ["", "-a.example.org", "api_server", "a..b", "http://a", "*.org"] {
        let certificate_names = vec![name.parse().unwrap()];
        assert!(rejection(Requested { certificate_names, ..requested() }).contains("DNS name"), "{name}");
    }
    let names = ["api.example.org", "*.example.org", "192.0.2.1", "fd00::1"];
    let certificate_names = names.map(|name| name.parse().unwrap()).to_vec();
    assert!(Requested { certificate_names, ..requested() }.resolve(None).is_ok());
}

#[test]
fn an_invalid_stored_certificate_name_is_rejected_until_it_is_replaced() {
    let sound = requested().resolve(None).unwrap();
    let recorded = Settings { certificate_names: vec!["*.org".to_owned()], ..sound };
    let rejected = Requested::default().resolve(Some(&recorded)).unwrap_err().to_string();
    assert!(rejected.starts_with("--certificate-name \"*.org\""), "{rejected}");
    let certificate_names = vec!["api.example.org".parse().unwrap()];
    assert!(Requested { certificate_names, ..Requested::default() }.resolve(Some(&recorded)).is_ok());
}

#[test]
fn subnets_must_be_usable_by_kubernetes() {
    let subnets = |service: &[&str], pod: &[&str]| {
        let service_subnets = service.iter().map(|text| text.parse().unwrap()).collect();
        let pod_subnets = pod.iter().map(|text| text.parse().unwrap()).collect();
        Requested { service_subnets, pod_subnets, ..requested() }.resolve(None)
    };
    assert!(subnets(&["10.96.0.0/16"], &["10.244.0.0/16"]).is_ok());
    assert!(subnets(&["10.96.0.0/16", "fd00:96::/112"], &["10.244.0.0/16", "fd00:244::/56"]).is_ok());
    let message = |result: Result<Settings, SettingsError>| result.unwrap_err().to_string();
    assert!(subnets(&["10.96.0.0/16"], &["10.0.0.0/8"]).is_ok());
    assert!(subnets(&["10.0.0.0/9", "fd00:2::/64"], &[]).is_ok());
    assert!(message(subnets(&["10.96.0.0/16"], &["10.96.4.0/24"])).contains("no node would get"));
    assert!(message(subnets(&["10.96.0.0/16", "10.97.0.0/16"], &[])).contains("IPv6"));
    assert!(message(subnets(&["fd00::/63"], &[])).contains("use /64"));
    assert!(message(subnets(&["10.96.0.0/31"], &[])).contains("too few"));
    assert!(message(subnets(&["10.96.1.0/16"], &[])).contains("use 10.96.0.0/16"));
    assert!(message(subnets(&["127.0.0.0/16"], &[])).contains("loopback"));
}

#[test]
fn the_advertised_address_must_lie_outside_the_service_range() {
    let advertise_address = Some("10.96.0.5".parse().unwrap());
    assert!(
        rejection(Requested { advertise_address, ..requested() }).contains("--advertise-address 10.96.0.5")
    );
}

#[test]
fn settings_are_stored_and_immutable_ones_cannot_change() {
    let first = Requested { etcd_members: Some(1), port: Some(7443), ..requested() }.resolve(None).unwrap();
    let again = Requested::default().resolve(Some(&first)).unwrap();
    assert_eq!(again, first);
    let other = Requested { api_servers: Some(3), port: Some(8443), ..Requested::default() };
    let changed = other.resolve(Some(&first)).unwrap();
    assert_eq!((changed.api_servers, changed.port, changed.etcd_members), (3, 8443, 1));
    let purge_command = "pilothouse down --purge --name other".to_owned();
    let rejected =
        Requested { etcd_members: Some(3), purge_command, ..Requested::default() }.resolve(Some(&first));
    let rejected = rejected.unwrap_err().to_string();
    assert!(rejected.contains("created with 1"), "{rejected}");
    assert!(rejected.ends_with("`pilothouse down --purge --name other`"), "{rejected}");
    let service_subnets = vec!["10.97.0.0/16".parse().unwrap()];
    let rejected = Requested { service_subnets, ..Requested::default() }.resolve(Some(&first));
    assert!(rejected.unwrap_err().to_string().contains("10.96.0.0/16"));
}

#[test]
fn none_clears_a_stored_value() {
    let first = Requested {
        advertise_address: Some("192.0.2.7".parse().unwrap()),
        pod_subnets: vec!["10.244.0.0/16".parse().unwrap()],
        certificate_names: vec!["api.example.org".parse().unwrap()],
        cloud_controller_manager: Some("/opt/ccm".parse().unwrap()),
        ..requested()
    };
    let first = first.resolve(None).unwrap();
    assert_eq!(Requested::default().resolve(Some(&first)).unwrap(), first);
    let none = Requested {
        advertise_address: Some("none".parse().unwrap()),
        pod_subnets: vec!["none".parse().unwrap()],
        certificate_names: vec!["none".parse().unwrap()],
        cloud_controller_manager: Some("none".parse().unwrap()),
        ..Requested::default()
    };
    assert_eq!(none.resolve(Some(&first)).unwrap(), requested().resolve(None).unwrap());
}

#[test]
fn pod_ranges_can_only_grow_unless_they_are_cleared() {
    let with = |ranges: &[&str]| {
        let pod_subnets = ranges.iter().map(|text| text.parse().unwrap()).collect();
        Requested { pod_subnets, ..requested() }
    };
    let first = with(&["10.244.0.0/16"]).resolve(None).unwrap();
    for held in [&["10.244.0.0/16"][..], &["10.244.0.0/15"], &["10.244.0.0/16", "fd00:244::/56"]] {
        assert!(with(held).resolve(Some(&first)).is_ok(), "{held:?}");
    }
    for other in [&["10.245.0.0/16"][..], &["10.244.0.0/17"], &["fd00:244::/56", "10.244.0.0/16"]] {
        let rejected = with(other).resolve(Some(&first));
        assert!(matches!(rejected, Err(SettingsError::PodSubnets { .. })), "{other:?}: {rejected:?}");
    }
    let without = with(&["none"]).resolve(Some(&first)).unwrap();
    assert!(with(&["10.245.0.0/16"]).resolve(Some(&without)).is_ok());
}

proptest! {
    #[test]
    fn valid_settings_survive_a_restart_unchanged(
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
            ..requested()
        };
        let settings = requested.clone().resolve(None).unwrap();
        prop_assert_eq!(&requested.resolve(Some(&settings)).unwrap(), &settings);
        let text = serde_json::to_string(&settings).unwrap();
        prop_assert_eq!(serde_json::from_str::<Settings>(&text).unwrap(), settings);
    }

    #[test]
    fn the_certificate_authority_accepts_every_valid_certificate_name(
        name in r"(\*\.)?[A-Za-z0-9*:.-]{0,12}",
    ) {
        let settled = Requested { certificate_names: vec![OrNone(Some(name))], ..requested() }.resolve(None);
        for taken in settled.map(|settings| settings.certificate_names).unwrap_or_default() {
            prop_assert!(SubjectAltName::parse_with_wildcard(&taken).is_ok(), "{}", taken);
        }
    }
}
