//! Snapshots of `--help`.

fn help(arguments: &[&str]) -> String {
    let output = assert_cmd::cargo::cargo_bin_cmd!("certificate-authority").args(arguments).output().unwrap();
    assert!(output.status.success());
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn help_text() {
    insta::assert_snapshot!(help(&["--help"]));
    insta::assert_snapshot!(help(&["run", "--help"]));
    insta::assert_snapshot!(help(&["inspect", "--help"]));
}
