//! The change that a step would make to a file or an object, for `--diff`. A preview is never stored.

/// The size in bytes above which kup does not compare the lines of a file.
pub const MAX_SIZE: usize = 1 << 20;

/// A file or a field, before and after a step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preview {
    /// The path of the file, or the object and its field. It is the same for all nodes.
    pub subject: String,
    /// The current content, or `None` if it does not exist.
    pub old: Option<String>,
    /// The content after the step, or `None` if it will not exist.
    pub new: Option<String>,
    /// A change that the contents do not show, such as `mode 644 -> 600` or `binary content differs`.
    pub note: Option<String>,
    /// Whether `new` has `***` in place of a secret. Each removed line is then masked, because it may contain the previous one.
    pub has_secret: bool,
}
