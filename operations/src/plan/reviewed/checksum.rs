//! A checksum of many risks that has a fixed length, and that tells a new risk from one that is gone.
//!
//! The name of a risk puts it into one of twenty groups. Each group has the sum of its weights and the sum of its names. If a
//! group is heavier than before, or as heavy with other names, it has a new risk. A lighter group has lost risks. So a new risk
//! stays unnoticed only if several others of its own group have gone.

use std::fmt;

use super::risks::Risk;

const GROUPS: usize = 20;

/// The digits of a sum. Each sum has one digit, so it wraps around.
const DIGITS: &[u8; BASE as usize] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_-";
const BASE: u64 = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Checksum {
    /// The weight of all risks. It does not wrap around.
    total: u64,
    groups: [Group; GROUPS],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Group {
    weight: u64,
    names: u64,
}

/// Returns the group of a risk, and what it adds to the names there.
fn place(risk: &Risk) -> (usize, u64) {
    let name = risk.part_of().unwrap_or_else(|| risk.name());
    let number = u64::from_str_radix(&name, 16).unwrap_or_default();
    ((number / BASE) as usize % GROUPS, number % BASE)
}

impl Checksum {
    pub(super) fn of(risks: &[&Risk]) -> Checksum {
        let mut sum = Checksum::default();
        for risk in risks {
            let (group, name) = place(risk);
            let group = &mut sum.groups[group];
            group.weight = (group.weight + risk.weight()) % BASE;
            group.names = (group.names + name) % BASE;
            sum.total += risk.weight();
        }
        sum
    }

    /// Returns `None` if these risks have no new one. Otherwise returns the new ones that the sums identify.
    pub(super) fn new_among<'r>(&self, risks: &[&'r Risk]) -> Option<Vec<&'r Risk>> {
        let now = Checksum::of(risks);
        let mut has_new = now.total > self.total;
        let mut identified = Vec::new();

        for (index, (old, new)) in self.groups.iter().zip(now.groups).enumerate() {
            let weight = (BASE + new.weight - old.weight) % BASE;
            let names = (BASE + new.names - old.names) % BASE;
            if new == *old || weight >= BASE / 2 {
                continue;
            }

            has_new = true;
            let fits = |risk: &&Risk| risk.weight() == weight && place(risk) == (index, names);
            identified.extend(risks.iter().copied().filter(fits));
        }
        has_new.then_some(identified)
    }

    /// Reads what `Display` writes.
    pub(super) fn parse(text: &str) -> Option<Checksum> {
        let (total, digits) = text.strip_prefix('s')?.split_once('x')?;
        if digits.len() != 2 * GROUPS {
            return None;
        }

        let value = |digit: u8| DIGITS.iter().position(|known| *known == digit).map(|value| value as u64);
        let mut sum = Checksum { total: total.parse().ok()?, ..Checksum::default() };
        for (group, pair) in sum.groups.iter_mut().zip(digits.as_bytes().chunks(2)) {
            *group = Group { weight: value(pair[0])?, names: value(pair[1])? };
        }
        Some(sum)
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s{}x", self.total)?;
        for sum in self.groups.iter().flat_map(|group| [group.weight, group.names]) {
            write!(f, "{}", char::from(DIGITS[sum as usize]))?;
        }
        Ok(())
    }
}
