//! Finds the columns from which, or for which, the server computes values. Table maps do not show them.

use std::collections::HashSet;

use super::columns::CatalogColumn;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ComputedColumns {
    /// The columns that a generated column may depend on.
    pub inputs: Vec<String>,
    pub auto_increment: Option<String>,
}

impl ComputedColumns {
    pub(super) fn of(columns: &[CatalogColumn]) -> ComputedColumns {
        let words = columns.iter().flat_map(|column| column.expression.split(|c| !is_word_char(c)));
        let words: HashSet<String> = words.filter(|word| !word.is_empty()).map(str::to_ascii_lowercase).collect();

        // The catalog may escape or misprint any other name in an expression.
        let is_input = |name: &String| {
            if name.chars().all(is_word_char) { words.contains(&name.to_ascii_lowercase()) } else { true }
        };
        let is_generating = columns.iter().any(|column| !column.expression.is_empty());
        let inputs = columns.iter().map(|column| &column.name).filter(|name| is_generating && is_input(name));

        let counter = columns.iter().find(|column| column.is_auto_increment);
        ComputedColumns { inputs: inputs.cloned().collect(), auto_increment: counter.map(|it| it.name.clone()) }
    }
}

fn is_word_char(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_are_the_names_in_expressions_and_all_unusual_names() {
        let inputs = |expression: &str| {
            let mut columns =
                ["Name", "n", "größe", "g"].map(|name| CatalogColumn { name: name.into(), ..CatalogColumn::default() });
            columns[3].expression = expression.to_owned();

            ComputedColumns::of(&columns).inputs
        };

        assert_eq!(inputs("length(`name`)"), ["Name", "größe"]);
        assert!(inputs("").is_empty());
    }
}
