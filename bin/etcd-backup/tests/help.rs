//! Snapshots of `--help`.

#[test]
fn help_reads_well() {
    for arguments in [&["--help"][..], &["run", "--help"]] {
        let help = assert_cmd::cargo::cargo_bin_cmd!("etcd-backup").args(arguments).assert().success();
        insta::assert_snapshot!(String::from_utf8_lossy(&help.get_output().stdout));
    }
}
