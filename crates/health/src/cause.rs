//! Finds the root cause in an error trace, and decides which causes are the same.

/// The maximum length of a cause, in bytes.
const CAUSE_BYTES_MAX: usize = 400;

pub(crate) const NO_MESSAGE: &str = "no error message was reported";

/// The words after which a number identifies the error rather than its position or time.
const CODE_LABELS: [&str; 7] = ["code", "errno", "error", "http", "port", "sqlstate", "status"];

/// Returns the first line of an error and of each of its causes, which follow it as in a Java stack trace.
pub(crate) fn messages(error: &str) -> impl Iterator<Item = &str> {
    let mut lines = error.lines();

    // The causes of a suppressed Java exception are indented, and so they are skipped.
    lines.next().into_iter().chain(lines.filter_map(|line| line.strip_prefix("Caused by: ")))
}

/// Returns the first line of the innermost cause of an error.
///
/// An innermost error that is only an operating system's message, such as "Connection refused", says nothing about
/// what was refused. It is appended to the error that wraps it.
pub(crate) fn root_cause(error: &str) -> String {
    let mut cause = String::new();

    for inner in messages(error).map(without_class).filter(|inner| !inner.is_empty()) {
        if !lacks_context(inner) || cause.is_empty() {
            inner.clone_into(&mut cause);
        } else if !cause.contains(inner) {
            cause = format!("{}: {inner}", cause.trim_end_matches('.'));
        }
    }
    if cause.is_empty() {
        cause.push_str(NO_MESSAGE);
    }

    without_errno(&cause).to_owned()
}

/// Removes a final "(os error 2)", which only repeats the words before it.
fn without_errno(message: &str) -> &str {
    let parts = message.strip_suffix(')').and_then(|message| message.rsplit_once(" (os error "));
    parts.filter(|(_, number)| number.parse::<u32>().is_ok()).map_or(message, |(text, _)| text)
}

fn lacks_context(message: &str) -> bool {
    message.contains("(os error ") || message.split(' ').count() <= 3
}

/// Removes the Java class names that precede a message, except for those that the message makes no sense without.
fn without_class(line: &str) -> &str {
    let mut line = line.trim();
    while let Some((class, message)) = line.split_once(": ")
        && class.contains('.')
        && !class.contains(' ')
        && (class.ends_with("Exception") || class.ends_with("Error"))
    {
        if !message.contains(' ') {
            return &line[class.rfind('.').map_or(0, |dot| dot + 1)..];
        }
        line = message;
    }
    line
}

/// Cuts text to one line of limited length. Mask secrets first, because half of a secret is not recognized.
pub fn shorten(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    if line.len() <= CAUSE_BYTES_MAX {
        return line.to_owned();
    }
    format!("{}...", &line[..line.floor_char_boundary(CAUSE_BYTES_MAX)])
}

/// Returns what remains of a cause without the parts that differ between connectors and tasks with the same problem:
/// their names, partitions, offsets, counts, durations and generated ids. Hosts, users and error codes remain.
pub(crate) fn grouping_key(cause: &str, connector: &str) -> String {
    let cause = without_name(cause, connector);
    let words: Vec<&str> =
        cause.split([' ', '=', ',', '(', ')', '[', ']', '{', '}']).filter(|w| !w.is_empty()).collect();
    let mut key = String::with_capacity(cause.len());
    for (index, word) in words.iter().enumerate() {
        let bare = word.trim_matches(|c: char| !c.is_alphanumeric());
        let label = index.checked_sub(1).map_or("", |previous| words[previous].trim_end_matches(':'));
        let is_code = CODE_LABELS.iter().any(|known| label.eq_ignore_ascii_case(known));
        let is_partition = words[index + 1..].starts_with(&["at", "offset"]) || label == "partition";
        let varies = is_partition || is_generated_id(bare) || (is_quantity(bare) && !is_code);
        // Java prints an object as `Class@hash`.
        let stable = word.split_once('@').filter(|(_, hash)| is_hex(hash)).map_or(*word, |(class, _)| class);
        key.extend([if varies { "#" } else { stable }, " "]);
    }
    key
}

