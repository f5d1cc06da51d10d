//! Snapshots of `--help`.

#[test]
fn help_reads_well() {
    for arguments in [&["--help"][..], &["run", "--help"]] {
        let help =
            assert_cmd::cargo::cargo_bin_cmd!("konnectivity-supervisor").args(arguments).assert().success();
        let help = String::from_utf8_lossy(&help.get_output().stdout);
        // The remaining flags are common to all supervisors. The scheduler's snapshot has them.
        let own = help.split("\nInstance:").next().unwrap();
        insta::assert_snapshot!(own);
    }
}
