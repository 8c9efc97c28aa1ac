//! Reproducible random numbers.

/// `SplitMix64`. Not a library's generator, so that no upgrade changes what a seed means.
#[derive(Clone, Debug)]
pub struct Random(pub u64);

impl Random {
    /// The next 64 bits.
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`, or 0 if that is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.bits() % bound.max(1)
    }

    /// True with this probability.
    pub fn chance(&mut self, probability: f64) -> bool {
        f64::from(self.bits() as u32) < probability * 4_294_967_296.0
    }

    /// One of the choices.
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    /// Flips a bit, overwrites a header word with an extreme value, truncates or extends.
    pub fn damage(&mut self, bytes: &mut Vec<u8>) {
        let span = self.pick(&[40, usize::MAX]).min(bytes.len());
        let at = self.below(span as u64) as usize;
        match self.below(6) {
            0 => bytes.truncate(at),
            1 => bytes.resize(bytes.len() + self.below(2000) as usize, self.bits() as u8),
            2 if at + 4 <= bytes.len() => bytes[at & !3..][..4]
                .copy_from_slice(&self.pick(&[0, -1, 32, i32::MIN, i32::MAX, i32::MAX - 31]).to_le_bytes()),
            _ if span > 0 => bytes[at] ^= 1 << self.below(8),
            _ => {}
        }
    }
}
