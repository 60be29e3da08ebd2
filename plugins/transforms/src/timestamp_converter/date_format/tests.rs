//! Tests that dates are formatted and parsed like `java.text.SimpleDateFormat`.

use super::*;

/// 3 January 2017, a Tuesday, at 06:30:01.864.
const TUESDAY: i64 = 1_483_425_001_864;

fn formatted(pattern: &str, millis: i64) -> String {
    DateFormat::new(pattern).unwrap().write(millis)
}

fn read(pattern: &str, text: &str) -> Option<i64> {
    DateFormat::new(pattern).unwrap().read(text, Strictness::Lenient).ok()
}

#[test]
fn every_pattern_letter_formats_like_java() {
    for (pattern, text) in [
        ("G GGGG", "AD AD"),
        ("y yy yyy yyyyy", "2017 17 2017 02017"),
        ("Y YY", "2017 17"),
        ("M MM MMM MMMM LLL", "1 01 Jan January Jan"),
        ("w ww W D DDD d dd F", "1 01 1 3 003 3 03 1"),
        ("E EEE EEEE u uu", "Tue Tue Tuesday 2 02"),
        ("a H HH k K h hh", "AM 6 06 6 6 6 06"),
        ("m mm s ss S SSSS", "30 30 1 01 864 0864"),
        ("z zzzz Z X XX XXX", "UTC Coordinated Universal Time +0000 Z Z Z"),
        ("yyyy-MM-dd'T'HH:mm:ss.SSSXXX", "2017-01-03T06:30:01.864Z"),
        ("'it''s' h 'o''clock' '' €", "it's 6 o'clock ' €"),
    ] {
        assert_eq!(formatted(pattern, TUESDAY), text, "{pattern}");
    }
    assert_eq!(formatted("HH kk KK hh a", 0), "00 24 00 12 AM", "midnight");
    assert_eq!(formatted("kk KK hh a", DAY_MS / 2), "12 00 12 PM", "noon");
    assert_eq!(formatted("yyyy YYYY ww", -DAY_MS), "1969 1970 01", "a week that belongs to the next year");
    assert_eq!(formatted("yyyy-MM-dd G", -62_170_000_000_000), "0002-12-01 BC", "a year before Christ");
    assert_eq!(formatted("yyyy-MM-dd", -12_300_000_000_000), "1580-03-14", "the Julian calendar");
}

#[test]
fn invalid_patterns_are_rejected() {
    for (pattern, word) in [("'open", "quote"), ("bogus", "letter b"), ("yyyy-MM-ddTHH", "letter T"), ("XXXX", "X")] {
        let error = DateFormat::new(pattern).unwrap_err();
        assert!(error.contains(word), "{pattern}: {error}");
    }
}

#[test]
fn parsing_is_as_lenient_as_java() {
    for (pattern, text, millis) in [
        ("yyyy-MM-dd", "2017-1-3", Some(1_483_401_600_000)),
        ("yyyy-MM-dd", "2017-13-45", Some(1_518_566_400_000)),
        ("yyyy-MM-dd", " 2017- 01-03 and more", Some(1_483_401_600_000)),
        ("yyyy-MM-dd", "x2017-01-03", None),
        ("yyyy-MM-dd", "2017-01", None),
        ("yyyy-MM-dd", "", None),
        ("yyyyMMddHHmmss", "20170103063001", Some(1_483_425_001_000)),
        ("yyyyMMdd", "201701", None),
        ("HH:mm:ss", "25:61:61", Some(93_721_000)),
        ("hh:mm a", "06:30 pm", Some(66_600_000)),
        ("ha", "12AM", Some(0)),
        ("SSS", "864123", Some(864_123)),
        ("yyyy-DDD", "2017-045", Some(1_487_030_400_000)),
        ("YYYY-'W'ww-u", "2017-W05-3", Some(1_485_907_200_000)),
        ("yyyy ww u", "2017 05 3", Some(1_485_907_200_000)),
        ("MMM F E yyyy", "Nov 4 Thu 2017", Some(1_511_395_200_000)),
        ("EEE", "Tue", Some(5 * DAY_MS)),
        ("d MMMM yyyy", "3 jan 2017", Some(1_483_401_600_000)),
        ("yyyy-MM-dd G", "0044-03-15 BC", Some(-63_517_996_800_000)),
        // A number that does not fit in 64 bits is read as `i32::MAX`.
        ("yyyy", "99999999999999999999", read("yyyy", "2147483647")),
    ] {
        assert_eq!(read(pattern, text), millis, "{pattern}: {text}");
    }
}

