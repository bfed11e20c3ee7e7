//! The state of all open documents: their texts, their analyses and the diagnostics that were published. The
//! text of an open document takes precedence over the file on disk.

use std::collections::{BTreeMap, BTreeSet};

use dsl::ide::Analysis;
use dsl::source::{Loader, Sources};
use dsl::span::FileId;
use ls_types::{
    Diagnostic, DidChangeTextDocumentParams, DidCloseTextDocumentParams, DidOpenTextDocumentParams,
    PublishDiagnosticsParams, TextDocumentIdentifier, Uri,
};
use operations::package::Project;
use operations::plan::example_clusters;
use operations::playbook::compile::PlaybookFiles;

use super::diagnostic::diagnostic;
use super::document::Document;
use super::module_cache::ModuleCache;
use super::uri;

/// The size in bytes up to which a playbook is planned after each change, to find broken laws. `kup check` judges larger
/// ones.
const MAX_JUDGED_SIZE: usize = 64 << 10;

/// The open documents with their analyses.
pub(crate) struct Workspace {
    /// The open documents by path.
    open: BTreeMap<String, Document>,
    /// The analysis of each open document, which is checked as a separate playbook or module.
    pub(super) analyses: BTreeMap<String, Analysis>,
    /// The files of the shipped modules.
    modules: ModuleCache,
    /// Documents whose diagnostics must be published again.
    stale: BTreeSet<String>,
    /// The last published diagnostics of each file that has any.
    published: BTreeMap<String, Vec<Diagnostic>>,
    /// Whether the editor supports related information for diagnostics.
    pub(super) related: bool,
}

/// Returns the loader for the open documents and all files, with the packages of the file `root`.
fn files<'o>(open: &'o BTreeMap<String, Document>, root: &str) -> impl Loader + use<'o> {
    let project = Project::of(root.as_ref()).unwrap_or_default();
    PlaybookFiles {
        unsaved: move |path: &str| Some(open.get(path)?.text().to_string()),
        libraries: &[],
        extensions: &[],
        project,
    }
}

impl Workspace {
    /// Creates a state without open documents.
    pub(crate) fn new(related: bool, modules: ModuleCache) -> Workspace {
        let (open, analyses, stale, published) = Default::default();
        Workspace { open, analyses, modules, stale, published, related }
    }

    /// Returns the path for a URI. The path of a shipped module is its name, wherever its file is.
    pub(crate) fn path(&self, uri: &Uri) -> String {
        let path = uri::to_path(uri);
        self.modules.module(&path).map_or(path, str::to_string)
    }

    /// Returns an open document with its analysis.
    pub(crate) fn document(&self, text: &TextDocumentIdentifier) -> Option<(&Analysis, &Document)> {
        let path = self.path(&text.uri);
        Some((self.analyses.get(&path)?, self.open.get(&path)?))
    }

    /// Returns a file of an analysis as a document. It does not have to be open.
    pub(crate) fn source(&self, analysis: &Analysis, file: FileId) -> Option<Document> {
        let sources = analysis.sources();
        Some(Document::new(self.uri(sources.path(file))?, 0, sources.text(file).to_string()))
    }

    /// Returns the loader for all texts.
    pub(crate) fn files(&self, root: &str) -> impl Loader + use<'_> {
        files(&self.open, root)
    }

    /// Opens a document.
    pub(crate) fn open(&mut self, opened: DidOpenTextDocumentParams) {
        let item = opened.text_document;
        let path = self.path(&item.uri);
        self.open.insert(path, Document::new(item.uri, item.version, item.text));
        self.mark_all_stale();
    }

    /// Applies changes to a document. All documents that use it must be checked again.
    pub(crate) fn change(&mut self, changed: DidChangeTextDocumentParams) {
        let path = self.path(&changed.text_document.uri);
        let Some(document) = self.open.get_mut(&path) else { return };
        document.change(changed.text_document.version, changed.content_changes);
        let uses = |sources: &Sources| sources.files().any(|file| sources.path(file) == path);
        let users = self.analyses.iter().filter(|(_, analysis)| uses(analysis.sources()));
        self.stale.extend(users.map(|(root, _)| root.clone()));
        self.stale.insert(path);
    }

    /// Closes a document.
    pub(crate) fn close(&mut self, closed: DidCloseTextDocumentParams) {
        let path = self.path(&closed.text_document.uri);
        self.open.remove(&path);
        self.analyses.remove(&path);
        self.mark_all_stale();
        self.stale.insert(path);
    }

    /// Marks all documents to be checked again, because files on disk may have changed.
    pub(crate) fn mark_all_stale(&mut self) {
        self.stale = self.open.keys().cloned().collect();
    }

    /// Checks the changed documents and returns the diagnostics to publish. These are the diagnostics of all
    /// documents that were checked, and of other files whose diagnostics have changed.
    pub(crate) fn check(&mut self) -> Vec<PublishDiagnosticsParams> {
        let stale = std::mem::take(&mut self.stale);
        if stale.is_empty() {
            return Vec::new();
        }
        for root in stale.iter().filter(|path| self.open.contains_key(*path)) {
            let analysis = self.analyses.entry(root.clone());
            let analysis = analysis.or_insert_with(|| Analysis::new(root, stdlib::PRELUDE));
            analysis.read(&files(&self.open, root));
            let text = self.open.get(root).map_or("", Document::text);
            if let Some(program) = analysis.program().filter(|_| text.len() < MAX_JUDGED_SIZE) {
                let broken = example_clusters::judge(program);
                analysis.add(broken);
            }
        }
        let found = self.findings();
        let mut paths: BTreeSet<&String> = stale.iter().collect();
        let both = found.keys().chain(self.published.keys());
        paths.extend(both.filter(|path| found.get(*path) != self.published.get(*path)));
        let changed = paths.into_iter().filter_map(|path| {
            Some(PublishDiagnosticsParams {
                uri: self.uri(path)?,
                diagnostics: found.get(path).cloned().unwrap_or_default(),
                version: self.open.get(path).map(|document| document.version),
            })
        });
        let changed = changed.collect();
        self.published = found;
        changed
    }

    /// Returns the diagnostics of all open documents and of the modules that they use, without duplicates.
    fn findings(&self) -> BTreeMap<String, Vec<Diagnostic>> {
        let mut found: BTreeMap<String, Vec<Diagnostic>> = BTreeMap::new();
        for analysis in self.analyses.values() {
            let mut by_file: BTreeMap<FileId, Vec<_>> = BTreeMap::new();
            for d in analysis.diagnostics() {
                by_file.entry(d.span.map_or(FileId(0), |span| span.file)).or_default().push(d);
            }
            for (file, own) in by_file {
                let Some(document) = self.source(analysis, file) else { continue };
                let known = found.entry(analysis.sources().path(file).to_string()).or_default();
                let own = own.into_iter().map(|d| diagnostic(d, &document, self.related));
                let new: Vec<Diagnostic> = own.filter(|finding| !known.contains(finding)).collect();
                known.extend(new);
            }
        }
        found
    }

    /// Returns the URI of a path. For an open document, this is the URI that the editor uses.
    fn uri(&self, path: &str) -> Option<Uri> {
        let open = self.open.get(path).map(|document| document.uri.clone());
        open.or_else(|| self.modules.uri(path)).or_else(|| uri::from_path(path))
    }
}
