//! Converts dates in the proleptic Gregorian calendar, which `java.time`, ISO 8601 and SQL databases use.

use connect_api::java_text::calendar::days_from_civil;

/// The Gregorian calendar repeats after this many years.
const CYCLE_YEARS: i64 = 400;
const CYCLE_DAYS: i64 = 146_097;

/// Returns the number of days since 1970-01-01, like `LocalDate.toEpochDay`. Year 0 is 1 BC.
///
/// This is the inverse of [`gregorian_date`](connect_api::java_text::calendar::gregorian_date).
#[inline]
pub fn epoch_day(year: i64, month: i64, day: i64) -> i64 {
    // Unlike the well-known algorithm of that name, our `days_from_civil` follows Java's `GregorianCalendar`, which is
    // Julian before 1582. So shift the date into the 400-year cycle that starts in 2000.
    let cycles = (year - 2000).div_euclid(CYCLE_YEARS);
    days_from_civil(year - cycles * CYCLE_YEARS, month, day) + cycles * CYCLE_DAYS
}

#[cfg(test)]
mod tests {
    use connect_api::java_text::calendar::gregorian_date;

    use super::*;

    #[test]
    fn epoch_day_inverts_gregorian_date() {
        assert_eq!(epoch_day(1970, 1, 1), 0);
        assert_eq!(epoch_day(1, 1, 1), -719_162);
        for days in (-3_000_000..3_000_000).step_by(97) {
            let (year, month, day) = gregorian_date(days);
            assert_eq!(epoch_day(year, month, day), days);
        }
    }
}
