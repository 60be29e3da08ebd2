//! Finds the columns from which, or for which, the server computes values. Table maps do not show them.

use std::collections::HashSet;

use super::columns::CatalogColumn;
use crate::table::quote;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ComputedColumns {
    /// The columns that a generated column may depend on.
    pub inputs: Vec<String>,
    pub auto_increment: Option<String>,
}

impl ComputedColumns {
    pub(super) fn of(columns: &[CatalogColumn]) -> ComputedColumns {
        let words: HashSet<String> = columns.iter().flat_map(|column| words(&column.expression)).collect();
        let is_input = |name: &String| may_be_among(name, &words);
        let is_generating = columns.iter().any(|column| !column.expression.is_empty());
        let inputs = columns.iter().map(|column| &column.name).filter(|name| is_generating && is_input(name));

        let counter = columns.iter().find(|column| column.is_auto_increment);
        ComputedColumns { inputs: inputs.cloned().collect(), auto_increment: counter.map(|it| it.name.clone()) }
    }
}

/// The columns that each generated column may depend on.
pub(crate) type GeneratedInputs = Vec<(String, Vec<String>)>;

pub(super) fn generated_inputs(columns: &[CatalogColumn]) -> GeneratedInputs {
    let with_inputs = |generated: &CatalogColumn| {
        let words = words(&generated.expression).collect();
        let others = columns.iter().map(|column| &column.name).filter(|name| **name != generated.name);

        // The catalog usually quotes names, which tells them from functions and literals.
        let is_input = |name: &&String| {
            let is_spelled = generated.expression.to_lowercase().contains(&quote(name).to_lowercase());
            let may_be_misprinted = !name.is_ascii() || name.contains(['\'', '\\']);

            is_spelled || (may_be_among(name, &words) && (may_be_misprinted || !generated.expression.contains('`')))
        };
        (generated.name.clone(), others.filter(is_input).cloned().collect())
    };

    columns.iter().filter(|column| !column.expression.is_empty()).map(with_inputs).collect()
}

fn words(expression: &str) -> impl Iterator<Item = String> {
    expression.split(|c| !is_word_char(c)).filter(|word| !word.is_empty()).map(str::to_ascii_lowercase)
}

/// The catalog may escape or misprint a name that is not a plain word.
fn may_be_among(name: &str, words: &HashSet<String>) -> bool {
    !name.chars().all(is_word_char) || words.contains(&name.to_ascii_lowercase())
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

    #[test]
    fn inputs_of_one_column_are_not_its_functions() {
        let mut columns =
            ["Name", "length", "a b", "g"].map(|name| CatalogColumn { name: name.into(), ..CatalogColumn::default() });
        columns[3].expression = "length(`name`)".to_owned();

        assert_eq!(generated_inputs(&columns), [("g".to_owned(), vec!["Name".to_owned()])]);
    }
}
