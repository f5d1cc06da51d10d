//! Commands that the status suggests. No I/O.

/// Returns the command that gives the member `name` a new volume. An operator may run it much later, so
/// it first checks that the other `serving` members still have the data.
pub(crate) fn replace_volume(namespace: &str, name: &str, serving: &[String]) -> String {
    let others: Vec<_> = serving.iter().filter(|it| *it != name).map(|it| format!("pod/{it}")).collect();
    format!(
        "kubectl -n {namespace} wait --timeout=0 --for=condition=Ready {} && \
         kubectl -n {namespace} delete pvc/data-{name} pod/{name}",
        others.join(" ")
    )
}
