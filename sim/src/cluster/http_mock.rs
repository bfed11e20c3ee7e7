//! Answers the HTTP requests of scripts from the answers of a test or a shape.

use runtime::port::HttpMock;
use runtime::script::ScriptAnswer;

use super::Cluster;
use crate::shape::scenario::LOCAL;
use crate::world::lock;

impl Cluster {
    /// Returns the URL of the first GET request that no answer matched. Its script ended there.
    pub fn unanswered_get(&self) -> Option<String> {
        lock(&self.world).unanswered_get.clone()
    }
}

impl HttpMock for Cluster {
    fn answer(&self, method: &str, url: &str, node: Option<&str>) -> Option<ScriptAnswer> {
        let mut world = lock(&self.world);
        let request = format!("{method} {url}");
        let index = world.shape.answers.iter().rposition(|answer| {
            let is_here = answer.node.as_deref().is_none_or(|name| name == LOCAL || Some(name) == node);
            let fits = answer.fits(url) || answer.fits(&request);
            answer.is_http() && fits && is_here && answer.after <= world.now()
        });
        let Some(index) = index else {
            // A POST is usually a notification, after which little is left to test.
            if method == "GET" && world.unanswered_get.is_none() {
                world.unanswered_get = Some(url.to_string());
            }
            return None;
        };

        world.used_answers.insert(index);
        let answer = &world.shape.answers[index];
        let text = answer.output.clone();
        Some(match answer.code {
            0 => ScriptAnswer { status: 200, body: text, ..Default::default() },
            status @ 100..600 => ScriptAnswer { status: status as u16, body: text, ..Default::default() },
            _ => ScriptAnswer { error: text, ..Default::default() },
        })
    }
}
