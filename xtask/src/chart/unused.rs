//! Finds values that no template and no Rust code uses. The search is by key name, not by full path,
//! so it can miss an unused value. No I/O.

use super::annotated::Annotated;

/// Helm sets this value for parent charts. The chart ignores it.
const GLOBAL: &str = "global";

/// Returns the paths of values whose key `sources` never read as a field.
pub(crate) fn unused(annotated: &Annotated, sources: &str) -> Vec<String> {
    // `minFreeBytes` is `min_free_bytes` in Rust.
    let sources = sources.to_ascii_lowercase().replace('_', "");
    // Skip sections and the keys inside open maps. Neither has a description.
    let described = annotated.keys.iter().filter(|(_, annotation)| !annotation.description.is_empty());
    let keys = described.map(|(path, _)| path);
    keys.filter(|path| *path != GLOBAL && !is_named(&path.to_ascii_lowercase(), &sources)).cloned().collect()
}

fn is_named(path: &str, sources: &str) -> bool {
    let name = path.rsplit('.').next().unwrap_or(path);
    sources.match_indices(name).any(|(start, _)| {
        let after = sources[start + name.len()..].chars().next();
        sources[..start].ends_with('.') && !after.is_some_and(|character| character.is_ascii_alphanumeric())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_values_that_nothing_uses() {
        let annotated = Annotated::parse(
            "# -- G.\nglobal: {}\na:\n  # -- 1.\n  one: 1\n  # -- 2.\n  two: 2\n  # -- 3.\n  twoFold: 3\n",
        )
        .unwrap();
        let unused = unused(&annotated, "{{ .Values.a.one }} config.a.two_fold");
        assert_eq!(unused, ["a.two"]);
    }
}