#[test]
fn strict_parsing_requires_exact_match() {
    const ISO: &str = "yyyy-MM-dd'T'HH:mm:ss.SSSXXX";
    for (pattern, text, is_exact) in [
        (ISO, "2017-01-03T06:30:01.864Z", true),
        (ISO, "2017-01-03T08:30:01.864+02:00", true),
        (ISO, "2017-12-31T23:30:01.864-05:00", true),
        // Microseconds, tenths of a second, and trailing text.
        (ISO, "2017-01-03T06:30:01.864123Z", false),
        (ISO, "2017-01-03T06:30:01.8Z", false),
        ("yyyy-MM-dd", "2017-01-03T06:30", false),
        ("yyyy-MM-dd", "2017-13-45", false),
        ("yyyy-MM-dd", "2017-02-29", false),
        ("yyyy-MM-dd", "17-01-03", false),
        ("d.M.yy", "3.1.17", true),
        ("d.M.yy", "13.11.99", true),
        ("yyyyMMddHHmmss", "20170103063001", true),
        ("hh:mm a", "12:30 PM", true),
        ("hh:mm a", "13:30 AM", false),
        ("EEE, d MMM yyyy G", "tue, 3 Jan 2017 AD", true),
        ("EEE, d MMM yyyy", "Mon, 3 Jan 2017", false),
        ("YYYY-'W'ww-u", "2017-W05-3", true),
        ("yyyy-DDD", "2017-366", false),
    ] {
        let format = DateFormat::new(pattern).unwrap().with_fractions();
        let read = read(pattern, text);
        assert!(read.is_some(), "{pattern}: {text}");
        assert_eq!(format.read(text, Strictness::Exact).ok(), read.filter(|_| is_exact), "{pattern}: {text}");
    }
}

#[test]
fn zones_are_read_by_offset_and_by_name() {
    const HOUR_MS: i64 = 60 * 60 * 1000;
    // Each text is midnight in its zone. The expected value is the same instant in hours after midnight UTC.
    for (pattern, text, hours) in [
        ("H z", "0 GMT", Some(0)),
        ("H z", "0 PST", Some(8)),
        ("H z", "0 Pacific Daylight Time", Some(7)),
        ("H z", "0 CEST", Some(-2)),
        ("H z", "0 GMT+2:00", Some(-2)),
        ("H Z", "0 -0500", Some(5)),
        ("H Z", "0 -05:00", None),
        ("H z", "0 Nowhere", None),
        ("HX", "0Z", Some(0)),
        ("HX", "0+02", Some(-2)),
        ("HXX", "0+0200", Some(-2)),
        ("HXXX", "0+02:00", Some(-2)),
        ("HXXX", "0+0200", None),
        ("HX", "0+24", None),
    ] {
        assert_eq!(read(pattern, text), hours.map(|hours: i64| hours * HOUR_MS), "{pattern}: {text}");
    }
}

#[test]
fn two_digit_years_use_sliding_century() {
    // The century window starts on 3 January 1937.
    let format = DateFormat::with_now("dd.MM.yy", TUESDAY).unwrap();
    let year = |text| formatted("yyyy", format.read(text, Strictness::Lenient).unwrap());
    for (text, expected) in [
        ("01.01.17", "2017"),
        ("01.01.36", "2036"),
        ("01.01.37", "2037"),
        ("04.01.37", "1937"),
        ("01.01.99", "1999"),
        ("01.01.2099", "2099"),
        ("01.01.5", "0005"),
    ] {
        assert_eq!(year(text), expected, "{text}");
    }
}
