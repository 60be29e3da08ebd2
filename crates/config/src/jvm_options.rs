//! Reads the JVM options that a Java worker would get from its environment. The worker is not a JVM, but these options
//! also locate its credentials, its log configuration and its metrics port, and some of them apply to plugin JVMs.

mod inherited;
mod monitoring;

use std::collections::BTreeMap;

use connect_api::Props;

pub use inherited::InheritedOptions;
pub use monitoring::{JmxExporter, JvmTool, Monitoring, OPEN_JMX_PORT};

/// The variables that `java` itself reads before its command line.
const LEADING_JAVA_VARIABLES: [&str; 2] = ["JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS"];

/// The variable that `java` itself reads after its command line.
const TRAILING_JAVA_VARIABLE: &str = "_JAVA_OPTIONS";

const KAFKA_HEAP_VARIABLE: &str = "KAFKA_HEAP_OPTS";

/// The variable that replaces [`KAFKA_HEAP_VARIABLE`] in Debezium's image.
const DEBEZIUM_HEAP_VARIABLE: &str = "HEAP_OPTS";

/// The variables that the start scripts of Kafka and Strimzi put on the command line after the heap options, in order.
const SCRIPT_VARIABLES: [&str; 7] = [
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "STRIMZI_JAVA_SYSTEM_PROPERTIES",
    "EXTRA_ARGS",
];

/// Options whose value may follow as a separate word. `-name` is an option of Kafka's script.
const OPTIONS_WITH_VALUE: [&str; 10] = [
    "--add-exports",
    "--add-modules",
    "--add-opens",
    "--add-reads",
    "--class-path",
    "--enable-native-access",
    "--module-path",
    "-classpath",
    "-cp",
    "-name",
];

/// One JVM option. It does not implement `Debug`, because it may contain a secret.
pub(crate) struct JvmOption {
    /// The environment variable that holds the option.
    pub variable: &'static str,
    /// The option as a single word, so `--add-opens X` is `--add-opens=X`.
    pub text: String,
}

impl JvmOption {
    /// Returns the name and value of a `-D` option.
    pub fn property(&self) -> Option<(&str, &str)> {
        let property = self.text.strip_prefix("-D")?;
        Some(property.split_once('=').unwrap_or((property, "")))
    }

    /// Returns whether every JVM reads this option from the environment without the worker's help.
    pub fn is_read_by_java(&self) -> bool {
        LEADING_JAVA_VARIABLES.contains(&self.variable) || self.variable == TRAILING_JAVA_VARIABLE
    }
}

