//! Compares the schemas of two databases.
//!
//! A table's parts are the lines of `SHOW CREATE TABLE`. MariaDB's information schema hides constraints from a user
//! who may only read.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use connect_copy::moving::{Comparison, Finding};

use crate::table::quote;

/// Spellings that depend on the server's version or on the session that has created an object.
const SYNONYMS: [(&str, &str); 13] = [
    (" DEFAULT NULL", ""),
    (" ON DELETE RESTRICT", ""),
    (" ON UPDATE RESTRICT", ""),
    (" ON DELETE NO ACTION", ""),
    (" ON UPDATE NO ACTION", ""),
    (" USING BTREE", ""),
    ("_utf8mb4'", "'"),
    ("_utf8mb3'", "'"),
    ("_latin1'", "'"),
    ("utf8mb3", "utf8"),
    ("current_timestamp()", "CURRENT_TIMESTAMP"),
    ("current_timestamp(", "CURRENT_TIMESTAMP("),
    ("year(4)", "year"),
];

/// What MySQL and MariaDB print alike in a column. Their types, collations and expressions differ.
const COLUMN_TRAITS: [&str; 5] = [" NOT NULL", " AUTO_INCREMENT", " DEFAULT ", " GENERATED ", " ON UPDATE "];

/// The kinds that reject or change the application's writes if only the target has them.
const INTRUSIVE_KINDS: [&str; 4] = ["check", "foreign key", "trigger", "unique index"];

pub(super) struct SchemaObject {
    kind: String,
    name: String,
    /// The table of which it is a part.
    table: Option<String>,
    /// Normalized for comparison. It is empty if the user may not see it.
    definition: String,
    create: Option<String>,
    /// Changes an object that differs.
    replace: Option<String>,
}

impl SchemaObject {
    pub fn new(kind: &str, name: &str, definition: &str, create: Option<String>) -> SchemaObject {
        let definition = SYNONYMS.iter().fold(definition.to_owned(), |text, (from, to)| text.replace(from, to));
        let definition = definition.split_whitespace().collect::<Vec<_>>().join(" ");

        SchemaObject { kind: kind.into(), name: name.into(), table: None, definition, replace: create.clone(), create }
    }

    fn finding(&self, problem: impl Into<String>, statement: Option<&String>) -> Finding {
        Finding { statement: statement.cloned(), ..Finding::new(&self.kind, &self.name, problem) }
    }

    fn has(&self, keyword: &str) -> bool {
        has_keyword(&self.definition, keyword)
    }

    /// Returns whether a difference from an object of the other product may be one of spelling.
    fn resembles(&self, other: &SchemaObject) -> bool {
        match &*self.kind {
            "column" => COLUMN_TRAITS.iter().all(|keyword| self.has(keyword) == other.has(keyword)),
            kind => !matches!(kind, "index" | "unique index" | "foreign key"),
        }
    }

    fn is_intrusive(&self) -> bool {
        let is_required = self.has(" NOT NULL") && COLUMN_TRAITS[1..].iter().all(|keyword| !self.has(keyword));

        INTRUSIVE_KINDS.contains(&&*self.kind) || (self.kind == "column" && is_required)
    }
}

