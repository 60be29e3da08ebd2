// The fields of the forms that create and change a copy.

import { useId } from 'preact/hooks';
import type { CopyOptions } from '../api/types';
import { classes } from '../components';
import { type OptionValues, PERMISSIONS, type Permission, RULES, type Rule } from './options';

export const RULE_FIELDS: Record<Rule, { label: string; help: string }> = {
  tables: { label: 'Tables', help: 'For example: orders, sales.*. If empty, all present and future tables.' },
  exclude_tables: { label: 'Excluded tables', help: 'For example: sessions, audit.*' },
  exclude_columns: { label: 'Excluded columns', help: 'For example: users.password, *.secret' },
  mask_columns: { label: 'Masked columns', help: 'Text that becomes asterisks. For example: users.email' },
  target_schema: { label: 'Target schema', help: 'Optional schema or namespace for all tables in the target.' },
  take_over: { label: 'Tables to take over', help: 'Tables of the target whose existing rows the copy may replace.' },
};

const CUSTOM_HELP = 'The connector has a custom setting for this. A value here replaces it.';

const WHOLE_LIST_HELP = 'The whole list. A table that you remove here leaves the copy.';

const PERMISSION_FIELDS: Record<Permission, { label: string; help: string }> = {
  alter_source: {
    label: 'Alter the source',
    help: 'Sets replica identities in PostgreSQL, which a table without a key needs.',
  },
  drop_in_target: {
    label: 'Drop in the target',
    help: 'Drops, renames and retypes tables and columns as the source does. Otherwise it only adds and widens them.',
  },
};

const PRIVATE_HELP =
  'Much faster, but other programs cannot read the topics, and their format may change between releases. Turn this ' +
  'off to read the change events too.';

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

export function Checkbox({ label, help, value, onInput }: FieldProps<boolean>) {
  const id = useId();
  return (
    <div class="check-row wide">
      <input
        id={id}
        type="checkbox"
        aria-describedby={`${id}-help`}
        checked={value}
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

function ruleHelp(rule: Rule, stored?: CopyOptions): string {
  if (stored && stored[rule] === undefined) return CUSTOM_HELP;

  return rule === 'tables' && stored?.tables ? WHOLE_LIST_HELP : RULE_FIELDS[rule].help;
}

export function RuleFields({ values, stored, onChange }: OptionProps & { stored?: CopyOptions }) {
  return RULES.map((rule) => (
    <Input
      key={rule}
      label={RULE_FIELDS[rule].label}
      help={ruleHelp(rule, stored)}
      value={values[rule]}
      onInput={(value) => onChange({ [rule]: value })}
    />
  ));
}

export function PermissionFields({ values, stored, onChange }: OptionProps & { stored?: CopyOptions }) {
  return PERMISSIONS.filter((permission) => !stored || stored[permission] !== undefined).map((permission) => (
    <Checkbox
      key={permission}
      {...PERMISSION_FIELDS[permission]}
      value={values[permission]}
      onInput={(value) => onChange({ [permission]: value })}
    />
  ));
}

export function PrivateTopicsField({ values, onChange }: OptionProps) {
  return (
    <Checkbox
      label="Private topics"
      help={PRIVATE_HELP}
      value={values.private_topics}
      onInput={(private_topics) => onChange({ private_topics })}
    />
  );
}
