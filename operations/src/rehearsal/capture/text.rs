//! Writes a shape as a TOML file, without the fields that have their default value.

use serde::Serialize;
use serde_json::Value as Json;
use sim::Shape;

const FIRST_LINE: &str = "# A copy of a cluster, from `kup capture`. `kup doc shapes` explains the fields.\n";

/// A longer list has one item on each line.
const MAX_WIDTH: usize = 110;

/// Returns the content of the file.
pub(crate) fn text(shape: &Shape) -> String {
    [
        FIRST_LINE.to_string(),
        fields(shape, &Shape::default()),
        tables("pool", &shape.pools),
        tables("workload", shape.workloads.as_deref().unwrap_or_default()),
        tables("budget", &shape.budgets),
    ]
    .concat()
}

fn tables<T: Serialize + Default>(name: &str, items: &[T]) -> String {
    items.iter().map(|item| format!("\n[[{name}]]\n{}", fields(item, &T::default()))).collect()
}

/// Returns a line for each field that differs from the default.
fn fields<T: Serialize>(item: &T, default: &T) -> String {
    let item = json(item);
    let default = json(default);
    let has_tables = |value: &Json| value.get(0).is_some_and(Json::is_object);
    let fields = item.as_object().into_iter().flatten();
    let fields = fields.filter(|(name, value)| default.get(name) != Some(*value) && !has_tables(value));
    fields.map(|(name, value)| line(name, value)).collect()
}

fn line(name: &str, value: &Json) -> String {
    let line = format!("{name} = {}\n", toml(value));
    match value.as_array() {
        Some(items) if line.len() > MAX_WIDTH => {
            let items: String = items.iter().map(|item| format!("  {},\n", toml(item))).collect();
            format!("{name} = [\n{items}]\n")
        }
        Some(_) | None => line,
    }
}

fn toml(value: &Json) -> String {
    toml::Value::try_from(value).expect("a shape has no value that TOML cannot express").to_string()
}

fn json<T: Serialize>(item: &T) -> Json {
    serde_json::to_value(item).expect("a shape has no value that JSON cannot express")
}

#[cfg(test)]
mod tests {
    use sim::Pool;

    use super::*;

    #[test]
    fn a_long_list_has_one_item_on_each_line() {
        let nodes: Vec<String> = (0..9).map(|number| format!("node-{number}.example.com")).collect();
        let pool = Pool { name: "w".to_string(), count: 9, nodes: nodes.into(), ..Pool::default() };
        let shape =
            Shape { version: "v1.33.4".to_string(), control_plane: 1, pools: vec![pool], ..Shape::default() };
        let text = text(&shape);
        assert!(text.contains("nodes = [\n  \"node-0.example.com\",\n  \"node-1"), "{text}");
        assert_eq!(Shape::from_toml(&text).unwrap(), shape);
    }
}
