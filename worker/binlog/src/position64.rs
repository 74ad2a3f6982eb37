//! Reconstructs 64-bit binlog positions. An event has only the lower 32 bits of its end position, but a large
//! transaction can grow a file beyond 4 GiB.

/// The largest position that fits in 32 bits. A dump command cannot request a later position.
pub const LAST_32_BIT_POSITION: u64 = u32::MAX as u64;

/// Returns the first position at or after `from` whose lower 32 bits are `bits`.
pub fn position_after(from: u64, bits: u32) -> u64 {
    from + u64::from(bits.wrapping_sub(from as u32))
}

/// Returns the last position at or before `end` whose lower 32 bits are `bits`. This locates an event in a
/// transaction that ends at `end` and is smaller than 4 GiB.
pub fn position_before(end: u64, bits: u32) -> u64 {
    end.saturating_sub(u64::from((end as u32).wrapping_sub(bits)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_continue_beyond_4_gib() {
        const G4: u64 = 1 << 32;
        for (from, bits, end) in [
            (4, 100, 100),
            (100, 100, 100),
            (G4 - 10, 20, G4 + 20),
            (G4 + 20, 60, G4 + 60),
            (G4 - 10, 0, G4),
            (3 * G4 + 7, 6, 4 * G4 + 6),
        ] {
            assert_eq!(position_after(from, bits), end, "{from} {bits}");
            assert_eq!(position_before(end, from as u32), if end - from < G4 { from } else { from + G4 });
        }
    }
}
