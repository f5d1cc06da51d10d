//! Objects are deleted while writes are stopped.

use std::collections::BTreeMap;

use super::*;

/// Members that were rewritten for nothing, a moment before objects were deleted.
#[test]
fn who_deletes_objects_does_not_wait_for_the_pause_of_a_full_quota() {
    let mut members = [member(0, 2000, 1990), member(1, 2000, 1990), member(2, 2000, 1990)];
    let mut defragmenter = defragmenter();
    let mut done: Vec<(u64, u64)> = Vec::new();
    let mut compactions = Vec::new();
    for at in 0..120 {
        let deleted = at >= 34;
        if at == 50 {
            // What was deleted last is seen late.
            members = [member(0, 2000, 300), member(1, 2000, 300), member(2, 2000, 300)];
        }
        let mut view = stopped(&members);
        view.revision = if deleted { 8 } else { 7 };
        match defragmenter.plan(&view, seconds(at)).action {
            DefragmentationAction::Compact => {
                compactions.push(at);
                defragmenter.compacted(Some(view.revision), seconds(at));
            }
            DefragmentationAction::Defragment(id) => {
                done.push((id.0, at));
                defragmenter.finished(seconds(at));
                if at >= 50 {
                    members[usize::try_from(id.0).unwrap()] = member(id.0, 300, 300);
                }
            }
            DefragmentationAction::Nothing => {}
            DefragmentationAction::Disarm => break,
        }
    }
    assert_eq!(compactions, [0, 34]);
    assert_eq!(done, [(1, 11), (2, 22), (0, 33), (1, 81), (2, 92), (0, 103)]);
}

/// Leases that end delete without a pause.
#[test]
fn deletions_without_an_end_keep_nobody_waiting() {
    let members = [member(0, 2000, 1990), member(1, 2000, 1990), member(2, 2000, 1990)];
    let mut defragmenter = defragmenter();
    let mut done: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut compactions = Vec::new();
    for at in 0..3600 {
        let mut view = stopped(&members);
        view.revision = 7 + i64::try_from(at).unwrap();
        match defragmenter.plan(&view, seconds(at)).action {
            DefragmentationAction::Compact => {
                compactions.push(at);
                defragmenter.compacted(Some(view.revision), seconds(at));
            }
            DefragmentationAction::Defragment(id) => {
                done.entry(id.0).or_default().push(at);
                let settled = compactions.last().is_some_and(|compacted| at - compacted >= 4);
                assert!(settled, "at {at}, before a compaction was seen");
                defragmenter.finished(seconds(at));
            }
            DefragmentationAction::Nothing => {}
            DefragmentationAction::Disarm => panic!("all are full"),
        }
    }
    assert!(compactions.windows(2).all(|two| two[1] - two[0] >= 10), "{compactions:?}");
    // 1, 2, 4, 8 and then every 10 minutes.
    assert!(done.values().all(|times| (7..=9).contains(&times.len())), "{done:?}");
}
