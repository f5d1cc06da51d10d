//! nftables rules for packet loss.

/// The tail of an nftables rule that drops `percent` of the matching packets at random.
#[must_use]
pub fn nft_drop_rule(percent: u32) -> String {
    // nft rejects a comparison that is always true.
    if percent < 100 { format!("numgen random mod 100 < {percent} drop") } else { "drop".to_owned() }
}
