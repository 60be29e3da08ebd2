// The settings that the user is editing, and how they differ from the stored ones.

import type { Config, SettingChange } from '../api/types';

/** A map rather than an object, because a setting may have any name, including `constructor`. */
export type Draft = ReadonlyMap<string, string>;

/** The body of a PATCH request. Null removes a setting. */
export type Patch = Record<string, string | null>;

/** What the worker returns in place of a secret. */
export const HIDDEN = '[hidden]';

/** Matches a password in a URL, or a parameter, as it appears in an exported file. */
const MASKED_PART = /[:=]\s*["']?\[hidden\]/;

export function toDraft(config: Config): Draft {
  return new Map(Object.entries(config));
}

/** Returns a draft with a setting changed, or removed if `value` is undefined. */
export function withSetting(draft: Draft, name: string, value: string | undefined): Draft {
  const changed = new Map(draft);
  if (value === undefined) changed.delete(name);
  else changed.set(name, value);
  return changed;
}

/** Returns the settings that differ, ordered by name. */
export function changesBetween(before: Draft, after: Draft): SettingChange[] {
  return [...new Set([...before.keys(), ...after.keys()])]
    .filter((name) => before.get(name) !== after.get(name))
    .sort()
    .map((name) => ({ name, before: before.get(name) ?? null, after: after.get(name) ?? null }));
}

/** Returns only the changed settings, so that the worker keeps the secrets that the page has never seen. */
export function toPatch(stored: Draft, draft: Draft): Patch {
  return Object.fromEntries(changesBetween(stored, draft).map(({ name, after }) => [name, after]));
}

/**
 * Returns the settings that would be sent with a placeholder instead of a secret. That happens when a connector is
 * copied, or when another part of a URL with a password is edited. `loaded` is what the worker returned.
 */
export function settingsWithPlaceholders(stored: Draft, loaded: Draft, draft: Draft): string[] {
  const isPlaceholder = (name: string, value: string) =>
    value.includes(HIDDEN) &&
    (value.trim() === HIDDEN || MASKED_PART.test(value) || loaded.get(name)?.includes(HIDDEN)) &&
    // A transformation may well replace something with this very text.
    !name.endsWith('.replacement');
  return [...draft]
    .filter(([name, value]) => value !== stored.get(name) && isPlaceholder(name, value))
    .map(([name]) => name);
}

/** Returns a draft with the given settings as they are in `source`. */
export function withSettingsFrom(draft: Draft, source: Draft, names: string[]): Draft {
  return names.reduce((result, name) => withSetting(result, name, source.get(name)), draft);
}

export interface Rebased {
  /** The newer configuration with the user's edits on top. */
  draft: Draft;
  /** The settings that both sides have changed, to different values. */
  conflicts: string[];
}

/** Moves the user's edits from `stored` onto `newer`. `changedSecrets` names the other side's changes that are hidden. */
export function rebase(stored: Draft, draft: Draft, newer: Draft, changedSecrets: string[]): Rebased {
  const edited = changesBetween(stored, draft).map(({ name }) => name);
  const wasChanged = (name: string) => newer.get(name) !== stored.get(name) || changedSecrets.includes(name);
  return {
    draft: withSettingsFrom(newer, draft, edited),
    conflicts: edited.filter((name) => wasChanged(name) && newer.get(name) !== draft.get(name)),
  };
}

export function splitList(value: string | undefined): string[] {
  return (value ?? '')
    .split(',')
    .map((item) => item.trim())
    .filter((item) => item !== '');
}
