//! Reads the files that a user names: text in common encodings, and pipes such as `<(command)`, which can be
//! read only once.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use encoding_rs::{DecoderResult, Encoding, UTF_8};

/// The maximum size of the content of a pipe or a device, which may never end.
const MAX_STREAM: u64 = 64 << 20;

/// The maximum size of a file with settings or credentials. A larger file was named by mistake.
pub const MAX_SETTINGS: u64 = 16 << 20;

/// The content of the pipes that this process has read. It is not written to disk, because people use pipes
/// to keep secrets off the disk.
static PIPES: Mutex<BTreeMap<PathBuf, Vec<u8>>> = Mutex::new(BTreeMap::new());

/// Reads a file of any size. A pipe is read only once, and later calls return the same content.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    read_at_most(path, if path.is_file() { u64::MAX } else { MAX_STREAM })
}

/// Does the same as [`read`], but fails if the file has more than `limit` bytes.
pub fn read_at_most(path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let about = fs::metadata(path)?;
    if about.len() > limit {
        return Err(too_large(limit));
    }
    if !about.file_type().is_fifo() {
        return read_all(File::open(path)?, limit);
    }
    let mut pipes = PIPES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(content) = pipes.get(path) {
        return Ok(content.clone());
    }
    let content = read_all(File::open(path)?, limit)?;
    pipes.insert(path.to_path_buf(), content.clone());
    Ok(content)
}

/// Reads a stream to its end. Fails if it has more than `limit` bytes.
pub fn read_all(stream: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    stream.take(limit.saturating_add(1)).read_to_end(&mut content)?;
    if content.len() as u64 > limit { Err(too_large(limit)) } else { Ok(content) }
}

fn too_large(limit: u64) -> io::Error {
    io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {} MiB", limit >> 20))
}

/// Reads a file with settings or credentials as [`text`].
pub fn read_text(path: &Path) -> io::Result<String> {
    text(read_at_most(path, MAX_SETTINGS)?).map_err(NotText::into_error)
}

/// Why kup cannot use the content of a file.
#[derive(Debug, PartialEq, Eq)]
pub enum NotText {
    /// It has another encoding, or it is binary.
    Encoding(String),
    /// It has a marker of a merge conflict in this line.
    Conflict(usize),
}

impl NotText {
    /// Returns what to do.
    pub fn hint(&self) -> &'static str {
        match self {
            NotText::Encoding(_) => "save the file as UTF-8",
            NotText::Conflict(_) => "keep one side of the conflict, and remove the conflict markers",
        }
    }

    /// Returns an error that continues a message about the file.
    pub fn into_error(self) -> io::Error {
        io::Error::other(format!("it {self}"))
    }
}

/// Continues a sentence that begins with the file.
impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NotText::Encoding(why) => write!(f, "is not text: {why}"),
            NotText::Conflict(line) => write!(f, "has a Git merge conflict at line {line}"),
        }
    }
}

/// Returns whether a path refers to an open pipe of this process. Another program cannot read it after kup
/// has done so.
pub fn is_pipe(path: &str) -> bool {
    ["/dev/fd/", "/proc/self/fd/", "/dev/stdin"].iter().any(|start| path.starts_with(start))
}

/// Returns whether macOS has made a file for itself. The Finder leaves `.DS_Store` in each folder that it shows, and an
/// archive has a `._NAME` beside each file.
pub fn is_from_macos(path: impl AsRef<Path>) -> bool {
    let name = path.as_ref().file_name().unwrap_or_default().to_string_lossy();
    name == ".DS_Store" || name.starts_with("._")
}

/// Decodes the text of a file. All text files of users go through this function. The
/// text must be UTF-8, or UTF-16 with a byte-order mark, which PowerShell writes. The result has no such mark.
pub fn text(bytes: Vec<u8>) -> Result<String, NotText> {
    let text = decode(&bytes).map_err(NotText::Encoding)?;
    // Editors of old computers end lines with a carriage return alone.
    let text = if text.contains('\n') { text } else { text.replace('\r', "\n") };

    // A parser would accept the markers inside a text with several lines.
    for marker in ["<<<<<<< ", ">>>>>>> "] {
        let mut places = text.match_indices(marker).map(|(at, _)| &text[..at]);
        if let Some(before) = places.find(|before| before.is_empty() || before.ends_with('\n')) {
            return Err(NotText::Conflict(lines(before)));
        }
    }
    Ok(text)
}

