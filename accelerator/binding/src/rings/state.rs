//! Who holds an end, as Python sees it.

use relay_accel_core::memory::process::Liveness;
use relay_accel_core::ring::EndState;

/// `(state, pid)`: `vacant`, `left`, `alive`, `dead` or `unknown`; the pid is 0 where nobody holds it.
pub(crate) fn described(state: EndState) -> (&'static str, u32) {
    match state {
        EndState::Vacant => ("vacant", 0),
        EndState::Left => ("left", 0),
        EndState::Held(owner, Liveness::Alive) => ("alive", owner.pid()),
        EndState::Held(owner, Liveness::Dead) => ("dead", owner.pid()),
        EndState::Held(owner, Liveness::Unknown) => ("unknown", owner.pid()),
    }
}
