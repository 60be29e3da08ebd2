//! Detects the delimiter and the header from the first rows of a file. Where two readings are equally likely, it asks
//! for a setting instead of guessing.

use std::collections::{BTreeMap, HashSet};

use super::DELIMITERS;
use super::record::{Parser, Record};

/// The number of rows with text that are examined.
const SAMPLE_ROWS: usize = 100;

/// The first rows that have text, each with its row number.
pub(super) type Sample = Vec<(u64, Record)>;

/// Parses the complete rows in `text`.
pub(super) fn sample(mut text: &[u8], is_whole_file: bool, delimiter: u8) -> Sample {
    let (mut parser, mut record, mut rows) = (Parser::new(delimiter), Record::default(), Vec::new());
    for number in 1.. {
        let Some(len) = parser.parse(text, is_whole_file, &mut record).filter(|_| rows.len() < SAMPLE_ROWS) else {
            break;
        };
        text = &text[len..];
        if record.used_len() > 0 && !record.is_white_space() {
            rows.push((number, record.clone()));
        }
    }
    rows
}

/// Returns the delimiter that a first line such as `sep=;` declares, and the length of that line.
pub(super) fn declared_delimiter(text: &[u8]) -> Option<(u8, usize)> {
    let (delimiter, rest) = text.strip_prefix(b"sep=")?.split_first()?;
    let line_end = [&b"\r\n"[..], b"\n", b"\r"].into_iter().find(|line_end| rest.starts_with(line_end))?;
    let is_usable = delimiter.is_ascii() && !matches!(delimiter, b'"' | b'\r' | b'\n');
    is_usable.then_some((*delimiter, text.len() - rest.len() + line_end.len()))
}

/// Returns the most common number of cells, and how many rows have it. Rows with one cell may be titles, so they are
/// ignored if they are above at least two rows that agree.
fn table_width(rows: &[(u64, Record)]) -> (usize, usize) {
    let most_common = |rows: &[(u64, Record)]| {
        let mut counts = BTreeMap::new();
        for (_, record) in rows.iter().filter(|(_, record)| record.defect.is_none()) {
            *counts.entry(record.len()).or_insert(0) += 1;
        }
        counts.into_iter().max_by_key(|(width, count)| (*count, *width))
    };
    let table = &rows[rows.iter().take_while(|(_, record)| record.len() == 1).count()..];
    most_common(table).filter(|(_, count)| *count > 1).or_else(|| most_common(rows)).unwrap_or((1, 0))
}

/// Chooses the delimiter that gives the most rows the same number of cells, and then the one that gives more cells.
/// Rows before `first_row` are ignored.
pub(super) fn delimiter(text: &[u8], is_whole_file: bool, first_row: u64) -> Result<u8, String> {
    let mut scores = Vec::new();
    for delimiter in DELIMITERS {
        let mut rows = sample(text, is_whole_file, delimiter);
        rows.retain(|(number, _)| *number >= first_row);
        let (width, count) = table_width(&rows);
        // A delimiter that splits the first row but few others still beats one that splits nothing.
        match rows.first() {
            _ if width > 1 => scores.push(((count, width), delimiter)),
            Some((_, first)) if first.len() > 1 && first.defect.is_none() => scores.push(((0, first.len()), delimiter)),
            _ => {}
        }
    }
    scores.sort();
    match scores[..] {
        [] => Ok(DELIMITERS[0]),
        [.., (second, one), (best, other)] if second == best => {
            Err(format!("the delimiter could be {:?} or {:?}; set csv.delimiter", char::from(one), char::from(other)))
        }
        [.., (_, best)] => Ok(best),
    }
}

/// Returns the number of the header row: the first one that is not a title. A title has one cell with text, above a
/// table with several columns.
pub(super) fn header_row(rows: &[(u64, Record)]) -> Result<u64, String> {
    let (width, _) = table_width(rows);
    let filled = |record: &Record| record.filled().filter(|is_filled| *is_filled).count();
    // Data frames are saved with an unnamed first column for their index.
    let lacks_only_first_name =
        |record: &Record| record.len() == width && record.filled().skip(1).all(|is_filled| is_filled);
    let is_title =
        |record: &Record| width > 1 && filled(record) == 1 && !(record.len() > 1 && lacks_only_first_name(record));
    let index = rows.iter().position(|(_, record)| !is_title(record)).unwrap_or(0);
    let Some((number, header)) = rows.get(index) else { return Ok(1) };
    let ambiguous = |first: u64, second: u64| {
        Err(format!(
            "the header could be row {first} or row {second}; set csv.header.row, and csv.delimiter if the file has \
             only one column"
        ))
    };
    // A title that is not padded to at least three cells could also be the header of one or two columns.
    if let Some((title_number, title)) = rows[..index].last()
        && title.len() < 3
        && !looks_like_names(header)
    {
        return ambiguous(*title_number, *number);
    }
    match rows.get(index + 1) {
        // This may be a title with several cells.
        Some((next_number, next))
            if filled(next) > filled(header)
                && next.len() == width
                && filled(next) == next.used_len()
                && !lacks_only_first_name(header)
                && looks_like_names(next) =>
        {
            ambiguous(*number, *next_number)
        }
        // Years and dates are common as names, but not in the first column.
        _ if header
            .cells()
            .next()
            .flatten()
            .is_some_and(|text| is_number(text) && text.iter().any(u8::is_ascii_digit)) =>
        {
            Err(format!(
                "row {number} starts with a number, so it may be data instead of a header; set csv.header.row to 0 \
                 if the file has no header, or else to the number of the header row"
            ))
        }
        _ => Ok(*number),
    }
}