/// Returns the system properties that a Java worker would have in this environment, from `KAFKA_OPTS` and the other
/// variables that hold JVM options. The last value of a property wins. Values may be secret.
pub fn system_properties(variables: &BTreeMap<String, String>) -> Props {
    let options = all(variables);
    options.iter().filter_map(JvmOption::property).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Returns all options in the order in which a Java worker would apply them.
pub(crate) fn all(variables: &BTreeMap<String, String>) -> Vec<JvmOption> {
    let has_debezium_heap = variables.get(DEBEZIUM_HEAP_VARIABLE).is_some_and(|text| !text.trim().is_empty());
    let heap = if has_debezium_heap { DEBEZIUM_HEAP_VARIABLE } else { KAFKA_HEAP_VARIABLE };
    let mut options = Vec::new();
    for variable in [&LEADING_JAVA_VARIABLES[..], &[heap], &SCRIPT_VARIABLES, &[TRAILING_JAVA_VARIABLE]].concat() {
        let mut words = split(variables.get(variable).map_or("", String::as_str)).into_iter();
        while let Some(word) = words.next() {
            let value = OPTIONS_WITH_VALUE.contains(&word.as_str()).then(|| words.next()).flatten();
            let text = value.map(|value| format!("{word}={value}")).unwrap_or(word);
            options.push(JvmOption { variable, text });
        }
    }
    options
}

/// Returns the name of an option without its value.
fn printable_name(text: &str) -> String {
    if let Some(agent) = text.strip_prefix("-javaagent:") {
        let jar = agent.split('=').next().unwrap_or_default();
        return format!("-javaagent:{}", jar.rsplit('/').next().unwrap_or_default());
    }
    // Any other word may be the rest of a password that contains a space.
    let is_option = ["-X", "--", "-agent", "-verbose", "-ea", "-cp=", "-classpath="];
    if !is_option.iter().any(|prefix| text.starts_with(prefix)) {
        return "an unknown argument".to_owned();
    }
    text.split('=').next().unwrap_or_default().to_owned()
}

/// Splits options at whitespace. As in Kafka's start script, backslashes and stray quotes are literal, so a password
/// arrives unchanged. Unlike there, quotes around a whole option or a whole value are removed and may enclose spaces.
fn split(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    for line in text.lines() {
        let mut rest = line.trim_start();
        while !rest.is_empty() {
            let (word, after) = rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len()));
            let value_start = word.find('=').map(|equals| equals + 1);
            let unquoted = [Some(0), value_start].into_iter().flatten().find_map(|start| {
                strip_quotes(&rest[start..]).map(|(inner, after)| (format!("{}{inner}", &rest[..start]), after))
            });
            let (word, after) = unquoted.unwrap_or_else(|| (word.to_owned(), after));
            // A lone backslash is a shell line continuation that was copied into YAML.
            if !word.is_empty() && word != "\\" {
                words.push(word);
            }
            rest = after.trim_start();
        }
    }
    words
}

/// If `text` starts with a quote whose partner ends a word, returns the text between the quotes and the text after them.
fn strip_quotes(text: &str) -> Option<(&str, &str)> {
    let quote = text.chars().next().filter(|c| matches!(c, '"' | '\''))?;
    let (inner, after) = text[1..].split_once(quote)?;
    after.chars().next().is_none_or(char::is_whitespace).then_some((inner, after))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn props(pairs: &[(&str, &str)]) -> Props {
        pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn only_enclosing_quotes_are_special() {
        for (text, expected) in [
            (" -Da=1 \\\n\t-Db ", &["-Da=1", "-Db"][..]),
            (r#"-Da="b c" '-Dd=e f' -Dg='' """#, &["-Da=b c", "-Dd=e f", "-Dg="]),
            (r#"-Da=it's -Db=\$#"x -Dc="y"z -Dd='é"#, &["-Da=it's", r#"-Db=\$#"x"#, r#"-Dc="y"z"#, "-Dd='é"]),
            ("-Da=\"b\nc\"", &["-Da=\"b", "c\""]),
        ] {
            assert_eq!(split(text), expected, "{text}");
        }
    }

    #[test]
    fn later_variables_override_properties() {
        let variables = props(&[
            ("JAVA_TOOL_OPTIONS", "-Da=tool -Db=tool"),
            ("KAFKA_JMX_OPTS", "-Db=jmx -Dc=jmx"),
            ("KAFKA_OPTS", "-Dc=first -Xmx1g -Dc=x=y -Dflag"),
            ("JAVA_OPTS", "-Dunread=1"),
        ]);
        assert_eq!(system_properties(&variables), props(&[("a", "tool"), ("b", "jmx"), ("c", "x=y"), ("flag", "")]));
    }

    #[test]
    fn separate_values_are_joined_and_debezium_heap_wins() {
        let variables =
            props(&[("KAFKA_HEAP_OPTS", "-Xmx2g"), ("HEAP_OPTS", "-Xmx1g"), ("KAFKA_OPTS", "--add-opens a/b=c -Dd")]);
        let options: Vec<String> = all(&variables).into_iter().map(|option| option.text).collect();
        assert_eq!(options, ["-Xmx1g", "--add-opens=a/b=c", "-Dd"]);
    }
}
