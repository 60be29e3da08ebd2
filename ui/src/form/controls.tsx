// The inputs for the different kinds of settings.

import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { classes, Icon } from '../components';
import { simpleClassName } from '../format';
import { visible } from '../visible';
import { HIDDEN } from './draft';
import { isChanged, isReference, type Setting } from './settings';
import type { Editor } from './use-editor';

const SEGMENTS_MAX = 4;
const SEGMENT_CHARACTERS_MAX = 34;

export interface ControlProps {
  setting: Setting;
  editor: Editor;
  /** The control's ID. Its label and description have this ID with the suffixes `-label` and `-help`. */
  id: string;
  /** A button that is shown at the end of the control. */
  action: ComponentChildren;
}

export function Control(props: ControlProps) {
  const { definition, choices, value, isSecret } = props.setting;
  if (definition?.type === 'CLASS' && choices.length > 0) return <ClassSelect {...props} />;
  const options = definition?.type === 'BOOLEAN' ? ['false', 'true'] : choices;
  const selected = value ?? definition?.default_value;
  // Buttons cannot show a reference or a value that the plugin does not recommend, and cannot be cleared.
  const fitsButtons =
    !isSecret &&
    definition?.type !== 'LIST' &&
    definition?.default_value != null &&
    options.length > 1 &&
    options.length <= SEGMENTS_MAX &&
    options.join('').length <= SEGMENT_CHARACTERS_MAX &&
    options.includes(selected ?? '');
  // Once it is a text input it stays one, so that it is not replaced while the user is typing in it.
  const wasTyped = useRef(false);
  if (fitsButtons && !wasTyped.current) return <Buttons {...props} options={options} />;
  const onTyped = () => {
    wasTyped.current = true;
  };
  return <TextControl {...props} choices={options} onTyped={onTyped} />;
}

function boxClass(setting: Setting, editor: Editor): string {
  const isInvalid = setting.errors.length > 0 && !setting.isAwaited;
  return classes('input', isInvalid ? 'invalid' : editor.connector && isChanged(setting) && 'changed');
}

function describedBy({ setting, id }: ControlProps) {
  return {
    id,
    'aria-describedby': `${id}-help`,
    'aria-invalid': setting.errors.length > 0 && !setting.isAwaited,
    'aria-required': setting.definition?.required,
  };
}

function Buttons({ setting, editor, id, action, options }: ControlProps & { options: string[] }) {
  const { name, value, stored, definition } = setting;
  const choose = (option: string) =>
    editor.change(name, stored === undefined && option === definition?.default_value ? undefined : option);
  return (
    <div class="row">
      <div class="seg choices" role="group" aria-labelledby={`${id}-label`} aria-describedby={`${id}-help`}>
        {options.map((option) => (
          <button
            key={option}
            type="button"
            aria-pressed={option === (value ?? definition?.default_value)}
            onClick={() => choose(option)}
          >
            {visible(option)}
          </button>
        ))}
      </div>
      {action}
    </div>
  );
}

/** Shows a class without its package, unless another one has the same simple name. */
export function classLabel(className: string, all: string[]): string {
  const simple = simpleClassName(className);
  return visible(all.filter((other) => simpleClassName(other) === simple).length > 1 ? className : simple);
}

function ClassSelect(props: ControlProps) {
  const { setting, editor } = props;
  const { name, value, choices, definition } = setting;
  const options = [...new Set([...choices, ...(value ? [value] : [])])];
  const fallback = definition?.default_value;
  return (
    <div class="row">
      <span class={classes(boxClass(setting, editor), 'class-select')}>
        <select
          {...describedBy(props)}
          value={value ?? ''}
          onChange={(event) => editor.change(name, event.currentTarget.value || undefined)}
        >
          <option value="">{fallback ? `Default (${visible(simpleClassName(fallback))})` : 'Not set'}</option>
          {options.map((option) => (
            <option key={option} value={option}>
              {classLabel(option, options)}
            </option>
          ))}
        </select>
        <Icon name="down" />
      </span>
      {props.action}
    </div>
  );
}

function placeholderOf({ value, stored, definition }: Setting): string {
  if (value === HIDDEN) return stored === HIDDEN ? 'Stored. Type to replace it.' : '';
  return value === '' ? '(empty)' : visible(definition?.default_value ?? '');
}

/** Emptying an input unsets the setting. It never removes a stored secret, because the input is empty to begin with. */
function valueOfText(text: string, { stored, definition }: Setting): string | undefined {
  if (text !== '') return text;
  if (stored === HIDDEN || stored === '') return stored;
  return definition ? undefined : '';
}

function TextControl(props: ControlProps & { choices: string[]; onTyped(): void }) {
  const { setting, editor, id, choices, onTyped } = props;
  const { name, value, isSecret } = setting;
  const text = value === HIDDEN && isSecret ? '' : (value ?? '');
  const area = useRef<HTMLTextAreaElement>(null);
  const [hasPastedLines, setHasPastedLines] = useState(false);
  useLayoutEffect(() => {
    if (hasPastedLines) area.current?.focus();
  }, [hasPastedLines]);

  const change = (typed: string) => {
    onTyped();
    editor.change(name, valueOfText(typed, setting));
  };
  // An input would drop the line breaks of a private key or a query.
  const onPaste = (event: ClipboardEvent & { currentTarget: HTMLInputElement }) => {
    const pasted = event.clipboardData?.getData('text') ?? '';
    if (!pasted.trim().includes('\n')) return;
    event.preventDefault();
    const { selectionStart, selectionEnd } = event.currentTarget;
    change(text.slice(0, selectionStart ?? 0) + pasted + text.slice(selectionEnd ?? 0));
    setHasPastedLines(true);
  };
  const shared = {
    ...describedBy(props),
    class: 'mono',
    value: text,
    placeholder: placeholderOf(setting),
    spellcheck: false,
    autocapitalize: 'off' as const,
    onInput: (event: { currentTarget: { value: string } }) => change(event.currentTarget.value),
    onFocus: () => editor.setTypingSecret(isSecret),
    onBlur: () => editor.setTypingSecret(false),
  };
  const isMasked = isSecret && !isReference(text);
  return (
    <span class={boxClass(setting, editor)}>
      {isSecret && <Icon name="lock" class="muted" />}
      {hasPastedLines || `${text}${setting.stored}`.includes('\n') ? (
        <textarea {...shared} ref={area} rows={4} />
      ) : isMasked ? (
        // With this hint, a browser does not fill in the password with which the user has signed in.
        <input {...shared} type="password" autocomplete="new-password" onPaste={onPaste} />
      ) : (
        <input
          {...shared}
          type="text"
          autocomplete="off"
          list={choices.length > 0 ? `${id}-choices` : undefined}
          onPaste={onPaste}
        />
      )}
      {props.action}
      {choices.length > 0 && (
        <datalist id={`${id}-choices`}>
          {choices.map((choice) => (
            <option key={choice} value={choice} />
          ))}
        </datalist>
      )}
    </span>
  );
}
