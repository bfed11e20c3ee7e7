//! The images that the container runtime of a node has pulled.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};

use crate::store::text::add_string;

/// The names of images. Each answer about a node has them, so they keep their JSON until they change.
#[derive(Clone, Debug, Default)]
pub struct Images {
    names: BTreeSet<String>,
    json: OnceCell<String>,
}

impl Images {
    /// Returns them as the status of a node lists them, or an empty text if there are none.
    pub(crate) fn as_json(&self) -> &str {
        self.json.get_or_init(|| {
            let mut list = String::new();
            for name in &self.names {
                list.push_str(if list.is_empty() { r#"[{"names":["# } else { r#"]},{"names":["# });
                add_string(name, &mut list);
            }
            if !list.is_empty() {
                list.push_str("]}]");
            }
            list
        })
    }
}

impl Deref for Images {
    type Target = BTreeSet<String>;

    fn deref(&self) -> &BTreeSet<String> {
        &self.names
    }
}

impl DerefMut for Images {
    fn deref_mut(&mut self) -> &mut BTreeSet<String> {
        self.json.take();
        &mut self.names
    }
}
