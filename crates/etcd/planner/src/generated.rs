//! Which generated histories the tests of this crate look at, those in `tests` too. Refuses chance that nobody asked for.

use proptest::test_runner::{Config, RngSeed};

/// The same ones in every run, so that a run says something about a change; other ones for whoever asks for a number:
/// `PROPTEST_CASES=50000`.
pub(crate) fn histories(cases: u32) -> Config {
    let explores = std::env::var_os("PROPTEST_CASES").is_some();
    let usual = Config { max_shrink_iters: 20_000, ..Config::default() };
    if explores { usual } else { Config { cases, rng_seed: RngSeed::Fixed(0), ..usual } }
}
