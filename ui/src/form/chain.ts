// Adds, removes and reorders transformations and predicates. Both are called steps here.

import { type Draft, splitList, withSetting } from './draft';

/** The setting that lists the aliases, which is also the prefix of the steps' own settings. */
export type ChainKind = 'transforms' | 'predicates';

export const STEP_NOUNS: Record<ChainKind, string> = { transforms: 'transformation', predicates: 'predicate' };

export function aliasesOf(draft: Draft, kind: ChainKind): string[] {
  return [...new Set(splitList(draft.get(kind)))];
}

/** Returns the alias that a setting belongs to. An alias may contain dots, so the longest match counts. */
export function aliasOfSetting(name: string, kind: ChainKind, aliases: string[]): string | undefined {
  return aliases.filter((alias) => name.startsWith(`${kind}.${alias}.`)).sort((a, b) => b.length - a.length)[0];
}

/** Whether a setting belongs to a step that is not listed. */
export function isOutsideChains(name: string, draft: Draft): boolean {
  return (['transforms', 'predicates'] as const).some(
    (kind) => name.startsWith(`${kind}.`) && aliasOfSetting(name, kind, aliasesOf(draft, kind)) === undefined,
  );
}

function withAliases(draft: Draft, kind: ChainKind, aliases: string[]): Draft {
  return withSetting(draft, kind, aliases.length > 0 ? aliases.join(',') : undefined);
}

export function addStep(draft: Draft, kind: ChainKind, alias: string, type: string): Draft {
  return withSetting(withAliases(draft, kind, [...aliasesOf(draft, kind), alias]), `${kind}.${alias}.type`, type);
}

/**
 * Removes a step with its settings. A transformation that uses a removed predicate keeps the reference, and so becomes
 * invalid. Without its predicate, a `Filter` would drop every record.
 */
export function removeStep(draft: Draft, kind: ChainKind, alias: string): Draft {
  const aliases = aliasesOf(draft, kind);
  const rest = new Map([...draft].filter(([name]) => aliasOfSetting(name, kind, aliases) !== alias));
  return withAliases(
    rest,
    kind,
    aliases.filter((other) => other !== alias),
  );
}

export function moveStep(draft: Draft, kind: ChainKind, alias: string, by: -1 | 1): Draft {
  const aliases = aliasesOf(draft, kind);
  const from = aliases.indexOf(alias);
  if (from < 0 || aliases[from + by] === undefined) return draft;
  aliases.splice(from, 1);
  aliases.splice(from + by, 0, alias);
  return withAliases(draft, kind, aliases);
}

/** Suggests an unused alias for a class, such as `maskField` for `MaskField$Value`. */
export function suggestAlias(type: string, taken: string[]): string {
  const base = (type.split('.').at(-1) ?? '').replace(/\$.*/, '').replace(/^./, (first) => first.toLowerCase());
  let alias = base;
  for (let number = 2; taken.includes(alias); number++) alias = `${base}${number}`;
  return alias;
}

export function aliasError(alias: string, taken: string[]): string | undefined {
  if (!/^[^\s,.]+$/.test(alias)) return 'Enter a name without spaces, commas or dots.';
  return taken.includes(alias) ? 'This name is already in use.' : undefined;
}