/// The parts of a missing table are not listed. The statements are in an order in which they can run.
pub(super) fn compare(
    wanted: &[SchemaObject],
    present: &[SchemaObject],
    is_same_product: bool,
    has_trigger_privilege: bool,
) -> Comparison {
    let tables = |objects: &[SchemaObject]| objects.iter().flat_map(|it| it.table.clone()).collect::<BTreeSet<_>>();
    let common = &tables(wanted) & &tables(present);
    let is_compared = |object: &&SchemaObject| object.table.as_ref().is_none_or(|table| common.contains(table));

    let mut unmatched: BTreeMap<_, _> = present.iter().map(|object| ((&object.kind, &object.name), object)).collect();
    let mut findings = Vec::new();
    let mut similar = Vec::new();
    let mut hidden = Vec::new();

    for object in wanted.iter().filter(is_compared) {
        let is_active = matches!(&*object.kind, "trigger" | "event");

        match unmatched.remove(&(&object.kind, &object.name)) {
            None if is_active => {
                let problem = "missing in the target; create it once writes have stopped and the copy has caught up";
                findings.push(object.finding(problem, object.create.as_ref()));
            }
            None => findings.push(object.finding("missing in the target", object.create.as_ref())),
            Some(_) if object.definition.is_empty() => hidden.push(&*object.name),
            Some(other) if object.definition == other.definition => {}
            Some(other) if !is_same_product && object.resembles(other) => similar.push(&*object.name),
            Some(_) => findings.push(object.finding("defined differently in the target", object.replace.as_ref())),
        }
    }

    // The source's user may be unable to see any trigger.
    let sees_triggers = has_trigger_privilege || wanted.iter().any(|object| object.kind == "trigger");
    let (extra, unseen): (Vec<_>, Vec<_>) =
        unmatched.into_values().filter(is_compared).partition(|it| it.kind != "trigger" || sees_triggers);
    hidden.extend(unseen.iter().map(|trigger| &*trigger.name));

    let problem = "only in the target, where it may reject or change the application's writes";
    findings.extend(extra.iter().filter(|object| object.is_intrusive()).map(|object| object.finding(problem, None)));
    findings.sort_by_key(|finding| finding.kind == "foreign key");

    let notes =
        [("MySQL and MariaDB print these differently", similar), ("The source's user cannot see these", hidden)]
            .into_iter()
            .filter(|(_, names)| !names.is_empty())
            .map(|(cause, names)| format!("{cause}, so compare them yourself: {}.", names.join(", ")));

    Comparison { findings, notes: notes.collect(), ..Comparison::default() }
}

/// Returns a table and its parts. `collations` is keyed by table and column.
pub(super) fn of_table(table: &str, create: &str, collations: &HashMap<(&str, &str), &str>) -> Vec<SchemaObject> {
    let alter = |clause: &str| Some(format!("ALTER TABLE {} {clause}", quote(table)));
    let part = |kind: &str, name: &str, definition: &str, add: &str, change: &str| SchemaObject {
        table: Some(table.to_owned()),
        replace: alter(change),
        ..SchemaObject::new(kind, &format!("{table}.{name}"), definition, alter(add))
    };

    // A column's line omits the table's default collation.
    let defaults = ["CHARSET=", "COLLATE="].iter().filter_map(|name| Some(format!("{name}{}", option(create, name)?)));
    let defaults = defaults.collect::<Vec<_>>().join(" ");

    let whole = SchemaObject::new("table", table, &defaults, Some(create.to_owned()));
    let mut objects = vec![SchemaObject { replace: alter(&defaults), ..whole }];
    let mut position = "FIRST".to_owned();

    for (name, rest) in columns(create) {
        let quoted = quote(&name);
        let add = format!("ADD {quoted}{rest} {position}");
        let change = match has_keyword(rest, ") VIRTUAL") {
            true => format!("DROP {quoted}, {add}"),
            false => format!("MODIFY {quoted}{rest} {position}"),
        };

        let collation = collations.get(&(table, &*name)).copied().unwrap_or_default();
        objects.push(part("column", &name, &format!("{} {collation}", comparable_column(rest)), &add, &change));
        position = format!("AFTER {quoted}");
    }

    for line in lines(create).filter(|line| !line.starts_with('`')) {
        let Some((prefix, name, rest)) = split_at_name(line) else { continue };

        let (kind, name, dropped) = match prefix {
            "CONSTRAINT " if rest.starts_with(" FOREIGN") => ("foreign key", &*name, "FOREIGN KEY"),
            "CONSTRAINT " => ("check", &*name, "CONSTRAINT"),
            "PRIMARY KEY (" => ("unique index", "PRIMARY", "INDEX"),
            "UNIQUE KEY " => ("unique index", &*name, "INDEX"),
            _ => ("index", &*name, "INDEX"),
        };

        // A foreign key cannot be replaced in one statement.
        let add = format!("ADD {line}");
        let separator = if kind == "foreign key" { format!("; ALTER TABLE {}", quote(table)) } else { ",".to_owned() };
        objects.push(part(kind, name, line, &add, &format!("DROP {dropped} {}{separator} {add}", quote(name))));
    }

    if let Some((_, partitions)) = split_body(create).1.split_once('\n') {
        objects.push(part("partitioning", "partitions", partitions, partitions, partitions));
    }
    objects
}

/// Returns each column's name, and the rest of its line.
pub(super) fn columns(create: &str) -> impl Iterator<Item = (String, &str)> {
    lines(create).filter_map(split_at_name).filter(|(prefix, ..)| prefix.is_empty()).map(|(_, name, rest)| (name, rest))
}

