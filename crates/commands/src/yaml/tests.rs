use super::*;

fn error(text: &str) -> String {
    parse(text).err().unwrap_or_else(|| panic!("{text:?} was accepted"))
}

fn pairs(node: &Node) -> Vec<String> {
    node.entries().iter().map(|entry| format!("{}={}", entry.key, entry.value.text().unwrap_or("(null)"))).collect()
}

#[test]
fn written_entry_is_not_mistaken_for_a_template() {
    for (key, value) in [("{{", "{{ .Values.a }}"), ("{{", "a.Values"), ("a", "{{ include ")] {
        let documents = parse(&entry(0, key, value)).unwrap();

        assert_eq!(documents[0].text_at(&[key]), Some(value));
    }
}

#[test]
fn scalars_keep_their_spelling() {
    let documents =
        parse("a: no\nb: 010\nc: 1.10\nd: 1e3\ne: ~\nf: 'null'\ng: !!str null\non: 12:30 # time\n").unwrap();
    assert_eq!(pairs(&documents[0]), ["a=no", "b=010", "c=1.10", "d=1e3", "e=(null)", "f=null", "g=null", "on=12:30"]);
}

#[test]
fn own_keys_override_merged_ones_and_earlier_merges_override_later_ones() {
    let text = "one: &one {a: 1, b: 1}\ntwo: &two {b: 2, c: &c 2}\nall:\n  a: 0\n  <<: [*one, *two]\n  '<<': *c\n";
    assert_eq!(pairs(parse(text).unwrap()[0].at(&["all"]).unwrap()), ["a=0", "<<=2", "b=1", "c=2"]);
}

#[test]
fn line_ends_and_empty_documents_make_no_difference() {
    for end in ["\n", "\r\n", "\r"] {
        let documents = parse(&"---\n# none\n---\na: |\n  x\n  y\n---\nb: 1\n---\n".replace('\n', end)).unwrap();
        assert_eq!(documents.iter().flat_map(|it| pairs(it)).collect::<Vec<_>>(), ["a=x\ny\n", "b=1"]);
    }
}

#[test]
fn mistakes_are_reported_with_their_line_and_without_values() {
    for (text, expected) in [
        ("a: hunter2\nb: 1\na: hunter2", "line 3: a is also set on line 1"),
        ("a:\n\tb: hunter2", "use spaces instead of tabs"),
        ("a: 1\nb: hunter2\0\nc: 1", "line 2: there is a control character"),
        ("a: 1\nb: !hunter2 x", "line 2: this tag is not supported"),
        ("a: !!binary aHVudGVyMg==", "line 1: this tag is not supported"),
        ("a: 1\nb: *hunter2", "line 2: invalid YAML"),
        ("a: &a [*a]", "line 1: an alias must follow"),
        ("a: &a 1\n---\nb: *a", "line 3: "),
        ("a:\n  <<: hunter2", "line 2: << takes a mapping"),
        ("a:\n\u{a0}\u{a0}b: 1", "line 2: there is a no-break space (U+00A0)"),
        ("a:\u{a0}hunter2\nb:\n  c: 1", "line 1: there is a no-break space"),
        ("a:\n  b:\u{a0}hunter2", "line 2: there is a no-break space"),
        ("a:\n  b: 1\n  c:\u{a0}\n    d: 1", "line 3: there is a no-break space"),
        ("a\u{a0}: hunter2", "line 1: there is a no-break space"),
        ("a:\n  -\u{a0}hunter2", "line 2: there is a no-break space"),
        ("a: \u{200b}hunter2", "line 1: there is an invisible character (U+200B)"),
        ("a: 1\nb: \"{{ .Values.b }}\"", "line 2: this is a Helm template"),
        ("a: 1\nb: {{ name }}", "if this is a template"),
    ] {
        let error = error(text);
        assert!(error.contains(expected) && !error.contains("hunter2"), "{text:?}: {error}");
    }
    assert_eq!(pairs(&parse("# {{ .Values.a }}\na: '{{topic}}'").unwrap()[0]), ["a={{topic}}"]);
}

#[test]
fn no_break_space_is_kept_within_a_value_and_in_quotes() {
    let documents = parse("#\u{a0}note\na: 5\u{a0}km\nb: '\u{a0}'\nc: |\n  x:\u{a0}y\n").unwrap();

    assert_eq!(pairs(&documents[0]), ["a=5\u{a0}km", "b=\u{a0}", "c=x:\u{a0}y\n"]);
}

#[test]
fn depth_and_expansion_are_limited() {
    assert!(error(&"- ".repeat(10_000)).contains("nested more than 64 deep"));

    let chain = |copies: usize| -> String {
        let level =
            |index: usize| format!("k{}: &a{} [{}]\n", index + 1, index + 1, format!("*a{index}, ").repeat(copies));
        std::iter::once("k0: &a0 x\n".to_owned()).chain((0..100).map(level)).collect()
    };
    assert!(error(&chain(1)).contains("nested more than 64 deep"));
    assert!(error(&chain(9)).contains("the aliases stand for more than 64 MiB"));
}
