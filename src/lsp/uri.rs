//! Converts between paths and URIs such as `file:///home/ada/my%20plan.kup`. Other modules use only paths. If
//! a URI is not a file, such as that of an unnamed buffer, it is used as the path.

use ls_types::Uri;
use percent_encoding::percent_decode_str;

/// Returns the path for a URI.
pub(crate) fn to_path(uri: &Uri) -> String {
    // A host name before the path is ignored, because it can only mean the local machine.
    let path = uri.as_str().strip_prefix("file://").and_then(|rest| Some(&rest[rest.find('/')?..]));
    let decoded = path.and_then(|path| percent_decode_str(path).decode_utf8().ok());
    decoded.map_or_else(|| uri.as_str().to_string(), String::from)
}

/// Returns the URI for a path, or `None` if the path is not valid in a URI.
pub(crate) fn from_path(path: &str) -> Option<Uri> {
    if path.starts_with('/') { Uri::from_file_path(path) } else { path.parse().ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_comes_back_from_its_address() {
        for name in ["/a.kup", "/my plan/ü 😀%.kup", "/c++/[x].kup"] {
            assert_eq!(to_path(&from_path(name).unwrap()), name);
        }
    }

    #[test]
    fn what_is_no_file_keeps_its_address() {
        let buffer: Uri = "untitled:Untitled-1".parse().unwrap();
        assert_eq!(to_path(&buffer), "untitled:Untitled-1");
        assert_eq!(from_path("untitled:Untitled-1").unwrap(), buffer);
        assert_eq!(to_path(&"file://host/x.kup".parse().unwrap()), "/x.kup");
    }
}