/// Replaces the connector's name, with any task number that follows it, where it is not part of a longer word.
fn without_name(text: &str, connector: &str) -> String {
    let (mut result, mut copied_until) = (String::with_capacity(text.len()), 0);
    for (start, _) in text.match_indices(connector).filter(|_| !connector.is_empty()) {
        let after = &text[start + connector.len()..];
        if start < copied_until
            || text[..start].ends_with(char::is_alphanumeric)
            || after.starts_with(char::is_alphanumeric)
        {
            continue;
        }
        let number = after.strip_prefix("|task").unwrap_or(after).strip_prefix('-');
        let number = number.filter(|number| number.starts_with(|c: char| c.is_ascii_digit()));
        let rest = number.map_or(after, |number| number.trim_start_matches(|c: char| c.is_ascii_digit()));
        result.extend([&text[copied_until..start], "NAME"]);
        copied_until = text.len() - rest.len();
    }
    result + &text[copied_until..]
}

/// Returns whether a word is a number or a duration. An IP address is neither.
fn is_quantity(word: &str) -> bool {
    let number = word.strip_suffix("ms").or_else(|| word.strip_suffix('s')).unwrap_or(word);
    number.starts_with(|c: char| c.is_ascii_digit()) && number.parse::<f64>().is_ok()
}

fn is_generated_id(word: &str) -> bool {
    word.len() >= 32 && word.split('-').all(is_hex)
}

fn is_hex(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn innermost_error_is_the_root_cause() {
        for (trace, expected) in [
            (
                "failed in start: cannot connect\nCaused by: password authentication failed for user \"billing\"",
                "password authentication failed for user \"billing\"",
            ),
            (
                "failed in poll: cannot read /var/log/a\nCaused by: Permission denied (os error 13)",
                "cannot read /var/log/a: Permission denied",
            ),
            (
                "failed in transform: the record of t-0 at offset 7: transformation 'id' (number 2 of the chain) failed\n\
                 Caused by: Unknown field: id",
                "transformation 'id' failed: Unknown field: id",
            ),
            (
                "failed in convert: the value of t-0 at offset 7: not JSON\nThe records of t-0 were not written either",
                "not JSON",
            ),
            (
                "org.apache.kafka.connect.errors.ConnectException: Exiting WorkerSinkTask\n\tat a.B.c(B.java:1)\n\
                 \tSuppressed: a.BException: x\n\tCaused by: a.CException: this one was suppressed\n\
                 Caused by: org.postgresql.util.PSQLException: Connection to db:5432 refused.\n\tat a.B.c(B.java:2)\n\
                 Caused by: java.net.ConnectException: Connection refused\n\t... 9 more",
                "Connection to db:5432 refused: Connection refused",
            ),
            (
                "a.WrapperException: java.net.UnknownHostException: db\nCaused by: java.net.UnknownHostException: db",
                "UnknownHostException: db",
            ),
            ("java.lang.NullPointerException\n\tat a.B.c(B.java:1)", "java.lang.NullPointerException"),
            ("", "no error message was reported"),
        ] {
            assert_eq!(crate::legacy::failure(trace).cause, expected);
        }
    }

    #[test]
    fn names_offsets_and_durations_do_not_separate_causes() {
        for (one, other) in [
            ("WorkerSinkTask{id=orders-0} timed out after 503ms", "WorkerSinkTask{id=users-12} timed out after 9ms"),
            ("bad record in a-0 at offset 41: no id", "bad record in b-3 at offset 7: no id"),
            ("group connect-orders is not authorized", "group connect-users is not authorized"),
            ("[orders|task-1] lost a.Pool@1b6d3586", "[users|task-0] lost a.Pool@4554617c"),
            (
                "request 123e4567-e89b-12d3-a456-426614174000 failed",
                "request 00000000-0000-0000-0000-00000000000a failed",
            ),
        ] {
            assert_eq!(grouping_key(one, "orders"), grouping_key(other, "users"));
        }
    }

    #[test]
    fn hosts_users_and_codes_separate_causes() {
        for (one, other) in [
            ("cannot reach db1:5432", "cannot reach db2:5432"),
            ("cannot reach 10.0.0.1", "cannot reach 10.0.0.2"),
            ("denied for user \"ann\"", "denied for user \"bob\""),
            ("HTTP 401 from the registry", "HTTP 500 from the registry"),
            ("table sales is missing", "table sbles is missing"),
        ] {
            assert_ne!(grouping_key(one, "a"), grouping_key(other, "b"));
        }
    }

    #[test]
    fn long_text_is_cut_between_characters() {
        assert_eq!(shorten("one\ntwo"), "one");
        assert_eq!(shorten(&format!("a{}", "é".repeat(500))).len(), 399 + 3);
    }
}
