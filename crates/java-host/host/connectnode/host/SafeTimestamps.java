package connectnode.host;

import java.text.ParsePosition;
import java.text.SimpleDateFormat;
import java.util.Date;
import java.util.List;
import java.util.Map;
import java.util.TimeZone;
import java.util.function.UnaryOperator;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;

import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.errors.DataException;

/**
 * Corrects the strings that Kafka's `TimestampConverter` reads and writes, by the rules of
 * `plugins/transforms/src/timestamp_converter.rs`. Java takes the decimal places of the seconds for a number of
 * milliseconds, which is only the same with three digits, and lets impossible dates roll over.
 */
final class SafeTimestamps<R extends ConnectRecord<R>> implements UnaryOperator<R> {
    private static final int MILLISECOND_DIGITS = 3;
    private static final Pattern QUOTED = Pattern.compile("'[^']*'");
    private static final Pattern FRACTION = Pattern.compile("s([.,]?)(S++)(?![yYMLwWDdFuHkKhms])");
    /** These are out of range, but name the instant that Java reads. */
    private static final Pattern END_OF_DAY = Pattern.compile("(?<![\\d:])24(?=:00(:00([.,]0+)?)?(?![\\d:.,]))");
    private static final Pattern LEAP_SECOND = Pattern.compile("(?<=:59:)60");

    private final UnaryOperator<R> converter;
    private final RecordPart part;
    private final String field;
    private final boolean isExact;
    private final boolean hasSeconds;
    private final boolean hasFinerUnit;
    private final SimpleDateFormat lenient;
    /** A string is valid if one of these reads the same instant as `lenient`. */
    private final List<SimpleDateFormat> validators;
    /** Null if the pattern has no decimal places. */
    private final MatchResult fraction;
    /** The pattern up to the end of the decimal places. */
    private final SimpleDateFormat throughFraction;

    SafeTimestamps(UnaryOperator<R> converter, RecordPart part, Map<String, String> config) {
        this.converter = converter;
        this.part = part;
        field = config.getOrDefault("field", "").trim();
        isExact = SafeDefaults.flag(config, SafeDefaults.STRICT, false);

        String unit = config.getOrDefault("unix.precision", "milliseconds").trim();
        hasSeconds = unit.equals("seconds");
        hasFinerUnit = !hasSeconds && !unit.equals("milliseconds");

        String pattern = config.getOrDefault("format", "").trim();
        String letters = QUOTED.matcher(pattern).replaceAll(quoted -> "'".repeat(quoted.group().length()));
        lenient = format(pattern, true);
        fraction = FRACTION.matcher(letters).results().findFirst().orElse(null);
        throughFraction = fraction == null ? null : format(pattern.substring(0, fraction.end()), true);

        // Without a week, a week year makes Java ignore the month and the day.
        String dated = letters.contains("w") ? pattern : replace(pattern, letters, 'Y', 'y');
        String otherClock = replace(dated, letters, 'h', letters.contains("a") ? 'K' : 'H');
        validators = List.of(format(dated, false), format(otherClock, false));
    }

    private static SimpleDateFormat format(String pattern, boolean isLenient) {
        SimpleDateFormat format = new SimpleDateFormat(pattern);
        format.setTimeZone(TimeZone.getTimeZone("UTC"));
        format.setLenient(isLenient);

        return format;
    }

    /** Replaces a pattern letter. `letters` is the pattern with its quoted text masked. */
    private static String replace(String pattern, String letters, char from, char to) {
        StringBuilder replaced = new StringBuilder(pattern);

        for (int index = letters.indexOf(from); index >= 0; index = letters.indexOf(from, index + 1)) {
            replaced.setCharAt(index, to);
        }
        return replaced.toString();
    }

    @Override
    public R apply(R record) {
        Object input = part.get(record, field).value();
        R corrected = record;

        if (input instanceof String text) {
            String millis = withFraction(text, this::toMillis);
            checkExists(millis);
            corrected = millis.equals(text) ? record : part.with(record, field, millis);
        }

        R result = converter.apply(corrected);
        Object output = part.get(result, field).value();

        if (hasSeconds && input instanceof Long seconds && Math.abs((double) seconds) > Long.MAX_VALUE / 1000
                || hasFinerUnit && output instanceof Long time && (time == Long.MAX_VALUE || time == Long.MIN_VALUE)) {
            throw new DataException("The Unix time does not fit in 64 bits; check the unix.precision setting");
        }

        if (output instanceof String text && fraction != null && fraction.group(2).length() != MILLISECOND_DIGITS) {
            return part.with(result, field, withFraction(text, this::toDecimalPlaces));
        }
        return result;
    }

    private String toMillis(String places) {
        int count = fraction.group(2).length();

        if (isExact && (places.length() < count || places.length() > Math.max(count, MILLISECOND_DIGITS))) {
            throw mismatch();
        }
        return (places + "00").substring(0, MILLISECOND_DIGITS);
    }

    private String toDecimalPlaces(String digits) {
        int millis = Integer.parseInt(digits);
        String places = String.valueOf(1000 + millis).substring(1);

        return millis == 0 ? digits : places + "0".repeat(Math.max(0, fraction.group(2).length() - MILLISECOND_DIGITS));
    }

    /** Changes the digits after the seconds. Returns a string that does not match the pattern as it is. */
    private String withFraction(String text, UnaryOperator<String> change) {
        ParsePosition position = new ParsePosition(0);
        if (fraction == null || throughFraction.parse(text, position) == null) {
            return text;
        }

        // Without a decimal point, the fraction starts where a shorter string would not match.
        boolean hasPoint = !fraction.group(1).isEmpty();
        int end = position.getIndex();
        int start = end - 1;
        while (Character.isDigit(text.charAt(start - 1))
                && (hasPoint || throughFraction.parse(text.substring(0, start), new ParsePosition(0)) != null)) {
            start--;
        }

        return text.substring(0, start) + change.apply(text.substring(start, end)) + text.substring(end);
    }

    private void checkExists(String text) {
        ParsePosition position = new ParsePosition(0);
        Date instant = lenient.parse(text, position);

        if (instant == null) {
            return;
        }
        if (isExact && position.getIndex() < text.length()) {
            throw mismatch();
        }
        if (isValid(text, instant)) {
            return;
        }

        String inRange = LEAP_SECOND.matcher(END_OF_DAY.matcher(text).replaceFirst("00")).replaceFirst("59");
        if (isExact || !isValid(inRange, lenient.parse(inRange, new ParsePosition(0)))) {
            throw new DataException("The timestamp string is an impossible date or time; check the format setting, or "
                + "set strict=false to let its fields roll over as Kafka Connect does");
        }
    }

    private boolean isValid(String text, Date instant) {
        return instant != null
            && validators.stream().anyMatch(validator -> instant.equals(validator.parse(text, new ParsePosition(0))));
    }

    private static DataException mismatch() {
        return new DataException("The timestamp string does not match the pattern in the format setting");
    }
}
