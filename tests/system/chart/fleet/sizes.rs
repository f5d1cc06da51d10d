//! A tenant names its size in one word.

use anyhow::Result;
use serde_json::json;

use super::Folder;

#[test]
fn a_size_overrides_the_shared_values_and_yields_to_those_of_the_tenant() -> Result<()> {
    let tenant = "{name: new, wave: 1, size: small, values: {etcd: {quota: 300Mi}}}";
    let folder = Folder::with(&[
        ("tenants/new.yaml", tenant),
        ("tenants/big.yaml", "{name: big, wave: 2, size: large}"),
    ])?;
    let proxy = "\nvalues:\n  scheduler: {replicas: 3, extraEnv: [{name: HTTPS_PROXY, value: proxy}]}\n";
    folder.replace_in_values("\nvalues:\n", proxy)?;

    let small = folder.values_of("new")?;
    assert_eq!(
        (&small["etcd"]["storage"]["size"], &small["etcd"]["quota"]),
        (&json!("2Gi"), &json!("300Mi"))
    );
    assert_eq!(small["scheduler"]["replicas"], 1);
    let variables = small["scheduler"]["extraEnv"].as_array().unwrap().iter().map(|it| &it["name"]);
    assert_eq!(variables.collect::<Vec<_>>(), ["GOGC", "GOMAXPROCS", "HTTPS_PROXY"]);

    let large = folder.values_of("big")?;
    assert_eq!(
        (&large["etcd"]["quota"], &large["pods"]["spreadOverNodes"]),
        (&json!("8Gi"), &json!("DoNotSchedule"))
    );
    Ok(())
}

#[test]
fn an_unknown_size_fails_the_rendering() -> Result<()> {
    for size in ["Small", "''", "null", "[small]", "../values"] {
        let error =
            Folder::with(&[("tenants/new.yaml", &format!("{{name: new, wave: 1, size: {size}}}"))])?.error();
        assert!(error.contains("Use one of: default, large, medium, small."), "{size}: {error}");
    }
    Ok(())
}
