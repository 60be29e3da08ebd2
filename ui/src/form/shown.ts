// Decides which settings are on the screen.

import { matches, type Setting } from './settings';

export interface Filter {
  query: string;
  showsAll: boolean;
}

/** A search covers every setting, including those that do not apply at present. An exact name comes first. */
export function shownSettings(settings: Setting[], { query, showsAll }: Filter): Setting[] {
  if (query.trim() !== '') {
    const found = settings.filter((setting) => matches(setting, query));
    const name = query.trim().toLowerCase().replace(/\s+/g, '.');
    return found.sort((a, b) => Number(b.name === name) - Number(a.name === name));
  }
  return settings.filter((setting) => (showsAll ? setting.isRelevant : setting.isPrimary));
}

/** The number of settings that "Show more" would add. */
export function countMore(settings: Setting[], { query, showsAll }: Filter): number {
  if (showsAll || query.trim() !== '') return 0;
  return settings.filter((setting) => setting.isRelevant && !setting.isPrimary).length;
}