/// Fails if the header may be data, because one of its cells has the type of the cells below it. Text proves nothing,
/// since every name is text.
pub(super) fn check_header_types(rows: &[(u64, Record)], header_row: u64) -> Result<(), String> {
    let mut table = rows.iter().skip_while(|(number, _)| *number < header_row).map(|(_, record)| record);
    let Some(header) = table.next() else { return Ok(()) };
    let data: Vec<Vec<&[u8]>> = table.map(trimmed_cells).collect();
    let names = trimmed_cells(header);

    let column = |index: usize| data.iter().filter_map(move |row| row.get(index).copied().filter(|it| !it.is_empty()));
    let is_like_data = |index: &usize| {
        let Some(own) = CellType::of(names[*index]) else { return false };
        let same = column(*index).filter(|cell| CellType::of(cell) == Some(own)).count();

        data.is_empty() || same > 0 && 2 * same >= column(*index).count()
    };
    let matching: Vec<usize> = (0..names.len()).filter(is_like_data).collect();

    // A table with one column for each year is common, and its header counts up or down where its rows do not.
    let years: Option<Vec<u16>> = matching.iter().map(|index| year(names[*index])).collect();
    let is_series = years.is_some_and(|it| it.len() > 1 && (it.is_sorted_by(u16::lt) || it.is_sorted_by(u16::gt)));
    let has_other_data = |index: &usize| data.is_empty() || column(*index).any(|cell| year(cell).is_none());

    match matching.first() {
        Some(index) if !(is_series && matching.iter().all(has_other_data)) => Err(format!(
            "row {header_row} may be data instead of a header, because its cell {} is a number, a date or a boolean \
             like the rest of its column; set csv.header.row to 0 if the file has no header, or else to the number of \
             the header row",
            index + 1
        )),
        _ => Ok(()),
    }
}

fn trimmed_cells(record: &Record) -> Vec<&[u8]> {
    record.cells().map(|cell| cell.unwrap_or_default().trim_ascii()).collect()
}

fn year(text: &[u8]) -> Option<u16> {
    str::from_utf8(text).ok()?.parse().ok().filter(|year| (1900..2100).contains(year))
}

/// What a cell holds, if it is not text.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CellType {
    Number,
    DateOrTime,
    Boolean,
}

impl CellType {
    fn of(cell: &[u8]) -> Option<CellType> {
        let text = String::from_utf8_lossy(cell);
        if ["true", "false", "yes", "no"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
            return Some(CellType::Boolean);
        }

        // Signs, currencies and percent signs may surround the digits.
        let core = text.trim_matches(|it: char| !it.is_alphanumeric());
        if !core.starts_with(|it: char| it.is_ascii_digit()) {
            return None;
        }

        let has_only = |others: &str| core.chars().all(|it| it.is_ascii_digit() || others.contains(it));
        let is_number = has_only(".,' \u{a0}\u{202f}") || core.parse::<f64>().is_ok();
        match is_number {
            true => Some(CellType::Number),
            false => has_only("-/:.,+ TZAPM").then_some(CellType::DateOrTime),
        }
    }
}

/// Returns whether a row has several cells, and a space after every delimiter.
pub(super) fn has_spaces_after_delimiters(record: &Record) -> bool {
    record.len() > 1 && record.cells().skip(1).all(|cell| cell.is_some_and(|text| text.starts_with(b" ")))
}

/// Returns whether the cells with text are distinct, and none is a number or the part of a sentence after a comma.
fn looks_like_names(record: &Record) -> bool {
    let mut seen = HashSet::new();
    record
        .cells()
        .flatten()
        .filter(|text| !text.is_empty())
        .all(|text| !is_number(text) && !text.starts_with(b" ") && seen.insert(text))
}

/// Returns whether a cell has only the characters of numbers, dates and times.
fn is_number(text: &[u8]) -> bool {
    text.iter().all(|byte| byte.is_ascii_digit() || b"+-.,:/ ".contains(byte))
}

/// Makes the names unique. An empty one becomes `column_3`, after its position, and a repeated one `name_2`.
pub(super) fn unique_names(names: &[String]) -> Vec<String> {
    let given: HashSet<&str> = names.iter().map(String::as_str).collect();
    let mut used = HashSet::new();
    let mut last_suffixes = BTreeMap::new();
    let mut unique = Vec::with_capacity(names.len());
    for (index, name) in names.iter().enumerate() {
        let base = if name.is_empty() { format!("column_{}", index + 1) } else { name.clone() };
        let mut candidate = base.clone();
        while used.contains(&candidate) || (candidate != *name && given.contains(&*candidate)) {
            let suffix = last_suffixes.entry(base.clone()).or_insert(1);
            *suffix += 1;
            candidate = format!("{base}_{suffix}");
        }
        used.insert(candidate.clone());
        unique.push(candidate);
    }
    unique
}
