//! Tables with one line per row and no borders, so that `grep` and `sort` work on them.

use std::fmt;

use super::{Line, Style};

/// A table whose columns are as wide as their widest cell, and two spaces apart.
#[derive(Default)]
#[must_use]
pub struct Table {
    rows: Vec<Vec<Line>>,
    right_aligned: Vec<usize>,
}

impl Table {
    /// Creates a table. It has no heading line if `headings` is empty.
    pub fn new(headings: &[&str]) -> Table {
        let heading: Vec<Line> = headings.iter().map(|text| Line::new().styled(Style::Bold, text)).collect();
        Table { rows: if heading.is_empty() { Vec::new() } else { vec![heading] }, right_aligned: Vec::new() }
    }

    /// Aligns the columns with these indexes to the right.
    pub fn align_right(self, columns: &[usize]) -> Table {
        Table { right_aligned: columns.to_vec(), ..self }
    }

    pub fn row(&mut self, cells: impl IntoIterator<Item = impl Into<Line>>) {
        self.rows.push(cells.into_iter().map(Into::into).collect());
    }

    /// Returns the heading line, if any, and one line for each row.
    pub fn lines(&self) -> Vec<Line> {
        let mut widths = vec![0; self.rows.iter().map(Vec::len).max().unwrap_or(0)];
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = cell.width().max(*width);
            }
        }
        self.rows.iter().map(|row| self.line(row, &widths)).collect()
    }

    fn line(&self, row: &[Line], widths: &[usize]) -> Line {
        // Padding is only added before a cell, so that no line ends in spaces.
        let (mut line, mut pending) = (Line::new(), 0);
        for (column, cell) in row.iter().enumerate().filter(|(column, _)| widths[*column] > 0) {
            let padding = widths[column] - cell.width();
            let (before, after) = if self.right_aligned.contains(&column) { (padding, 0) } else { (0, padding) };
            pending += before;
            if cell.width() > 0 {
                line = line.plain(" ".repeat(std::mem::take(&mut pending))).append(cell.clone());
            }
            pending += after + 2;
        }
        line
    }
}

/// Shows the lines without styles, each followed by a newline.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines().iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aligns_by_the_width_of_the_escaped_text() {
        let mut table = Table::new(&["NAME", "COUNT", "NOTE"]).align_right(&[1]);
        table.row(["日本語", "7", ""]);
        table.row(["a\nb", "", "x"]);
        let lines: Vec<String> = table.lines().iter().map(Line::to_string).collect();
        assert_eq!(lines, ["NAME    COUNT  NOTE", "日本語      7", r"a\nb           x"]);
    }
}
