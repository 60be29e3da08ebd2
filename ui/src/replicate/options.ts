// Converts between a copy's options and the fields of its forms.

import type { CopyOptions } from '../api/types';

export const RULES = [
  'tables',
  'exclude_tables',
  'exclude_columns',
  'mask_columns',
  'target_schema',
  'take_over',
] as const;
export type Rule = (typeof RULES)[number];

export const PERMISSIONS = ['alter_source', 'drop_in_target'] as const;
export type Permission = (typeof PERMISSIONS)[number];

export type OptionValues = Record<Rule, string> & Record<Permission | 'private_topics', boolean>;

export function toValues(options: CopyOptions): OptionValues {
  const rules = Object.fromEntries(RULES.map((rule) => [rule, options[rule] ?? ''])) as Record<Rule, string>;
  const { alter_source = true, drop_in_target = true, private_topics = false } = options;

  return { ...rules, alter_source, drop_in_target, private_topics };
}

/**
 * Returns what the user has changed, so that a request keeps what others have changed meanwhile. It always states a
 * withheld permission, which the worker would otherwise grant to a copy from an earlier release.
 */
export function changedOptions(original: OptionValues, values: OptionValues): CopyOptions {
  const changed: CopyOptions = values.private_topics && !original.private_topics ? { private_topics: true } : {};

  for (const permission of PERMISSIONS) {
    if (!values[permission] || !original[permission]) changed[permission] = values[permission];
  }
  for (const rule of RULES) {
    if (values[rule].trim() !== original[rule].trim()) changed[rule] = values[rule].trim();
  }
  return changed;
}

/** An empty list stands for all tables, so it already has the added ones. */
export function withAddedTables(values: OptionValues, added: string): OptionValues {
  const isListed = values.tables.trim() !== '' && added.trim() !== '';

  return isListed ? { ...values, tables: `${values.tables.trim()},${added.trim()}` } : values;
}

export function passwordHelp(url: string): string {
  const address = url.trim();

  if (/^iceberg:https?:\/\/[^?]+@/i.test(address)) return 'The OAuth secret, or a config provider reference.';
  if (/^iceberg:https?:/i.test(address)) {
    return 'A token, or a config provider reference. For OAuth, put CLIENT_ID@ before the host.';
  }

  return /^(iceberg|sqlite):/i.test(address) ? 'Local files need none.' : 'A password, or a config provider reference.';
}
