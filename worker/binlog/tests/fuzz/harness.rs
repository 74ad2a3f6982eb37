//! Runs a case with a fixed number of seeds.
//!
//! A seed that fails prints the command that repeats it. If the process aborts instead, the last line printed names a range
//! of seeds. `RAFT_DM_FUZZ_SEED` selects one seed or a range (`2000..3000`). Within a short range every seed is printed
//! before it runs.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

const DEFAULT_SEEDS: Range<u64> = 0..50_000;
const STEP: u64 = 1000;

/// Runs `case` once for each seed, and fails if it panics or its peak allocation exceeds `bound` bytes. Only
/// the current thread's allocations count. `package` and `target` name the test in the command that
/// reproduces a failure.
pub(crate) fn fuzz(package: &str, target: &str, bound: usize, mut case: impl FnMut(&mut StdRng)) {
    let seeds = std::env::var("RAFT_DM_FUZZ_SEED").map_or(DEFAULT_SEEDS, |text| range(&text));
    let print_each = seeds.end - seeds.start <= STEP;
    let mut highest = 0;
    let mut ran = 0u64;
    for seed in seeds {
        if print_each {
            eprintln!("seed {seed}");
        } else if seed % STEP == 0 {
            eprintln!("seeds {seed}..{}", seed + STEP);
        }
        let mut outcome = Ok(());
        let allocated = allocation_counter::measure(|| {
            outcome = catch_unwind(AssertUnwindSafe(|| case(&mut StdRng::seed_from_u64(seed))));
        });
        let used = usize::try_from(allocated.bytes_max).unwrap();
        highest = highest.max(used);
        ran += 1;
        if outcome.is_err() || used > bound {
            eprintln!("repeat it with: RAFT_DM_FUZZ_SEED={seed} ./tests/run.sh -p {package} {target}");
        }
        if let Err(panic) = outcome {
            resume_unwind(panic);
        }
        assert!(used <= bound, "seed {seed} allocated {used} bytes, which exceeds the limit of {bound}");
    }
    eprintln!("{target}: {ran} cases, at most {highest} bytes at once");
}

fn range(text: &str) -> Range<u64> {
    match text.split_once("..") {
        Some((start, end)) => start.parse().unwrap()..end.parse().unwrap(),
        None => {
            let seed = text.parse().unwrap();
            seed..seed + 1
        }
    }
}

/// Boundary values for lengths, counts and signs.
const EDGES: [u8; 14] = [0, 1, 2, 0x7F, 0x80, 0x81, 0xFA, 0xFB, 0xFC, 0xFD, 0xFE, 0xFF, 0x27, 0x5C];

/// Applies a few random mutations to `bytes`, starting at offset `from`. Some mutations splice in bytes from
/// `others`.
pub(crate) fn mutate(rng: &mut StdRng, bytes: &mut Vec<u8>, from: usize, others: &[u8]) {
    for _ in 0..rng.random_range(1..5) {
        if bytes.len() <= from {
            return;
        }
        let at = rng.random_range(from..bytes.len());
        let end = (at + rng.random_range(1..9)).min(bytes.len());
        match rng.random_range(0..9) {
            0 => bytes[at] ^= 1 << rng.random_range(0..8),
            1 => bytes[at] = rng.random(),
            2 => bytes[at] = EDGES[rng.random_range(0..EDGES.len())],
            3 => bytes[at..end].fill(EDGES[rng.random_range(0..EDGES.len())]),
            4 => drop(bytes.drain(at..end)),
            5 => {
                let piece = bytes[at..end].to_vec();
                let to = rng.random_range(from..=bytes.len());
                bytes.splice(to..to, piece);
            }
            6 => {
                let len = rng.random_range(1..32).min(others.len());
                let start = rng.random_range(0..=others.len() - len);
                bytes.splice(at..end, others[start..start + len].iter().copied());
            }
            7 => bytes[at] = bytes[at].wrapping_add(if rng.random() { 1 } else { 255 }),
            _ => {
                if rng.random_bool(0.2) {
                    bytes.truncate(at);
                }
            }
        }
    }
}
