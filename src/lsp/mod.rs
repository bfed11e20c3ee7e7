//! Implements the Language Server Protocol with [`dsl::ide`]. A single thread handles one message after
//! another. Documents are checked only when no further message is waiting.

mod code_actions;
mod diagnostic;
mod document;
mod module_cache;
mod requests;
mod uri;
mod workspace;

use dsl::ide::{RenameError, TokenClass};
use lsp_server::{Connection, ErrorCode, Message, Notification, ProtocolError, Request, Response};
use lsp_types::notification::{
    DidChangeTextDocument, DidChangeWatchedFiles, DidCloseTextDocument, DidOpenTextDocument,
    DidSaveTextDocument, Notification as Known, PublishDiagnostics,
};
use lsp_types::request::{
    CodeActionRequest, Completion, DocumentSymbolRequest, Formatting, GotoDefinition, HoverRequest,
    PrepareRenameRequest, References, Rename, Request as Question, SemanticTokensFullRequest,
};
use lsp_types::{
    CompletionResponse, DocumentSymbolResponse, GotoDefinitionResponse, InitializeParams,
    SemanticTokensResult,
};
use serde_json::json;

use self::module_cache::ModuleCache;
use self::workspace::Workspace;
use crate::cli::config::cache_dir;

/// Serves an editor until it ends the session.
pub(crate) fn serve(connection: &Connection) -> Result<(), ProtocolError> {
    let (id, params) = connection.initialize_start()?;
    let params: InitializeParams = serde_json::from_value(params).unwrap_or_default();
    let info = json!({"name": "kup", "version": env!("CARGO_PKG_VERSION")});
    connection.initialize_finish(id, json!({"capabilities": capabilities(), "serverInfo": info}))?;
    let mut server = Server::new(connection, &params);
    loop {
        // Handle all waiting messages before checking, so that fast typing does not cause a check for each
        // character.
        let message = match connection.receiver.try_recv() {
            Ok(message) => message,
            Err(_) => {
                server.publish();
                match connection.receiver.recv() {
                    Ok(message) => message,
                    // The editor has closed the connection without a shutdown request.
                    Err(_) => return Ok(()),
                }
            }
        };
        match message {
            Message::Request(request) if connection.handle_shutdown(&request)? => return Ok(()),
            Message::Request(request) => {
                server.publish();
                let answer = server.answer(request);
                server.send(answer.into());
            }
            Message::Notification(n) if n.method == lsp_types::notification::Exit::METHOD => return Ok(()),
            Message::Notification(notification) => server.hear(notification),
            Message::Response(_) => {}
        }
    }
}

/// Returns the `ServerCapabilities` of the protocol.
fn capabilities() -> serde_json::Value {
    const INCREMENTAL: u32 = 2;
    let tokens = json!({"tokenTypes": TokenClass::NAMES, "tokenModifiers": ["declaration"]});
    json!({
        "textDocumentSync": {"openClose": true, "change": INCREMENTAL, "save": {"includeText": false}},
        "completionProvider": {"triggerCharacters": [" ", "=", ".", "/", "{", ","]},
        "hoverProvider": true,
        "definitionProvider": true,
        "referencesProvider": true,
        "renameProvider": {"prepareProvider": true},
        "codeActionProvider": {"codeActionKinds": ["quickfix", code_actions::FIX_ALL]},
        "documentFormattingProvider": true,
        "documentSymbolProvider": true,
        "semanticTokensProvider": {"legend": tokens, "full": true},
    })
}

/// The state of the server.
struct Server<'c> {
    connection: &'c Connection,
    workspace: Workspace,
}

