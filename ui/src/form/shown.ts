// Decides which settings are on the screen.

import { matches, type Setting } from './settings';

export interface Filter {
  query: string;
  showsAll: boolean;
}

/** A search covers every setting, including those that do not apply at present. */
export function shownSettings(settings: Setting[], { query, showsAll }: Filter): Setting[] {
  if (query.trim() !== '') return settings.filter((setting) => matches(setting, query));
  return settings.filter((setting) => (showsAll ? setting.isRelevant : setting.isPrimary));
}

/** The number of settings that "Show more" would add. */
export function countMore(settings: Setting[], { query, showsAll }: Filter): number {
  if (showsAll || query.trim() !== '') return 0;
  return settings.filter((setting) => setting.isRelevant && !setting.isPrimary).length;
}
