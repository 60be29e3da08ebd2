// Finds the mistakes that the worker's validation does not report, or that must not be sent to it.

import { aliasesOf } from './chain';
import { type Draft, HIDDEN, settingsWithPlaceholders } from './draft';

export interface LocalErrorsInput {
  /** Empty for a new connector. */
  stored: Draft;
  /** The settings that the form started with. */
  loaded: Draft;
  draft: Draft;
  existingNames: ReadonlySet<string>;
  /** Whether the user may edit a connector with the draft's name. */
  isNameAllowed: boolean;
}

export function findLocalErrors(input: LocalErrorsInput): Map<string, string> {
  const { stored, loaded, draft } = input;
  const errors = new Map<string, string>();
  for (const name of settingsWithPlaceholders(stored, loaded, draft)) {
    const isWhole = draft.get(name)?.trim() === HIDDEN;
    errors.set(name, isWhole ? 'Enter the secret. It is not copied.' : `Replace ${HIDDEN} with the secret.`);
  }
  const predicates = aliasesOf(draft, 'predicates');
  for (const name of aliasesOf(draft, 'transforms').map((alias) => `transforms.${alias}.predicate`)) {
    const predicate = draft.get(name)?.trim();
    if (predicate && !predicates.includes(predicate) && !`${predicate}${predicates}`.includes('${')) {
      errors.set(name, `There is no predicate named ${predicate}.`);
    }
  }
  if (!draft.get('connector.class')) errors.set('connector.class', 'Enter the class of the connector.');
  const nameError = findNameError(input);
  if (nameError) errors.set('name', nameError);
  return errors;
}

function findNameError({ stored, draft, existingNames, isNameAllowed }: LocalErrorsInput): string | undefined {
  if (stored.has('name')) {
    return draft.get('name') === stored.get('name') ? undefined : 'A connector cannot be renamed. Copy it instead.';
  }
  // Some Java workers have stored connectors without this setting.
  if (stored.size > 0) return undefined;
  const name = draft.get('name') ?? '';
  if (name.trim() === '') return 'Enter a name. It cannot be changed later.';
  if (name !== name.trim()) return 'Remove the spaces around the name.';
  if (/^\.\.?$/.test(name)) return 'A browser cannot put this name in a URL. Choose another one.';
  if (existingNames.has(name)) return 'A connector with this name already exists.';
  return isNameAllowed ? undefined : 'Your role does not allow you to create a connector with this name.';
}
