// Compares configurations.

import type { Config, SettingChange } from '../api/types';

export interface DiffLine {
  /** `secret` is a hidden value that has changed. */
  kind: 'same' | 'removed' | 'added' | 'secret';
  name: string;
  /** The value, split into the parts before, in and after the change. */
  parts: [string, string, string];
}

const byName = (a: { name: string }, b: { name: string }) => (a.name < b.name ? -1 : Number(a.name > b.name));

/** Returns the settings that differ, ordered by name. */
export function diffConfigs(before: Config, after: Config): SettingChange[] {
  const [old, current] = [new Map(Object.entries(before)), new Map(Object.entries(after))];
  return [...new Set([...old.keys(), ...current.keys()])]
    .map((name) => ({ name, before: old.get(name) ?? null, after: current.get(name) ?? null }))
    .filter((change) => change.before !== change.after)
    .sort(byName);
}

/** Splits `value` around the words in which it differs from `other`. */
export function splitAtChange(value: string, other: string): DiffLine['parts'] {
  const wordsOf = (text: string): string[] => text.match(/[\p{L}\p{N}]+|./gsu) ?? [];
  const [words, others] = [wordsOf(value), wordsOf(other)];
  const shared = Math.min(words.length, others.length);
  let [head, tail] = [0, 0];
  while (head < shared && words[head] === others[head]) head++;
  while (head + tail < shared && words.at(-1 - tail) === others.at(-1 - tail)) tail++;
  const end = words.length - tail;
  return [words.slice(0, head).join(''), words.slice(head, end).join(''), words.slice(end).join('')];
}

function linesOf({ name, before, after }: SettingChange): DiffLine[] {
  if (before === after) return [{ kind: 'secret', name, parts: [after ?? '', '', ''] }];
  const line = (kind: DiffLine['kind'], value: string | null, other: string | null): DiffLine[] =>
    value === null ? [] : [{ kind, name, parts: other === null ? [value, '', ''] : splitAtChange(value, other) }];
  return [...line('removed', before, after), ...line('added', after, before)];
}

/** The settings that explain a change to a transformation or predicate: the list of aliases, and the class. */
function contextOf(name: string): string[] {
  const [prefix, list] = name.match(/^(transforms|predicates)\.[^.]+\./) ?? [];
  return list ? [list, `${prefix}type`] : [];
}

/** Returns the changes together with all other settings of `config`, or only with those that explain them. */
export function diffLines(changes: SettingChange[], config: Config, showsAll: boolean): DiffLine[] {
  const changed = new Set(changes.map((change) => change.name));
  const context = new Set(changes.flatMap((change) => contextOf(change.name)));
  const unchanged = Object.entries(config)
    .filter(([name]) => !changed.has(name) && (showsAll || context.has(name)))
    .map(([name, value]): DiffLine => ({ kind: 'same', name, parts: [value, '', ''] }));
  return [...changes.flatMap(linesOf), ...unchanged].sort(byName);
}
