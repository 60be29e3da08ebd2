// Builds paths and query strings in which names stay data.

export type Query = Record<string, string | number | boolean | readonly string[] | null | undefined>;

/** A template tag that percent-encodes each value: path`connectors/${name}/config`. */
export function path(parts: TemplateStringsArray, ...values: (string | number)[]): string {
  return String.raw({ raw: parts }, ...values.map(encodeURIComponent));
}

/** Returns `?a=1&b=2`, or an empty string. It omits null and undefined, and repeats the name for each item of a list. */
export function queryString(query: Query = {}): string {
  const pairs = Object.entries(query).flatMap(([name, value]) =>
    [value ?? []].flat().map((item) => `${encodeURIComponent(name)}=${encodeURIComponent(item)}`),
  );
  return pairs.length > 0 ? `?${pairs.join('&')}` : '';
}

/** Returns whether a browser would resolve a segment of the path as `.` or `..`, and so address something else. */
export function hasDotSegment(relativePath: string): boolean {
  return relativePath.split('/').some((segment) => segment === '.' || segment === '..');
}
