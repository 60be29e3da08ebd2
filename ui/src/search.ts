// Matches what the user types into a search field.

/** Returns a function that tells whether each word of the query occurs in one of the texts, ignoring case. */
export function matcher(query: string): (...texts: string[]) => boolean {
  const words = query.toLowerCase().split(/\s+/).filter(Boolean);
  return (...texts) => words.every((word) => texts.some((text) => text.toLowerCase().includes(word)));
}

/** Returns the items whose name matches the query. Exact matches come first, then prefixes. */
export function searchByName<T extends { name: string }>(items: readonly T[], query: string): T[] {
  const matches = matcher(query);
  const text = query.trim().toLowerCase();
  const rank = ({ name }: T) => (name.toLowerCase() === text ? 0 : name.toLowerCase().startsWith(text) ? 1 : 2);
  return items.filter((item) => matches(item.name)).sort((a, b) => rank(a) - rank(b));
}