impl<'c> Server<'c> {
    fn new(connection: &'c Connection, params: &InitializeParams) -> Server<'c> {
        let shows = params.capabilities.text_document.as_ref().and_then(|t| t.publish_diagnostics.as_ref());
        let related = shows.and_then(|p| p.related_information).unwrap_or(false);
        Server { connection, workspace: Workspace::new(related, ModuleCache::new(cache_dir())) }
    }

    fn send(&self, message: Message) {
        // If the connection is closed, the next receive ends the loop.
        let _ = self.connection.sender.send(message);
    }

    /// Handles a notification.
    fn hear(&mut self, notification: Notification) {
        match notification.method.as_str() {
            DidOpenTextDocument::METHOD => {
                if let Some(opened) = params::<DidOpenTextDocument>(notification) {
                    self.workspace.open(opened.text_document);
                }
            }
            DidChangeTextDocument::METHOD => {
                if let Some(changed) = params::<DidChangeTextDocument>(notification) {
                    self.workspace.change(changed);
                }
            }
            DidCloseTextDocument::METHOD => {
                if let Some(closed) = params::<DidCloseTextDocument>(notification) {
                    self.workspace.close(&closed.text_document.uri);
                }
            }
            // A file that another document uses may have been created or changed.
            DidSaveTextDocument::METHOD | DidChangeWatchedFiles::METHOD => self.workspace.mark_all_stale(),
            _ => {}
        }
    }

    /// Checks the changed documents and publishes their diagnostics.
    fn publish(&mut self) {
        for news in self.workspace.check() {
            let told = Notification::new(PublishDiagnostics::METHOD.to_string(), news);
            self.send(told.into());
        }
    }

    /// Answers a request.
    fn answer(&mut self, request: Request) -> Response {
        let workspace = &self.workspace;
        match request.method.as_str() {
            HoverRequest::METHOD => reply::<HoverRequest>(request, |asked| Ok(workspace.hover(asked))),
            Completion::METHOD => reply::<Completion>(request, |asked| {
                Ok(workspace.completion(asked).map(CompletionResponse::Array))
            }),
            GotoDefinition::METHOD => {
                let found = |asked| Ok(workspace.definition(asked).map(GotoDefinitionResponse::Scalar));
                reply::<GotoDefinition>(request, found)
            }
            References::METHOD => reply::<References>(request, |asked| Ok(workspace.references(asked))),
            PrepareRenameRequest::METHOD => {
                reply::<PrepareRenameRequest>(request, |asked| workspace.prepare_rename(asked))
            }
            Rename::METHOD => reply::<Rename>(request, |asked| workspace.rename(asked)),
            CodeActionRequest::METHOD => {
                reply::<CodeActionRequest>(request, |asked| Ok(workspace.code_actions(asked)))
            }
            Formatting::METHOD => reply::<Formatting>(request, |asked| Ok(workspace.formatting(asked))),
            DocumentSymbolRequest::METHOD => reply::<DocumentSymbolRequest>(request, |asked| {
                Ok(workspace.symbols(asked).map(DocumentSymbolResponse::Nested))
            }),
            SemanticTokensFullRequest::METHOD => reply::<SemanticTokensFullRequest>(request, |asked| {
                Ok(workspace.semantic_tokens(asked).map(SemanticTokensResult::Tokens))
            }),
            method => {
                let unknown = format!("kup does not know `{method}`");
                Response::new_err(request.id, ErrorCode::MethodNotFound as i32, unknown)
            }
        }
    }
}

/// Parses a request, calls its handler and builds the response.
fn reply<Q: Question>(
    request: Request,
    answer: impl FnOnce(Q::Params) -> Result<Q::Result, RenameError>,
) -> Response {
    match serde_json::from_value(request.params) {
        Ok(params) => match answer(params) {
            Ok(result) => Response::new_ok(request.id, result),
            Err(RenameError(why)) => Response::new_err(request.id, ErrorCode::RequestFailed as i32, why),
        },
        Err(why) => Response::new_err(request.id, ErrorCode::InvalidParams as i32, why.to_string()),
    }
}

/// Parses the parameters of a notification. An invalid notification is ignored.
fn params<N: Known>(notification: Notification) -> Option<N::Params> {
    serde_json::from_value(notification.params).ok()
}
