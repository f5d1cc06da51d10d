//! The proptest configuration for this crate's unit tests and its simulation.

use proptest::test_runner::{Config, RngSeed};

/// Uses a fixed seed, so that a failure points to a code change. Set `PROPTEST_CASES=50000` to run
/// that many cases with a random seed.
pub(crate) fn config(cases: u32) -> Config {
    let explores = std::env::var_os("PROPTEST_CASES").is_some();
    let base = Config { max_shrink_iters: 20_000, ..Config::default() };
    if explores { base } else { Config { cases, rng_seed: RngSeed::Fixed(0), ..base } }
}
