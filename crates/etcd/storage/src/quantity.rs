//! Reads the sizes in Kubernetes objects. No I/O.

/// The prefixes of the units, from kilo to exa. Only the binary kilo is in upper case.
const PREFIXES: &str = "KMGTPE";

/// Returns the bytes of a quantity in the API server's canonical form, which has no decimal point.
pub(crate) fn bytes(quantity: &str) -> Option<u128> {
    let suffix = quantity.trim_start_matches(|character: char| character.is_ascii_digit());
    let number: u128 = quantity.strip_suffix(suffix)?.parse().ok()?;

    let factor = if suffix.is_empty() {
        1
    } else if suffix == "m" {
        return Some(number.div_ceil(1000));
    } else if let Some(exponent) = suffix.strip_prefix('e') {
        10_u128.checked_pow(exponent.parse().ok()?)?
    } else if let Some(prefix) = suffix.strip_suffix('i') {
        1024_u128.pow(power(prefix)?)
    } else {
        1000_u128.pow(power(&suffix.to_uppercase())?)
    };
    number.checked_mul(factor)
}

fn power(prefix: &str) -> Option<u32> {
    let position = PREFIXES.find(prefix.parse::<char>().ok()?)?;
    Some(position as u32 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_canonical_form_is_read() {
        for (text, expected) in [
            ("1536Mi", Some(1536 << 20)),
            ("8Ei", Some(8 << 60)),
            ("10G", Some(10_000_000_000)),
            ("2k", Some(2000)),
            ("12e6", Some(12_000_000)),
            ("1288490188800m", Some(1_288_490_189)),
            ("4096", Some(4096)),
            ("", None),
            ("10GB", None),
            ("1e99", None),
        ] {
            assert_eq!(bytes(text), expected, "{text}");
        }
    }
}
