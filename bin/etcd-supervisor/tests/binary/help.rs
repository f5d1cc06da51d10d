//! Snapshots of `--help`.

fn help(arguments: &[&str]) -> String {
    let output = assert_cmd::cargo::cargo_bin_cmd!("etcd-supervisor").args(arguments).output().unwrap();
    assert!(output.status.success());
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn help_matches_the_snapshots() {
    insta::assert_snapshot!("main", help(&["--help"]));
    insta::assert_snapshot!("recover", help(&["recover", "--help"]));
    insta::assert_snapshot!("snapshot", help(&["snapshot", "--help"]));
    // All supervisors have the same flags.
    insta::assert_snapshot!("run", help(&["run", "--help"]));
}
