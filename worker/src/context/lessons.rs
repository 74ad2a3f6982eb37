//! What an attempt has learnt that the next ones of its subtask need.
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;

/// The subtask's actor has it and gives it to each attempt: it outlives them, and no report shows it.
#[derive(Default)]
pub struct Lessons {
    send_one_by_one: AtomicBool,
    send_usual_batches: AtomicBool,
    /// Epoch of the attempt whose last DDL the target refused in a way that says that nothing was carried out; 0 = none.
    refused_ddl: AtomicU64,
    load_with_statements: AtomicBool,
    keys_by_copy: AtomicBool,
    /// How often batches were made smaller.
    smaller_batches: AtomicU32,
    /// Rows with which the last attempt of a load began that gave up its snapshot.
    gave_up_with: Mutex<Option<u64>>,
}

impl Lessons {
    /// The target refused a batch of several transactions: the next attempt sends them one by one, to find the one that is refused.
    pub fn send_one_by_one(&self) {
        self.send_one_by_one.store(true, Ordering::Relaxed);
    }

    /// Whether this attempt has to; asked once.
    pub fn take_one_by_one(&self) -> bool {
        self.send_one_by_one.swap(false, Ordering::Relaxed)
    }

    /// The same of a batch that had grown for a distant target: one by one its transactions would take minutes, so the next attempt
    /// narrows it down with batches of the usual size.
    pub fn send_usual_batches(&self) {
        self.send_usual_batches.store(true, Ordering::Relaxed);
    }

    /// Whether this attempt has to; asked once.
    pub fn take_usual_batches(&self) -> bool {
        self.send_usual_batches.swap(false, Ordering::Relaxed)
    }

    /// The target found a transaction too large: batches have a quarter of their size from here on. False where they are small already.
    pub fn make_batches_smaller(&self) -> bool {
        self.smaller_batches
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, |n| (n < 4).then_some(n + 1))
            .is_ok()
    }

    /// Bytes of a batch, where so many are usual.
    pub fn batch_bytes(&self, usual: usize) -> usize {
        usual >> (2 * self.smaller_batches.load(Ordering::Acquire))
    }

    /// The target has not carried out the DDL whose outcome no record tells.
    pub fn ddl_was_refused(&self, epoch: u64) {
        self.refused_ddl.store(epoch, Ordering::Relaxed);
    }

    /// Whether that is so; asked once.
    pub fn take_refused_ddl(&self, epoch: u64) -> bool {
        self.refused_ddl.swap(0, Ordering::Relaxed) == epoch
    }

    /// The target refused rows of `LOAD DATA`, and only warns there: from here on they come in statements, whose errors say more. False
    /// where they did already.
    pub fn load_with_statements(&self) -> bool {
        !self.load_with_statements.swap(true, Ordering::AcqRel)
    }

    pub fn loads_with_statements(&self) -> bool {
        self.load_with_statements.load(Ordering::Acquire)
    }

    /// The target could not sort the keys of a table that was loaded: from here on it copies the table. False where it did already.
    pub fn make_keys_by_copy(&self) -> bool {
        !self.keys_by_copy.swap(true, Ordering::AcqRel)
    }

    pub fn makes_keys_by_copy(&self) -> bool {
        self.keys_by_copy.load(Ordering::Acquire)
    }

    /// The load gives up its snapshot, for the source's sake, in an attempt that began with so many rows. True when the one
    /// before had begun with as many, and so has brought nothing that stays.
    pub fn gives_up_snapshot(&self, rows: u64) -> bool {
        self.gave_up_with.lock().replace(rows) == Some(rows)
    }
}
