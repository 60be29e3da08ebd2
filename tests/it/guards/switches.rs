//! Compiles all mutations into one build, because a build per mutation took an hour. Each function that contains guards
//! gets one mutated body per guard next to its original body, and an environment variable selects which one runs.

use super::Guard;

/// The environment variable that names the guard to remove.
pub(super) const VARIABLE: &str = "CONNECT_NODE_WITHOUT";

/// Rewrites `source` so that each guard can be removed at runtime. Relies on `rustfmt` formatting: a function starts
/// and ends at the same indentation, and its body is indented further.
pub(super) fn with_switches(source: &str, guards: &[&Guard]) -> Result<String, String> {
    let mut bodies: Vec<(Body, Vec<&Guard>)> = Vec::new();
    for guard in guards {
        let body = Body::around(guard.guard, source)
            .ok_or_else(|| format!("{}: the guard is not inside a function", guard.name))?;
        match bodies.iter_mut().find(|(known, _)| *known == body) {
            Some((_, others)) => others.push(guard),
            None => bodies.push((body, vec![guard])),
        }
    }
    // Replace from the end, so that earlier byte offsets stay valid.
    bodies.sort_by_key(|(body, _)| std::cmp::Reverse(body.begin));
    let mut switched = source.to_owned();
    for (body, guards) in bodies {
        switched.replace_range(body.begin..body.end, &switchable_body(&source[body.begin..body.end], &guards));
    }
    Ok(switched)
}

/// Returns a `match` with one mutated copy of `body` per guard, and the original as the default arm.
fn switchable_body(body: &str, guards: &[&Guard]) -> String {
    let arms = guards.iter().map(|guard| {
        let without = body.replacen(guard.guard, guard.removed, 1);
        format!("{:?} => {{\n{without}}}\n", guard.name)
    });
    format!(
        "static WITHOUT: std::sync::LazyLock<String> =\n\
         std::sync::LazyLock::new(|| std::env::var({VARIABLE:?}).unwrap_or_default());\n\
         match WITHOUT.as_str() {{\n{}_ => {{\n{body}}}\n}}\n",
        arms.collect::<String>()
    )
}

/// The byte range of the lines between a function's braces.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Body {
    begin: usize,
    end: usize,
}

impl Body {
    /// Returns the body of the innermost function that contains `text`.
    fn around(text: &str, source: &str) -> Option<Self> {
        let at = source.find(text)?;
        let last = at + text.trim_end().len();
        let mut heads = source[..at].rmatch_indices("fn ").map(|(head, _)| head);
        heads.find_map(|head| Self::after(head, source).filter(|body| (body.begin..body.end).contains(&last)))
    }

    /// Returns the body of the function whose `fn` keyword is at byte offset `head`.
    fn after(head: usize, source: &str) -> Option<Self> {
        let line_start = source[..head].rfind('\n').map_or(0, |end| end + 1);
        let from_line = &source[line_start..];
        let indent = &from_line[..from_line.len() - from_line.trim_start_matches(' ').len()];
        let mut begin = None;
        let mut at = line_start;
        for text in from_line.split_inclusive('\n') {
            let is_outer = text.strip_prefix(indent).is_some_and(|rest| !rest.starts_with([' ', '\n']));
            match begin {
                None if is_outer && text.ends_with("{\n") => begin = Some(at + text.len()),
                Some(begin) if is_outer => return Some(Self { begin, end: at }),
                _ => {}
            }
            at += text.len();
        }
        None
    }
}

#[test]
fn function_gets_one_mutated_body_per_guard() {
    const fn guard(name: &'static str, guard: &'static str) -> Guard {
        Guard { name, file: "", guard, removed: "", test: "" }
    }
    let head = "impl Purse {\n    fn pay(\n        &mut self,\n    ) {\n";
    let source = &format!("{head}        self.check();\n        self.lock();\n    }}\n}}\n");
    let (check, lock) = (guard("check", "self.check();"), guard("lock", "self.lock();"));
    let switched = with_switches(source, &[&check, &lock]).unwrap();
    let shape: Vec<&str> = switched.lines().map(str::trim).collect();
    let arms = ["\"check\" => {", "", "self.lock();", "}", "\"lock\" => {", "self.check();", "", "}"];
    assert!(shape.windows(arms.len()).any(|lines| lines == arms), "{switched}");
    assert!(switched.ends_with("_ => {\n        self.check();\n        self.lock();\n}\n}\n    }\n}\n"), "{switched}");
    assert!(with_switches("const FEE: u32 = 1;\n", &[&guard("constant", "1")]).is_err());
}
