//! Round counts for tests that repeat a fault.

const VARIABLE: &str = "PILOTHOUSE_ROUNDS";

/// Returns how many rounds to run, according to `PILOTHOUSE_ROUNDS`.
///
/// The count is `quick` if the variable is unset or empty, and `full` if it is `full`. A positive
/// number is used as given. Panics on any other value.
#[must_use]
pub fn rounds(quick: usize, full: usize) -> usize {
    let value = std::env::var_os(VARIABLE).unwrap_or_default();
    parse(&value.to_string_lossy(), quick, full).unwrap_or_else(|| {
        panic!("{VARIABLE} is \"{}\": set it to `full` or to a positive number", value.display())
    })
}

fn parse(value: &str, quick: usize, full: usize) -> Option<usize> {
    match value {
        "" => Some(quick),
        "full" => Some(full),
        number => number.parse().ok().filter(|count| *count > 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_nothing_full_or_a_positive_number() {
        let counts = ["", "full", "7", "0", "many"].map(|value| parse(value, 3, 30));
        assert_eq!(counts, [Some(3), Some(30), Some(7), None, None]);
    }
}
