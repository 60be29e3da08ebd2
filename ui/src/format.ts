// Formats figures, times and names. A figure that is not known is shown as a dash, never as 0.

type Figure = number | null | undefined;

export const UNKNOWN = '–';

const SECOND = 1000;
const MINUTE = 60 * SECOND;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

const whole = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });

/** 27,310 */
export function formatCount(value: Figure): string {
  return value == null ? UNKNOWN : whole.format(value);
}

/** 1,215 or 0.4. A trickle is not rounded to 0. */
export function formatRate(value: Figure): string {
  if (value == null || value === 0 || value >= 10) return formatCount(value);
  return value < 0.05 ? '<0.1' : String(Number(value.toFixed(1)));
}

/** 250%, for a load of two and a half cores */
export function formatCpu(cores: Figure): string {
  return cores == null ? UNKNOWN : `${formatCount(cores * 100)}%`;
}

/** 41.2k */
export function formatCompact(value: Figure): string {
  return value == null || value < 1000 ? formatRate(value) : compact.format(value).replace('K', 'k');
}

/** 0.4 s, 6 min, 2 h or 3 days */
export function formatDuration(ms: Figure): string {
  if (ms == null) return UNKNOWN;
  if (ms < 10 * SECOND) return `${Number((Math.max(ms, 0) / SECOND).toFixed(1))} s`;
  if (ms < MINUTE) return `${Math.floor(ms / SECOND)} s`;
  if (ms < HOUR) return `${Math.floor(ms / MINUTE)} min`;
  if (ms < DAY) return `${Math.floor(ms / HOUR)} h`;
  if (ms < 60 * DAY) return plural(Math.floor(ms / DAY), 'day');
  return ms < 730 * DAY
    ? plural(Math.floor(ms / (30.4 * DAY) + 0.05), 'month')
    : plural(Math.floor(ms / (365 * DAY)), 'year');
}

/** The time since `timeMs`, in whole seconds at least. */
export function formatAge(timeMs: Figure, nowMs: number): string {
  return timeMs == null ? UNKNOWN : formatDuration(Math.max(Math.round((nowMs - timeMs) / SECOND), 1) * SECOND);
}

/** just now, or 6 min ago */
export function formatAgo(timeMs: Figure, nowMs: number): string {
  if (timeMs == null) return UNKNOWN;
  return nowMs - timeMs < 10 * SECOND ? 'just now' : `${formatAge(timeMs, nowMs)} ago`;
}

/** 14:02:11, in the browser's time zone */
export function formatTime(ms: Figure): string {
  if (ms == null) return UNKNOWN;
  const time = new Date(ms);
  return [time.getHours(), time.getMinutes(), time.getSeconds()].map((part) => String(part).padStart(2, '0')).join(':');
}

let dateFormat: Intl.DateTimeFormat | undefined;

/** 28 Dec 2026, in the browser's time zone */
export function formatDate(ms: Figure): string {
  // A record's timestamp can be outside the range of dates.
  if (ms == null || Number.isNaN(new Date(ms).getTime())) return UNKNOWN;
  dateFormat ??= new Intl.DateTimeFormat('en-GB', { day: 'numeric', month: 'short', year: 'numeric' });
  return dateFormat.format(ms);
}

/** 28 Dec 2026, 14:02:11, in the browser's time zone */
export function formatDateTime(ms: Figure): string {
  const date = formatDate(ms);
  return date === UNKNOWN ? UNKNOWN : `${date}, ${formatTime(ms)}`;
}

/** 74 MiB */
export function formatBytes(bytes: Figure): string {
  if (bytes == null) return UNKNOWN;
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);
  const value = bytes / 1024 ** power;
  return `${value < 10 ? Number(value.toFixed(1)) : Math.round(value)} ${units[power]}`;
}

/** 1 task, or 3 tasks */
export function plural(count: number, one: string, many = `${one}s`): string {
  return `${formatCount(count)} ${count === 1 ? one : many}`;
}

/** a, b and 2 more */
export function listNames(names: readonly string[], max = 3): string {
  if (names.length > max)
    return `${names.slice(0, max - 1).join(', ')} and ${formatCount(names.length - max + 1)} more`;
  return names.length < 2 ? names.join('') : `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`;
}

/** Starts a message from the worker with a capital letter, unless its first word is a name such as `batch.size`. */
export function sentence(text: string): string {
  return /^[a-z]+( |: |$)/.test(text) ? text.charAt(0).toUpperCase() + text.slice(1) : text;
}

/** Turns the cause of a problem into a headline. A rejection's cause may start with a transformation's alias. */
export function formatCause(cause: string): string {
  const alias = /^(?!Kafka )\S+(?= (rejects .*% of the|has recently rejected) records$)/;
  return sentence(cause.replace(alias, 'the transformation “$&”'));
}

export function simpleClassName(className: string): string {
  return className.slice(className.lastIndexOf('.') + 1);
}

const PLUGIN_LABELS = new Map([
  ['Jdbc', 'JDBC'],
  ['FileStream', 'File'],
  ['Postgres', 'PostgreSQL'],
  ['MySql', 'MySQL'],
  ['MySqlCdc', 'MySQL'],
  ['MariaDb', 'MariaDB'],
  ['MongoDb', 'MongoDB'],
  ['SqlServer', 'SQL Server'],
  ['Http', 'HTTP'],
  ['IcebergCopy', 'Iceberg'],
  ['ObjectStore', 'Object store'],
  ['AivenKafkaConnectS3', 'S3'],
  ['Gcs', 'GCS'],
  ['AzureBlobStorage', 'Azure Blob'],
  ['Hdfs', 'HDFS'],
  ['Hdfs3', 'HDFS'],
]);

/** Returns the system that a connector class is named after, such as JDBC for `JdbcSinkConnector`. */
export function pluginLabel(className: string): string {
  const simple = simpleClassName(className);
  const stem = simple.replace(/(Source|Sink)?(Connector)?$/, '') || simple;
  return PLUGIN_LABELS.get(stem) ?? stem;
}
