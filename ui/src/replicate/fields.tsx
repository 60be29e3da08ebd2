// The fields of the forms that create and change a copy.

import { useId } from 'preact/hooks';
import type { CopyOptions } from '../api/types';
import { classes } from '../components';
import { type OptionValues, RULES, type Rule } from './options';

export const RULE_FIELDS: Record<Rule, { label: string; help: string }> = {
  tables: { label: 'Tables', help: 'For example: orders, sales.*. If empty, all present and future tables.' },
  exclude_tables: { label: 'Excluded tables', help: 'For example: sessions, audit.*' },
  exclude_columns: { label: 'Excluded columns', help: 'For example: users.password, *.secret' },
  mask_columns: { label: 'Masked columns', help: 'Text that becomes asterisks. For example: users.email' },
  target_schema: { label: 'Target schema', help: 'Optional schema or namespace for all tables in the target.' },
};

const CUSTOM_HELP = 'The connector has a custom setting for this. A value here replaces it.';

const MANAGED_HELP =
  'The copy follows schema changes, sets replica identities in PostgreSQL, and verifies and repairs itself. ' +
  'The plan lists what this permits.';

const PRIVATE_HELP =
  'Much faster, but other programs cannot read the topics, and their format may change between releases. Turn this ' +
  'off to read the change events too. Only for a managed copy.';

interface FieldProps<T> {
  label: string;
  help: string;
  value: T;
  onInput(value: T): void;
}

interface InputProps extends FieldProps<string> {
  kind?: 'url' | 'password';
  wide?: boolean;
}

export function Input({ label, help, kind, wide, value, onInput }: InputProps) {
  const id = useId();
  return (
    <div class={classes('field', wide && 'wide')}>
      <label class="label" for={id}>
        {label}
      </label>
      <div class="input">
        <input
          id={id}
          {...(kind === 'password' ? { type: 'password' } : { type: 'text' })}
          autocomplete={kind === 'password' ? 'new-password' : 'off'}
          aria-describedby={`${id}-help`}
          required={kind === 'url'}
          spellcheck={false}
          value={value}
          onInput={(event) => onInput(event.currentTarget.value)}
        />
      </div>
      <p class="help" id={`${id}-help`}>
        {help}
      </p>
    </div>
  );
}

export function Checkbox({ label, help, value, disabled, onInput }: FieldProps<boolean> & { disabled?: boolean }) {
  const id = useId();
  return (
    <div class="check-row wide">
      <input
        id={id}
        type="checkbox"
        aria-describedby={`${id}-help`}
        checked={value}
        disabled={disabled}
        onChange={(event) => onInput(event.currentTarget.checked)}
      />
      <div>
        <label for={id}>{label}</label>
        <p class="help" id={`${id}-help`}>
          {help}
        </p>
      </div>
    </div>
  );
}

interface OptionProps {
  values: OptionValues;
  onChange(changes: Partial<OptionValues>): void;
}

export function RuleFields({ values, stored, onChange }: OptionProps & { stored?: CopyOptions }) {
  return RULES.map((rule) => (
    <Input
      key={rule}
      label={RULE_FIELDS[rule].label}
      help={stored && stored[rule] === undefined ? CUSTOM_HELP : RULE_FIELDS[rule].help}
      value={values[rule]}
      onInput={(value) => onChange({ [rule]: value })}
    />
  ));
}

export function ManagedField({ values, isSupported, onChange }: OptionProps & { isSupported: boolean }) {
  return (
    <Checkbox
      label="Managed"
      help={isSupported ? MANAGED_HELP : 'A copy between these databases cannot be managed.'}
      value={values.managed && isSupported}
      disabled={!isSupported}
      onInput={(managed) => onChange({ managed })}
    />
  );
}

export function PrivateTopicsField({ values, isSupported, onChange }: OptionProps & { isSupported: boolean }) {
  const isAvailable = isSupported && values.managed;

  return (
    <Checkbox
      label="Private topics"
      help={PRIVATE_HELP}
      value={values.private_topics && isAvailable}
      disabled={!isAvailable}
      onInput={(private_topics) => onChange({ private_topics })}
    />
  );
}
