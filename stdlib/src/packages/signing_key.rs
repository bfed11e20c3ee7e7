//! Reads the signing keys of apt and rpm, and when they expire. This implements only the required parts of
//! OpenPGP (RFC 4880, sections 4, 5 and 6), so that nodes do not need gpg. The package manager verifies the signatures.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// A key with its signatures and subkeys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SigningKey {
    /// The packet of the key itself. It stays the same when the key is renewed.
    material: Vec<u8>,
    /// All packets that belong to the key.
    packets: Vec<u8>,
    /// The time of expiry since the Unix epoch; `None` if the key never expires.
    ends: Option<Duration>,
}

/// The keys of a keyring.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Keyring(Vec<SigningKey>);

/// The packet types that matter here.
const SIGNATURE: u8 = 2;
const PUBLIC_KEY: u8 = 6;

/// The signature subpacket types that matter here.
const CREATED: u8 = 2;
const KEY_ENDS: u8 = 9;
const KEY_FLAGS: u8 = 27;

const BEGIN: &str = "-----BEGIN PGP PUBLIC KEY BLOCK-----";
const END: &str = "-----END PGP PUBLIC KEY BLOCK-----";

impl Keyring {
    /// Parses a keyring, armored or binary. Returns `None` if the data is not a valid keyring.
    pub(crate) fn read(bytes: &[u8]) -> Option<Keyring> {
        let plain = match std::str::from_utf8(bytes) {
            Ok(text) if text.contains(BEGIN) => dearmored(text)?,
            _ => bytes.to_vec(),
        };
        let mut keys: Vec<SigningKey> = Vec::new();
        // The creation time of the signature that set the expiry of the current key.
        let mut made = 0;
        let mut rest = plain.as_slice();
        while !rest.is_empty() {
            let (tag, body, length) = packet(rest)?;
            if tag == PUBLIC_KEY {
                keys.push(SigningKey { material: body.to_vec(), packets: Vec::new(), ends: None });
                made = 0;
            }
            let key = keys.last_mut()?;
            key.packets.extend_from_slice(&rest[..length]);
            if tag == SIGNATURE
                && let Some((when, lasts)) = self_signature(body)
                && when >= made
            {
                made = when;
                key.ends = lasts.and_then(|lasts| Some(seconds(created(&key.material)?) + seconds(lasts)));
            }
            rest = &rest[length..];
        }
        (!keys.is_empty()).then_some(Keyring(keys))
    }

    /// Returns when the last of the keys expires, or `None` if a key never expires.
    pub(crate) fn ends(&self) -> Option<Duration> {
        self.0.iter().map(|key| key.ends).try_fold(Duration::ZERO, |last, ends| Some(last.max(ends?)))
    }

    /// Returns whether another keyring contains all of these keys, regardless of their expiry.
    pub(crate) fn is_within(&self, other: &Keyring) -> bool {
        self.0.iter().all(|key| other.0.iter().any(|known| known.material == key.material))
    }

    /// Merges two keyrings, and keeps each copy of a renewed key. gpgv uses the first copy, so that of `self` comes first. sqv
    /// needs the one that was valid when the repository was signed.
    pub(crate) fn over(mut self, other: Keyring) -> Keyring {
        for key in other.0 {
            if !self.0.contains(&key) {
                self.0.push(key);
            }
        }
        self
    }

    /// Returns the keys with this text in their user ID, if there are any.
    pub(crate) fn of_owner(mut self, owner: &str) -> Option<Keyring> {
        self.0.retain(|key| key.packets.windows(owner.len()).any(|part| part == owner.as_bytes()));
        (!self.0.is_empty()).then_some(self)
    }

    /// Encodes the keyring for a file: armored if its name ends with `.asc`, otherwise binary.
    pub(crate) fn for_file(&self, path: &str) -> Vec<u8> {
        let plain: Vec<u8> = self.0.iter().flat_map(|key| key.packets.iter().copied()).collect();
        if !path.ends_with(".asc") {
            return plain;
        }
        // The checksum is optional, but without it gpg 2.2 cannot find the end of a text that has no padding.
        let checksum = STANDARD.encode(&crc24(&plain).to_be_bytes()[1..]);
        let text = STANDARD.encode(plain);
        let lines: Vec<&str> =
            text.as_bytes().chunks(64).filter_map(|line| std::str::from_utf8(line).ok()).collect();
        format!("{BEGIN}\n\n{}\n={checksum}\n{END}\n", lines.join("\n")).into_bytes()
    }
}

/// Computes the checksum of an armor (RFC 4880, 6.1).
fn crc24(bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| if crc & 0x80_0000 == 0 { crc << 1 } else { (crc << 1) ^ 0x186_4cfb };
    bytes.iter().fold(0xb7_04ce, |crc, byte| (0..8).fold(crc ^ (u32::from(*byte) << 16), shift))
}

