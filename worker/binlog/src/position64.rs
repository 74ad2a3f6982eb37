//! 64-bit positions: events tell only the lower 32 bits of where they end, and one large transaction can make a file of any size.

/// The last position that 32 bits can tell. A server can't be asked for a later one.
pub const LAST_32_BIT_POSITION: u64 = u32::MAX as u64;

/// The first position from `from` on that ends in these 32 bits.
pub fn position_after(from: u64, bits: u32) -> u64 {
    from + u64::from(bits.wrapping_sub(from as u32))
}

/// The last position up to `end` that ends in these 32 bits: of an event in a transaction that ends there and is less than 4 GiB long.
pub fn position_before(end: u64, bits: u32) -> u64 {
    end.saturating_sub(u64::from((end as u32).wrapping_sub(bits)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_go_on_behind_4_gib() {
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
