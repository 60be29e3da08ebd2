//! Replaces the NUL characters that PostgreSQL's text types and `jsonb` reject.

pub(super) fn replace_in_text(text: &str) -> Option<String> {
    text.contains('\0').then(|| text.replace('\0', "\u{fffd}"))
}

pub(super) fn replace_in_json(json: &str) -> Option<String> {
    if !json.contains(r"\u0000") {
        return None;
    }

    let parts: Vec<String> = json.split(r"\\").map(|part| part.replace(r"\u0000", r"\ufffd")).collect();
    Some(parts.join(r"\\")).filter(|replaced| replaced != json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_backslash_does_not_start_an_escape() {
        assert_eq!(replace_in_json(r#""\\u0000""#), None);
        assert_eq!(replace_in_json(r#""\\\u0000\u0000""#).unwrap(), r#""\\\ufffd\ufffd""#);
    }
}
