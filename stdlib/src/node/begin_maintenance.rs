//! `begin maintenance`: stands for the work that a person does on a node. Its header makes the laws and the node test treat this
//! work as a reboot.

use async_trait::async_trait;
use dsl::value::Value;
use runtime::action::{Action, Check, Context, Progress};

use crate::verb::{Result, needs};

pub(crate) struct BeginMaintenance;

#[async_trait]
impl Action for BeginMaintenance {
    async fn check(&self, _: &Context) -> Result<Check> {
        Ok(needs("", ""))
    }

    async fn start(&self, _: &Context, _: &Value) -> Result<Progress> {
        Ok(Progress::Done(Value::None))
    }
}
