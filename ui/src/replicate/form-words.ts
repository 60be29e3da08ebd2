// Replaces the options and settings that the worker's messages name with the labels of a copy's form.

import type { ConnectionCheck } from '../api/types';

const LABELS = new Map([
  ['--tables', 'Tables'],
  ['table.include.list', 'Tables'],
  ['--exclude-tables', 'Excluded tables'],
  ['table.exclude.list', 'Excluded tables'],
  ['--exclude-columns', 'Excluded columns'],
  ['column.exclude.list', 'Excluded columns'],
  ['--mask-columns', 'Masked columns'],
  ['column.mask.with.8.chars', 'Masked columns'],
  ['--target-schema', 'Target schema'],
  ['--take-over', 'Tables to take over'],
  ['--alter-source', 'Alter the source'],
  ['replica.identity.automatic', 'Alter the source'],
  ['--drop-in-target', 'Drop in the target'],
  ['schema.follow', 'Drop in the target'],
  ['--private-topics', 'Private topics'],
  ['--prepare-schema', 'Prepare the schema'],
  ['database.password', 'Source password'],
  ['connection.password', 'Target password'],
]);

const NAME = /(--[a-z-]+|\b[a-z]+(?:\.[a-z\d]+)+)(?:=(true|false)\b)?/g;

export function inFormWords(text: string): string {
  return text.replace(NAME, (whole, name: string, value?: string) => {
    const label = LABELS.get(name);
    if (label === undefined) return whole;

    return value === undefined ? `“${label}”` : `“${label}” turned ${value === 'true' ? 'on' : 'off'}`;
  });
}

export function checkInFormWords(check: ConnectionCheck): ConnectionCheck {
  return { ...check, message: inFormWords(check.message), remedy: check.remedy && inFormWords(check.remedy) };
}