/// Returns when a clear-signed file, such as `InRelease`, was signed.
pub(crate) fn signed_at(text: &str) -> Option<Duration> {
    let plain = dearmored(&text.replace("PGP SIGNATURE-----", "PGP PUBLIC KEY BLOCK-----"))?;
    let (SIGNATURE, body, _) = packet(&plain)? else { return None };
    Some(seconds(signature(body)?.made?))
}

fn seconds(value: u32) -> Duration {
    Duration::from_secs(u64::from(value))
}

fn number(bytes: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(bytes.get(..4)?.try_into().ok()?))
}

/// Decodes the armor: the data is between the empty line and the checksum.
fn dearmored(text: &str) -> Option<Vec<u8>> {
    let mut plain = Vec::new();
    for block in text.split(BEGIN).skip(1) {
        // Skip the rest of the line with the header.
        let lines = block.split(END).next()?.lines().skip(1).map(str::trim);
        let body = lines.skip_while(|line| !line.is_empty());
        let code: String = body.filter(|line| !line.starts_with('=')).collect();
        plain.extend(STANDARD.decode(code).ok()?);
    }
    Some(plain)
}

/// Parses the first packet. Returns its type, its body, and its total length including the header.
fn packet(bytes: &[u8]) -> Option<(u8, &[u8], usize)> {
    let head = *bytes.first().filter(|head| **head & 0x80 != 0)?;
    let (tag, skip, length) = if head & 0x40 != 0 {
        let (skip, length) = new_length(bytes.get(1..)?)?;
        (head & 0x3f, 1 + skip, length)
    } else {
        let length = match head & 3 {
            0 => usize::from(*bytes.get(1)?),
            1 => usize::from(u16::from_be_bytes(bytes.get(1..3)?.try_into().ok()?)),
            2 => usize::try_from(number(bytes.get(1..)?)?).ok()?,
            // The length is indeterminate. Keys are never written like this.
            _ => return None,
        };
        ((head >> 2) & 0x0f, 1 + (1 << (head & 3)), length)
    };
    let end = skip.checked_add(length)?;
    Some((tag, bytes.get(skip..end)?, end))
}

/// Parses a length in the new format. Returns the number of bytes that encode it, and the length.
fn new_length(bytes: &[u8]) -> Option<(usize, usize)> {
    let first = usize::from(*bytes.first()?);
    match first {
        0..192 => Some((1, first)),
        192..224 => Some((2, ((first - 192) << 8) + usize::from(*bytes.get(1)?) + 192)),
        255 => Some((5, usize::try_from(number(bytes.get(1..)?)?).ok()?)),
        // This is a partial length, which is only allowed for data packets.
        _ => None,
    }
}

/// Returns the creation time of a key.
fn created(material: &[u8]) -> Option<u32> {
    number(material.get(1..)?)
}

/// Parses a self-signature. Returns its creation time, and the validity period of the key.
/// Signatures by other keys contain neither key flags nor a validity period.
fn self_signature(body: &[u8]) -> Option<(u32, Option<u32>)> {
    let signature = signature(body).filter(|signature| signature.is_about_key)?;
    matches!(signature.kind, 0x10..=0x13 | 0x1f)
        .then_some((signature.made.unwrap_or_default(), signature.lasts))
}

struct Signature {
    kind: u8,
    made: Option<u32>,
    /// The validity period of the key.
    lasts: Option<u32>,
    /// Whether it sets the flags or the validity period of a key.
    is_about_key: bool,
}

fn signature(body: &[u8]) -> Option<Signature> {
    let [4, kind, _, _, high, low, ..] = body else { return None };
    let mut parts = body.get(6..6 + usize::from(u16::from_be_bytes([*high, *low])))?;
    let mut made = None;
    let mut lasts = None;
    let mut is_about_key = false;
    while !parts.is_empty() {
        let (skip, length) = match *parts.first()? {
            // Unlike in packet headers, the first bytes from 224 to 254 also start a two-byte length.
            first @ 192..=254 => (2, ((usize::from(first) - 192) << 8) + usize::from(*parts.get(1)?) + 192),
            _ => new_length(parts)?,
        };
        let part = parts.get(skip..skip + length)?;
        match part.first()? & 0x7f {
            CREATED => made = number(part.get(1..)?),
            KEY_ENDS => {
                is_about_key = true;
                lasts = Some(number(part.get(1..)?)?).filter(|seconds| *seconds > 0);
            }
            KEY_FLAGS => is_about_key = true,
            _ => {}
        }
        parts = &parts[skip + length..];
    }
    Some(Signature { kind: *kind, made, lasts, is_about_key })
}

#[cfg(test)]
pub(crate) mod tests;
