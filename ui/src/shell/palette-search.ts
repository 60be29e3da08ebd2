/** Returns the items whose name contains every word of the query. Exact matches come first, then prefixes. */
export function searchByName<T extends { name: string }>(items: readonly T[], query: string): T[] {
  const text = query.trim().toLowerCase();
  const words = text.split(/\s+/);
  const rank = (name: string) => (name === text ? 0 : name.startsWith(text) ? 1 : 2);
  return items
    .map((item) => ({ item, name: item.name.toLowerCase() }))
    .filter(({ name }) => words.every((word) => name.includes(word)))
    .sort((a, b) => rank(a.name) - rank(b.name))
    .map(({ item }) => item);
}
