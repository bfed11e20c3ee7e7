//! Random codes that people can read and type.

use crate::{Error, Result};

/// Digits and letters without those that look alike: 0 and O, 1 and I. There are 32, so each takes 5 bits.
const LETTERS: &[u8; 32] = b"23456789ABCDEFGHJKLMNPQRSTUVWXYZ";

/// Returns a code that cannot be predicted.
pub fn random_code(length: usize) -> Result<String> {
    let mut bytes = vec![0; length];
    getrandom::fill(&mut bytes).map_err(|e| Error::environment(format!("cannot get random numbers: {e}")))?;
    Ok(bytes.into_iter().map(|byte| char::from(LETTERS[usize::from(byte % 32)])).collect())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn two_codes_are_different_and_have_no_letters_that_look_alike() {
        let code = random_code(40).unwrap();
        assert_eq!(code.len(), 40);
        assert!(!code.contains(['0', 'O', '1', 'I']), "{code}");
        assert_ne!(code, random_code(40).unwrap());
    }
}
