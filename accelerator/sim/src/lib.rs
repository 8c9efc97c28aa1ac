//! A network in virtual time, for tests. It moves bytes between numbered nodes and knows no protocol. One seed decides
//! everything, so a failure can be replayed. Times are nanoseconds.

mod disk;
mod network;
mod random;

pub use disk::FaultyDisk;
pub use network::{Link, Network, Packet};
pub use random::Random;

/// Runs a scenario with each seed, and names the seed that fails.
///
/// `SIM_SEED` selects one seed. `SIM_SCALE` multiplies their number, and `SIM_FIRST` is the first.
///
/// # Panics
/// When the scenario does.
pub fn for_each_seed(count: u64, scenario: impl Fn(u64) + std::panic::RefUnwindSafe) {
    let setting = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let first = setting("SIM_FIRST").unwrap_or(0);
    let all = first..first + count * setting("SIM_SCALE").unwrap_or(1);
    for seed in setting("SIM_SEED").map_or(all, |seed| seed..seed + 1) {
        assert!(std::panic::catch_unwind(|| scenario(seed)).is_ok(), "replay with SIM_SEED={seed}");
    }
}
