//! Formats plain text as Markdown tables.

/// The cells must be Markdown already.
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let head = [header.map(str::to_owned), header.map(|_| "---".to_owned())];

    head.into_iter().chain(rows).map(|cells| line(&cells)).collect()
}

fn line(cells: &[String]) -> String {
    let cells: Vec<String> = cells.iter().map(|cell| cell.replace('|', "\\|")).collect();

    format!("| {} |\n", cells.join(" | "))
}

pub fn code(text: &str) -> String {
    format!("`{text}`")
}

/// Escapes what Markdown would take for emphasis, HTML or an escape. Text in backticks remains code.
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    let mut is_code = false;
    let mut follows_letter = false;

    for character in text.chars() {
        is_code ^= character == '`';

        let is_special = matches!(character, '*' | '<' | '\\') || (character == '_' && !follows_letter);
        if is_special && !is_code {
            escaped.push('\\');
        }

        escaped.push(character);
        follows_letter = character.is_alphanumeric();
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_keeps_its_meaning_in_a_cell() {
        let text = table(["A"], [[escape("at_risk, _HOST, * or <a|b>, and `.*`")]]);

        assert_eq!(text, "| A |\n| --- |\n| at_risk, \\_HOST, \\* or \\<a\\|b>, and `.*` |\n");
    }
}
