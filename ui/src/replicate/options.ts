// Converts between a copy's options and the fields of its forms.

import type { CopyOptions, CopyPlugin, CopyPlugins } from '../api/types';

export const RULES = ['tables', 'exclude_tables', 'exclude_columns', 'mask_columns', 'target_schema'] as const;
export type Rule = (typeof RULES)[number];

export type OptionValues = Record<Rule, string> & { managed: boolean; private_topics: boolean };

export function toValues(options: CopyOptions): OptionValues {
  const rules = Object.fromEntries(RULES.map((rule) => [rule, options[rule] ?? ''])) as Record<Rule, string>;

  return { ...rules, managed: options.managed ?? false, private_topics: options.private_topics ?? false };
}

/** Returns only what the user has changed, so that a request keeps what others have changed meanwhile. */
export function changedOptions(original: OptionValues, values: OptionValues): CopyOptions {
  const changed: CopyOptions = values.managed === original.managed ? {} : { managed: values.managed };
  if (values.managed && values.private_topics && !original.private_topics) changed.private_topics = true;

  for (const rule of RULES) {
    if (values[rule].trim() !== original[rule].trim()) changed[rule] = values[rule].trim();
  }
  return changed;
}

/** Until a URL names a product, any plugin may be meant. */
function candidates(plugins: CopyPlugin[], url: string): CopyPlugin[] {
  const address = url
    .trim()
    .toLowerCase()
    .replace(/^jdbc:/, '');
  // A prefix also matches `postgresql:`.
  const isMeant = (form: string) => address.startsWith(form.replace(/:.*/, ''));
  const named = plugins.filter((plugin) => plugin.url_forms.some(isMeant));

  return named.length > 0 ? named : plugins;
}

type Ends = Pick<CopyPlugins, 'sources' | 'targets'>;

export function canBeManaged({ sources, targets }: Ends, sourceUrl: string, targetUrl: string): boolean {
  const ends = [candidates(sources, sourceUrl), candidates(targets, targetUrl)];

  return ends.every((plugins) => plugins.some((plugin) => plugin.can_be_managed));
}

export function passwordHelp(url: string): string {
  const address = url.trim();

  if (/^iceberg:https?:\/\/[^?]+@/i.test(address)) return 'The OAuth secret, or a config provider reference.';
  if (/^iceberg:https?:/i.test(address)) {
    return 'A token, or a config provider reference. For OAuth, put CLIENT_ID@ before the host.';
  }

  return /^(iceberg|sqlite):/i.test(address) ? 'Local files need none.' : 'A password, or a config provider reference.';
}
