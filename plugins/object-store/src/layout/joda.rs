//! Formats times with the Joda-Time patterns of `path.format`.

use std::fmt::Write;

use jiff::ZonedDateTime;

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const WEEKDAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
/// All pattern letters of Joda-Time except `z`, the localized name of the time zone.
const LETTERS: &str = "GCYxweEyDMdaKhHkmsSZ";
const MAX_PATTERN_BYTES: usize = 500;

/// A parsed pattern. Its output has no leading, trailing or repeated slashes.
#[derive(Debug, Clone)]
pub struct DatePattern(Vec<Token>);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Token {
    Literal(char),
    /// A pattern letter, and how often it is repeated.
    Field(char, usize),
}

impl DatePattern {
    pub fn parse(pattern: &str) -> Result<Self, String> {
        if pattern.len() > MAX_PATTERN_BYTES {
            return Err(format!("the pattern is longer than {MAX_PATTERN_BYTES} bytes"));
        }
        let (mut tokens, mut is_quoted) = (Vec::new(), false);
        let mut characters = pattern.chars().peekable();
        while let Some(c) = characters.next() {
            if c == '\'' && characters.next_if_eq(&'\'').is_none() {
                is_quoted = !is_quoted;
            } else if is_quoted || !c.is_ascii_alphabetic() {
                tokens.push(Token::Literal(c));
            } else if LETTERS.contains(c) {
                tokens.push(Token::Field(c, 1 + std::iter::from_fn(|| characters.next_if_eq(&c)).count()));
            } else {
                return Err(format!(
                    "{c:?} is not a supported pattern letter. Put text in single quotes, as in 'year'=YYYY"
                ));
            }
        }
        let slash = Token::Literal('/');
        let is_name = |segment: &&[Token]| !matches!(segment, [] | [Token::Literal('.')]);
        let tokens = tokens.split(|token| *token == slash).filter(is_name).collect::<Vec<_>>().join(&slash);
        let outline = tokens.iter().map(|token| match token {
            Token::Literal(c) | Token::Field(c, _) => *c,
        });
        if super::normalize(&outline.collect::<String>())?.is_empty() {
            return Err("a pattern such as 'year'=YYYY/'month'=MM/'day'=dd is required".to_owned());
        }
        Ok(DatePattern(tokens))
    }

    /// Returns whether the output has words, which depend on the locale. They are always written in English.
    pub fn has_words(&self) -> bool {
        self.0.iter().any(|token| matches!(token, Token::Field('G' | 'E' | 'a', _) | Token::Field('M', 3..)))
    }

    pub fn format(&self, time: &ZonedDateTime, out: &mut String) {
        for token in &self.0 {
            match *token {
                Token::Literal(c) => out.push(c),
                Token::Field(letter, width) => push_field(letter, width, time, out),
            }
        }
    }
}

fn push_field(letter: char, width: usize, time: &ZonedDateTime, out: &mut String) {
    let word = |name: &'static str| if width < 4 { &name[..3] } else { name };
    let year_of_era = if time.year() > 0 { time.year() } else { 1 - time.year() };
    let number: i16 = match letter {
        'G' => return out.push_str(if time.year() > 0 { "AD" } else { "BC" }),
        'a' => return out.push_str(if time.hour() < 12 { "AM" } else { "PM" }),
        'E' => return out.push_str(word(WEEKDAYS[time.weekday().to_monday_zero_offset() as usize])),
        'M' if width >= 3 => return out.push_str(word(MONTHS[time.month() as usize - 1])),
        'Z' => return push_zone(width, time, out),
        'S' => {
            let digits = [100, 10, 1].map(|unit| char::from(b'0' + (time.millisecond() / unit % 10) as u8));
            return out.extend(digits.into_iter().chain(std::iter::repeat('0')).take(width));
        }
        'C' => year_of_era / 100,
        // Unlike in java.time, `Y` is the year of the era, and the week-based year is `x`.
        'Y' => year_of_era,
        'y' => time.year(),
        'x' => time.date().iso_week_date().year(),
        'w' => time.date().iso_week_date().week().into(),
        'e' => time.weekday().to_monday_one_offset().into(),
        'D' => time.day_of_year(),
        'M' => time.month().into(),
        'd' => time.day().into(),
        'H' => time.hour().into(),
        'k' => ((time.hour() + 23) % 24 + 1).into(),
        'K' => (time.hour() % 12).into(),
        'h' => ((time.hour() + 11) % 12 + 1).into(),
        'm' => time.minute().into(),
        _ => time.second().into(),
    };
    let number = if width == 2 && matches!(letter, 'Y' | 'y' | 'x') { number.abs() % 100 } else { number };
    let _ = write!(out, "{}{:0width$}", if number < 0 { "-" } else { "" }, number.abs());
}

fn push_zone(width: usize, time: &ZonedDateTime, out: &mut String) {
    if let (3.., Some(name)) = (width, time.time_zone().iana_name()) {
        return out.push_str(name);
    }
    let minutes = time.offset().seconds() / 60;
    let (sign, colon) = (if minutes < 0 { '-' } else { '+' }, if width > 1 { ":" } else { "" });
    let _ = write!(out, "{sign}{:02}{colon}{:02}", minutes.abs() / 60, minutes.abs() % 60);
}
