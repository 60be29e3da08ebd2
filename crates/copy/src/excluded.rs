//! Finds out whether a target still has the values that a column had before the source excluded it.

use crate::interfaces::TargetTable;

/// Returns the source's columns that the table lacks, or in which it has only nulls.
pub(crate) async fn cleared_columns(table: &dyn TargetTable, excluded: Vec<String>, may_rename: bool) -> Vec<String> {
    let Some(others) = table.other_columns() else { return Vec::new() };
    let mut filled = Vec::new();

    let may_have_values = |other: &str, column: &str| {
        may_hold(other, column, may_rename) || table.substitute_names(column).iter().any(|name| name == other)
    };

    for other in others {
        if !excluded.iter().any(|column| may_have_values(&other, column)) {
            continue;
        }

        // The user may lack the privilege to read it, which must not fail the comparison of the other columns.
        let result = table.has_values(&other).await;
        if result.inspect_err(|error| tracing::warn!(column = other, %error, "cannot read a column")).unwrap_or(true) {
            filled.push(other);
        }
    }

    excluded.into_iter().filter(|column| !filled.iter().any(|other| may_have_values(other, column))).collect()
}

/// Sources and targets change the case of names, and replace or add punctuation.
fn may_hold(target_column: &str, source_column: &str, may_rename: bool) -> bool {
    let letters = |name: &str| name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "").to_ascii_lowercase();

    may_rename || letters(target_column) == letters(source_column)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn column_is_recognized_by_its_letters_unless_a_transformation_may_rename_it() {
        assert!(may_hold("card_no", "Card No", false));
        assert!(may_hold("_pos_", "_pos", false));
        assert!(!may_hold("card", "card_no", false));
        assert!(may_hold("card", "card_no", true));
    }
}
