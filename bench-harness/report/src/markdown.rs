//! Formats the Markdown tables of all benchmarks.
use comfy_table::{Table, presets};

/// Returns the table with aligned columns and a final line break. A `|` in a cell is escaped, because it would end the
/// cell.
pub fn table(heads: &[impl AsRef<str>], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN);
    table.set_header(escaped(heads));
    table.add_rows(rows.into_iter().map(|row| escaped(&row)));
    format!("{table}\n")
}

fn escaped(cells: &[impl AsRef<str>]) -> Vec<String> {
    cells.iter().map(|cell| cell.as_ref().replace('|', "\\|")).collect()
}

/// Removes the spaces that align the columns, so that a row can be compared without regard to the other rows.
pub fn unpadded(table: &str) -> String {
    Vec::from_iter(table.split(' ').filter(|word| !word.is_empty())).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_keeps_its_column_whatever_its_text() {
        let rows = [["a|b", "7.5"], ["", "-"]].map(|row| row.map(str::to_owned).to_vec());
        let wanted = ["| load | µs  |", "|------|-----|", r"| a\|b | 7.5 |", "|      | -   |", ""];
        assert_eq!(table(&["load", "µs"], rows), wanted.join("\n"));
    }
}
