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
use ls_types::InitializeParams;
use lsp_server::{Connection, ErrorCode, Message, Notification, ProtocolError, Request, Response};
use operations::files::paths::cache_dir;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json};

use self::module_cache::ModuleCache;
use self::workspace::Workspace;

/// Serves an editor until it ends the session.
pub(crate) fn serve(connection: &Connection) -> Result<(), ProtocolError> {
    let (id, params) = connection.initialize_start()?;
    let params: InitializeParams = from_value(params).unwrap_or_default();
    let info = json!({"name": "kup", "version": env!("CARGO_PKG_VERSION")});
    connection.initialize_finish(id, json!({"capabilities": capabilities(), "serverInfo": info}))?;
    let shows = params.capabilities.text_document.and_then(|text| text.publish_diagnostics);
    let related = shows.and_then(|shows| shows.related_information).unwrap_or(false);
    handle_messages(connection, Workspace::new(related, ModuleCache::new(cache_dir())))
}

fn handle_messages(connection: &Connection, mut workspace: Workspace) -> Result<(), ProtocolError> {
    // If the connection is closed, the next receive ends the loop.
    let send = |message: Message| drop(connection.sender.send(message));
    let publish = |workspace: &mut Workspace| {
        for diagnostics in workspace.check() {
            send(Notification::new("textDocument/publishDiagnostics".to_string(), diagnostics).into());
        }
    };
    loop {
        // Handle all waiting messages before checking, so that fast typing does not cause a check for each
        // character.
        let message = connection.receiver.try_recv().or_else(|_| {
            publish(&mut workspace);
            connection.receiver.recv()
        });
        match message {
            // The editor has closed the connection without a shutdown request.
            Err(_) => return Ok(()),
            Ok(Message::Request(request)) if connection.handle_shutdown(&request)? => return Ok(()),
            Ok(Message::Request(request)) => {
                publish(&mut workspace);
                send(answer(&workspace, request).into());
            }
            Ok(Message::Notification(notification)) if notification.method == "exit" => return Ok(()),
            // An invalid notification is ignored.
            Ok(Message::Notification(notification)) => drop(notify(&mut workspace, notification)),
            Ok(Message::Response(_)) => {}
        }
    }
}

/// Returns the `ServerCapabilities` of the protocol. In the file, `"change": 2` means that the editor sends only the changed
/// parts of a text.
fn capabilities() -> Value {
    let mut all: Value = serde_json::from_str(include_str!("capabilities.json")).expect("a test reads it");
    all["semanticTokensProvider"]["legend"]["tokenTypes"] = json!(TokenClass::NAMES);
    all
}

/// Handles a notification.
fn notify(workspace: &mut Workspace, notification: Notification) -> serde_json::Result<()> {
    match notification.method.as_str() {
        "textDocument/didOpen" => workspace.open(from_value(notification.params)?),
        "textDocument/didChange" => workspace.change(from_value(notification.params)?),
        "textDocument/didClose" => workspace.close(from_value(notification.params)?),
        // A file that another document uses may have been created or changed.
        "textDocument/didSave" | "workspace/didChangeWatchedFiles" => workspace.mark_all_stale(),
        _ => {}
    }
    Ok(())
}

/// Answers a request.
fn answer(workspace: &Workspace, request: Request) -> Response {
    match request.method.as_str() {
        "textDocument/hover" => reply(request, |asked| Ok(workspace.hover(asked))),
        "textDocument/completion" => reply(request, |asked| Ok(workspace.completion(asked))),
        "textDocument/definition" => reply(request, |asked| Ok(workspace.definition(asked))),
        "textDocument/references" => reply(request, |asked| Ok(workspace.references(asked))),
        "textDocument/prepareRename" => reply(request, |asked| workspace.prepare_rename(asked)),
        "textDocument/rename" => reply(request, |asked| workspace.rename(asked)),
        "textDocument/codeAction" => reply(request, |asked| Ok(workspace.code_actions(asked))),
        "textDocument/formatting" => reply(request, |asked| Ok(workspace.formatting(asked))),
        "textDocument/documentSymbol" => reply(request, |asked| Ok(workspace.symbols(asked))),
        "textDocument/semanticTokens/full" => reply(request, |asked| Ok(workspace.semantic_tokens(asked))),
        method => {
            let unknown = format!("unknown method `{method}`");
            Response::new_err(request.id, ErrorCode::MethodNotFound as i32, unknown)
        }
    }
}

/// Parses a request, calls its handler and builds the response.
fn reply<P: DeserializeOwned, R: Serialize>(
    request: Request,
    handler: impl FnOnce(P) -> Result<R, RenameError>,
) -> Response {
    match from_value(request.params).map(handler) {
        Ok(Ok(result)) => Response::new_ok(request.id, result),
        Ok(Err(RenameError(why))) => Response::new_err(request.id, ErrorCode::RequestFailed as i32, why),
        Err(why) => Response::new_err(request.id, ErrorCode::InvalidParams as i32, why.to_string()),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_capabilities_name_the_fix_for_a_whole_document_and_the_classes_of_tokens() {
        let all = capabilities();
        assert_eq!(all["codeActionProvider"]["codeActionKinds"], json!(["quickfix", code_actions::FIX_ALL]));
        assert_eq!(all["semanticTokensProvider"]["legend"]["tokenTypes"], json!(TokenClass::NAMES));
    }
}
