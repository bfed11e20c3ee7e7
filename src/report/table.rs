//! Aligns the columns of a table.

/// Returns the rows as lines, with two spaces between the columns.
pub(crate) fn table<const N: usize>(rows: &[[String; N]]) -> String {
    let mut widths = [0; N];
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }

    let mut lines = Vec::new();
    for row in rows {
        let cells: Vec<String> =
            row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        lines.push(cells.join("  ").trim_end().to_string());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn columns_are_aligned() {
        let rows = [["a", "bcd", "e"], ["abc", "b", ""]].map(|row| row.map(str::to_string));
        assert_eq!(table(&rows), "a    bcd  e\nabc  b");
    }
}
