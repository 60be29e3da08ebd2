import { useLayoutEffect, useRef } from 'preact/hooks';
import { formatCount } from '../format';
import { classes } from './classes';
import { Icon } from './Icon';

interface ChoiceProps<T extends string> {
  label: string;
  value: T;
  options: readonly { value: T; label: string; count?: number }[];
  onChange(value: NoInfer<T>): void;
  class?: string;
}

export function Segmented<T extends string>({ label, value, options, onChange, class: extra }: ChoiceProps<T>) {
  return (
    <div class={classes('seg', extra)} role="group" aria-label={label}>
      {options.map((option) => (
        <button
          key={option.value}
          type="button"
          aria-pressed={option.value === value}
          onClick={() => onChange(option.value)}
        >
          {option.label}
          {option.count !== undefined && <span> {formatCount(option.count)}</span>}
        </button>
      ))}
    </div>
  );
}

export function Select<T extends string>({ label, value, options, onChange, class: extra }: ChoiceProps<T>) {
  return (
    <span class={classes('select', extra)}>
      <select aria-label={label} value={value} onChange={(event) => onChange(event.currentTarget.value as T)}>
        {options.map((option) => (
          <option key={option.value} value={option.value}>
            {option.label}
          </option>
        ))}
      </select>
      <Icon name="down" />
    </span>
  );
}

interface SearchInputProps {
  label: string;
  value: string;
  onInput(value: string): void;
  placeholder?: string;
  /** Lets the key `/` move the focus here. */
  shortcut?: boolean | '/';
  autofocus?: boolean;
  class?: string;
}

export function SearchInput(props: SearchInputProps) {
  const { label, value, onInput, placeholder, shortcut, autofocus, class: extra } = props;
  const input = useRef<HTMLInputElement>(null);
  // `useEffect` runs after the paint, and would miss a key that is pressed at once.
  useLayoutEffect(() => {
    if (!shortcut) return;
    function focusOnSlash(event: KeyboardEvent) {
      const typing = (event.target as Element).closest('input:not([type=checkbox]), textarea, select, dialog');
      if (event.key !== '/' || event.ctrlKey || event.metaKey || typing) return;
      event.preventDefault();
      input.current?.select();
      input.current?.focus();
    }
    addEventListener('keydown', focusOnSlash);
    return () => removeEventListener('keydown', focusOnSlash);
  }, [shortcut]);
  return (
    <label class={classes('input search', extra)}>
      <Icon name="search" class="muted" />
      <input
        ref={input}
        type="search"
        aria-label={label}
        placeholder={placeholder ?? label}
        value={value}
        autofocus={autofocus}
        autocomplete="off"
        spellcheck={false}
        onInput={(event) => onInput(event.currentTarget.value)}
      />
      {shortcut && !value && <kbd>/</kbd>}
    </label>
  );
}