/// Returns the `AUTO_INCREMENT` column, and its next value.
pub(super) fn auto_increment(create: &str) -> Option<(String, i128)> {
    let (name, _) = columns(create).find(|(_, rest)| has_keyword(rest, " AUTO_INCREMENT"))?;

    Some((name, option(create, "AUTO_INCREMENT=").and_then(|value| value.parse().ok()).unwrap_or(1)))
}

fn split_body(create: &str) -> (&str, &str) {
    create.split_once("\n)").unwrap_or_default()
}

fn lines(create: &str) -> impl Iterator<Item = &str> {
    split_body(create).0.split("\n  ").skip(1).map(|line| line.trim_end_matches(','))
}

/// Finds a table option that precedes the comment.
fn option<'a>(create: &'a str, name: &str) -> Option<&'a str> {
    split_body(create).1.split('\'').next()?.split_whitespace().find_map(|word| word.strip_prefix(name))
}

fn has_keyword(text: &str, keyword: &str) -> bool {
    text.replace("\\\\", "").replace("\\'", "").split('\'').step_by(2).any(|part| part.contains(keyword))
}

/// Returns what precedes the first quoted name, that name, and what follows it.
fn split_at_name(line: &str) -> Option<(&str, String, &str)> {
    let (prefix, rest) = line.split_once('`')?;
    let end = rest.replace("``", "__").find('`')?;

    Some((prefix, rest[..end].replace("``", "`"), &rest[end + 1..]))
}

/// Removes the display width and the collation, which a server prints only in some cases.
fn comparable_column(definition: &str) -> String {
    let mut words: Vec<&str> = definition.split_whitespace().collect();

    if let Some((name, _)) = words.first().and_then(|word| word.split_once('(')).filter(|it| it.0.ends_with("int")) {
        words[0] = name;
    }

    for (keyword, count) in [("CHARACTER", 3), ("COLLATE", 2)] {
        if let Some(start) = words.iter().position(|word| *word == keyword) {
            words.drain(start..words.len().min(start + count));
        }
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(lines: &[&str], options: &str) -> String {
        format!("CREATE TABLE `t` (\n  {}\n) ENGINE=InnoDB {options}", lines.join(",\n  "))
    }

    #[test]
    fn comments_are_not_read_as_counters() {
        let lines = ["`a` int COMMENT 'no AUTO_INCREMENT'", "`b``c` int NOT NULL AUTO_INCREMENT"];

        assert_eq!(auto_increment(&table(&lines, "COMMENT='a AUTO_INCREMENT=9 b'")), Some(("b`c".to_owned(), 1)));
        assert_eq!(auto_increment(&table(&lines, "AUTO_INCREMENT=7")), Some(("b`c".to_owned(), 7)));
        assert_eq!(auto_increment(&table(&lines[..1], "")), None);
    }

    #[test]
    fn hidden_bodies_and_extra_triggers_are_named() {
        let wanted = [SchemaObject::new("function", "f", "", None)];
        let present =
            [("function", "f"), ("trigger", "g")].map(|(kind, name)| SchemaObject::new(kind, name, "x", None));

        for (has_privilege, count, noted) in [(true, 1, ": f."), (false, 0, ": f, g.")] {
            let Comparison { findings, notes, .. } = compare(&wanted, &present, true, has_privilege);

            assert_eq!(findings.len(), count);
            assert!(notes[0].ends_with(noted), "{notes:?}");
        }
    }

    #[test]
    fn spelling_of_the_other_product_is_only_noted() {
        let mariadb = ["`a` int(11) DEFAULT 5", "`b` text DEFAULT NULL", "`c` int(11) NOT NULL"];
        let mysql = ["`a` int DEFAULT '5'", "`b` text CHARACTER SET utf8mb4", "`c` int DEFAULT NULL"];
        let [wanted, present] = [mariadb, mysql].map(|lines| of_table("t", &table(&lines, ""), &HashMap::new()));

        let Comparison { findings, notes, .. } = compare(&wanted, &present, false, true);
        let statements: Vec<_> = findings.into_iter().flat_map(|finding| finding.statement).collect();

        assert_eq!(statements, ["ALTER TABLE `t` MODIFY `c` int(11) NOT NULL AFTER `b`"]);
        assert!(notes[0].ends_with(": t.a."), "{notes:?}");
    }
}
