//! Simulated clocks and randomness.
//!
//! The test binary overrides the C library's `clock_gettime` and `getrandom`. On a simulation thread, they
//! return the current host's time and bytes derived from the seed. On other threads, they call the kernel.
//! The product's `Instant`, `SystemTime`, hash maps and random numbers therefore need no test hooks.
use std::cell::Cell;

#[derive(Clone, Copy)]
struct Clock {
    /// Nanoseconds of the monotonic clock.
    monotonic: u64,
    /// Nanoseconds since 1970.
    wall: u64,
}

thread_local! {
    static CLOCK: Cell<Option<Clock>> = const { Cell::new(None) };
    static RANDOM: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Derives all further randomness on this thread from `seed`.
pub fn seed(seed: u64) {
    RANDOM.with(|random| random.set(Some(seed ^ 0x9e37_79b9_7f4a_7c15)));
}

/// Sets the times, in nanoseconds, that `clock_gettime` returns on this thread.
pub fn set_clock(monotonic: u64, wall: u64) {
    CLOCK.with(|clock| clock.set(Some(Clock { monotonic, wall })));
}

/// Returns the generator's next state and its output.
fn splitmix64(state: u64) -> (u64, u64) {
    let state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut z = state;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (state, z ^ (z >> 31))
}

/// The simulation's random number generator, independent of the randomness that the product consumes.
pub struct SimRng(u64);

impl SimRng {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn next_u64(&mut self) -> u64 {
        let (state, value) = splitmix64(self.0);
        self.0 = state;
        value
    }

    /// Returns a random number in `0..n`.
    pub fn below(&mut self, n: u64) -> u64 {
        self.next_u64() % n.max(1)
    }

    /// Returns a random number in `low..high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low))
    }

    /// Returns true with a probability of 1 in `n`.
    pub fn once_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}

// SAFETY: Both functions have the signatures and semantics of the C library functions that they override.
// They write only to the caller's buffer and do not allocate.
#[allow(unsafe_code)]
mod libc_overrides {
    use super::{CLOCK, RANDOM, splitmix64};

    #[unsafe(no_mangle)]
    pub unsafe extern "C" fn clock_gettime(id: libc::clockid_t, out: *mut libc::timespec) -> libc::c_int {
        let Some(clock) = CLOCK.try_with(std::cell::Cell::get).ok().flatten() else {
            return unsafe { libc::syscall(libc::SYS_clock_gettime, id, out) as libc::c_int };
        };
        let nanos = if id == libc::CLOCK_REALTIME { clock.wall } else { clock.monotonic };
        unsafe {
            (*out).tv_sec = (nanos / 1_000_000_000) as libc::time_t;
            (*out).tv_nsec = (nanos % 1_000_000_000) as libc::c_long;
        }
        0
    }

    #[unsafe(no_mangle)]
    pub unsafe extern "C" fn getrandom(
        out: *mut libc::c_void,
        len: libc::size_t,
        flags: libc::c_uint,
    ) -> libc::ssize_t {
        let Some(mut state) = RANDOM.try_with(std::cell::Cell::get).ok().flatten() else {
            return unsafe { libc::syscall(libc::SYS_getrandom, out, len, flags) as libc::ssize_t };
        };
        for at in 0..len {
            let (then, value) = splitmix64(state);
            state = then;
            unsafe { *out.cast::<u8>().add(at) = value as u8 };
        }
        RANDOM.with(|random| random.set(Some(state)));
        len as libc::ssize_t
    }
}
