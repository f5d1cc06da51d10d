//! Tests printing, following and rotating logs.

use tempfile::TempDir;

use super::*;

fn control_plane() -> (TempDir, StatePaths, Plan) {
    let state = TempDir::new().unwrap();
    let paths = StatePaths::new(state.path().to_owned());
    let plan = Plan::recorded(&crate::local::Manifest::example(), &paths);
    for (instance, text) in [("etcd-0", "a\nb\nc\n"), ("etcd-1", "x\ny\nhalf a li"), (SELF, "self\n")] {
        base_fs::create_private_directory(&paths.instance(instance)).unwrap();
        base_fs::write_private(&paths.log(instance), text.as_bytes()).unwrap();
    }
    (state, paths, plan)
}

async fn printed(of: &str, tail: Option<usize>) -> Result<String> {
    let (_state, paths, plan) = control_plane();
    let mut output = Vec::new();
    let request = LogRequest { target: of.into(), follow: false, tail };
    print_logs(&plan, &paths, &request, &mut output).await?;
    Ok(String::from_utf8(output).unwrap())
}

#[tokio::test]
async fn lines_have_a_prefix_only_for_several_instances() {
    assert_eq!(printed("etcd-0", None).await.unwrap(), "a\nb\nc\n");
    assert_eq!(
        printed("etcd", None).await.unwrap(),
        "[etcd-0] a\n[etcd-0] b\n[etcd-0] c\n[etcd-1] x\n[etcd-1] y\n"
    );
    assert_eq!(printed(SELF, None).await.unwrap(), "self\n");
    assert_eq!(printed("kube-scheduler-0", None).await.unwrap(), "");
}

#[tokio::test]
async fn tail_prints_the_last_complete_lines() {
    assert_eq!(printed("etcd-0", Some(2)).await.unwrap(), "b\nc\n");
    assert_eq!(printed("etcd-0", Some(9)).await.unwrap(), "a\nb\nc\n");
    assert_eq!(printed("etcd-0", Some(0)).await.unwrap(), "");
    // An incomplete line does not count.
    assert_eq!(printed("etcd-1", Some(1)).await.unwrap(), "y\n");
    assert_eq!(printed("etcd-1", Some(0)).await.unwrap(), "");
}

#[tokio::test]
async fn the_rotated_log_is_printed_first() {
    let (_state, paths, plan) = control_plane();
    base_fs::write_private(&paths.rotated_log("etcd-0"), b"y\nz\n").unwrap();
    for (tail, expected) in [(None, "y\nz\na\nb\nc\n"), (Some(4), "z\na\nb\nc\n"), (Some(2), "b\nc\n")] {
        let mut output = Vec::new();
        let request = LogRequest { target: "etcd-0".into(), follow: false, tail };
        print_logs(&plan, &paths, &request, &mut output).await.unwrap();
        assert_eq!(String::from_utf8(output).unwrap(), expected, "{tail:?}");
    }
}

#[tokio::test]
async fn a_failed_write_is_an_error_but_a_closed_pipe_is_not() {
    let (_state, paths, plan) = control_plane();
    let request = LogRequest { target: "etcd-0".into(), follow: false, tail: None };
    let mut full = OpenOptions::new().write(true).open("/dev/full").unwrap();
    let lost = print_logs(&plan, &paths, &request, &mut full).await;
    assert_eq!(lost.unwrap_err().to_string(), "cannot print the log");

    let (reads, mut writes) = io::pipe().unwrap();
    drop(reads);
    print_logs(&plan, &paths, &request, &mut writes).await.unwrap();
}

#[tokio::test]
async fn printing_can_be_interrupted() {
    tokio::select! {
        biased;
        printed = printed("etcd-0", None) => panic!("printing never yielded: {printed:?}"),
        () = tokio::task::yield_now() => {}
    }
}

#[tokio::test]
async fn an_unknown_target_lists_the_valid_ones() {
    let error = printed("etdc", None).await.unwrap_err().to_string();
    assert!(error.contains("no etdc") && error.contains("kube-apiserver, "), "{error}");
}

#[tokio::test]
async fn a_rotated_log_is_followed_from_its_new_beginning() {
    let (_state, paths, _plan) = control_plane();
    let path = paths.log("etcd-0");
    let mut log = Log { path: path.clone(), prefix: String::new(), offset: 0 };
    let mut output = Vec::new();
    assert!(log.print_new(&mut output).await.unwrap());

    rotate_if_large(&path, &paths.rotated_log("etcd-0"), 3).unwrap();
    assert_eq!(fs::read(paths.rotated_log("etcd-0")).unwrap(), b"a\nb\nc\n");

    OpenOptions::new().append(true).open(&path).unwrap().write_all(b"d\n").unwrap();
    assert!(log.print_new(&mut output).await.unwrap());
    assert_eq!(output, b"a\nb\nc\nd\n");

    rotate_if_large(&path, &paths.rotated_log("etcd-0"), 1000).unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"d\n");
}

#[test]
fn a_log_that_cannot_be_copied_to_a_full_disk_is_emptied() {
    let (_state, paths, _plan) = control_plane();
    let (log, rotated) = (paths.log("etcd-0"), paths.rotated_log("etcd-0"));
    // Every write to /dev/full fails with ENOSPC.
    std::os::unix::fs::symlink("/dev/full", &rotated).unwrap();
    rotate_if_large(&log, &rotated, 3).unwrap();
    assert!(rotated.symlink_metadata().is_err(), "a partial copy still uses disk space");
    assert_eq!(fs::read(&log).unwrap(), b"");
}

#[test]
fn a_log_that_cannot_be_copied_for_another_reason_stays() {
    let (_state, paths, _plan) = control_plane();
    let (log, rotated) = (paths.log("etcd-0"), paths.rotated_log("etcd-0"));
    fs::create_dir(&rotated).unwrap();
    rotate_if_large(&log, &rotated, 3).unwrap_err();
    assert_eq!(fs::read(&log).unwrap(), b"a\nb\nc\n");
}

#[test]
fn tail_starts_at_the_given_offset() {
    let (_state, paths, _plan) = control_plane();
    assert_eq!(tail(&paths.log("etcd-0"), 0, 2), "b\nc");
    assert_eq!(tail(&paths.log("etcd-0"), 4, 2), "c");
    assert_eq!(tail(Path::new("/nowhere"), 0, 2), "");
}