/// Encodes the new text of a file in the same way as its old content. `encoding_rs` cannot write UTF-16.
pub fn encoded_like(old: &[u8], text: &str) -> Vec<u8> {
    let marked = format!("\u{feff}{text}");
    match old {
        [0xff, 0xfe, ..] => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        [0xfe, 0xff, ..] => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        [0xef, 0xbb, 0xbf, ..] => marked.into_bytes(),
        _ => text.into(),
    }
}

fn decode(bytes: &[u8]) -> Result<String, String> {
    let encoding = Encoding::for_bom(bytes).map_or(UTF_8, |(encoding, _)| encoding);
    // NUL is valid UTF-8, but indicates a binary file, or UTF-16 without a byte-order mark.
    if encoding == UTF_8 && bytes.contains(&0) {
        let before = bytes.split(|byte| *byte == 0).next().unwrap_or_default();
        return Err(format!("line {} contains a NUL byte", lines(&String::from_utf8_lossy(before))));
    }

    // Unlike `Encoding::decode`, a decoder stops at invalid input, so the error can name the line.
    let mut decoder = encoding.new_decoder_with_bom_removal();
    let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len()).ok_or("it is too large")?;
    let mut text = String::with_capacity(room);
    match decoder.decode_to_string_without_replacement(bytes, &mut text, true) {
        (DecoderResult::InputEmpty, _) => Ok(text),
        _ if encoding == UTF_8 => Err(format!("line {} is not UTF-8", lines(&text))),
        _ => Err(format!("line {} is not valid UTF-16, despite the byte order mark", lines(&text))),
    }
}

/// Returns the number of the last line of a text.
fn lines(text: &str) -> usize {
    text.matches('\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf_8_and_utf_16_are_read_and_other_encodings_are_refused_with_their_line() {
        let text = |bytes: Vec<u8>| text(bytes).map_err(|why| why.to_string().replace("is not text: ", ""));
        let wide =
            |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let marked = |mark: [u8; 2], text: Vec<u8>| [mark.to_vec(), text].concat();
        assert_eq!(text("a: ü\n".into()), Ok("a: ü\n".to_string()));
        assert_eq!(text(marked([0xff, 0xfe], wide("a: ü\n", u16::to_le_bytes))), Ok("a: ü\n".to_string()));
        assert_eq!(text(marked([0xfe, 0xff], wide("a: 😀", u16::to_be_bytes))), Ok("a: 😀".to_string()));
        assert_eq!(text("\u{feff}a\rb\r".into()), Ok("a\nb\n".to_string()));
        assert_eq!(text(b"a: 1\nb: \xfc\n".to_vec()), Err("line 2 is not UTF-8".to_string()));
        assert_eq!(text(wide("a", u16::to_le_bytes)), Err("line 1 contains a NUL byte".to_string()));
        let torn = marked([0xff, 0xfe], [wide("a\n", u16::to_le_bytes), vec![0]].concat());
        assert!(text(torn).unwrap_err().contains("is not valid UTF-16"));
        let half = marked([0xff, 0xfe], wide("a\n", u16::to_le_bytes).into_iter().chain([0, 0xd8]).collect());
        assert_eq!(text(half), Err("line 2 is not valid UTF-16, despite the byte order mark".to_string()));
    }

    #[test]
    fn a_device_without_an_end_is_refused() {
        let zeros = Path::new("/dev/zero");
        assert_eq!(read(zeros).unwrap_err().to_string(), "it is larger than 64 MiB");
        assert_eq!(read_text(zeros).unwrap_err().to_string(), "it is larger than 16 MiB");
    }

    #[test]
    fn a_pipe_says_the_same_each_time() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
        let writer = std::thread::spawn({
            let path = path.clone();
            move || fs::write(path, "a: 1\n")
        });
        assert_eq!((read(&path).unwrap(), read(&path).unwrap()), (b"a: 1\n".to_vec(), b"a: 1\n".to_vec()));
        writer.join().unwrap().unwrap();
    }
}
