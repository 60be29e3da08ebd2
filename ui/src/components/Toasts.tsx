import { createStore, useStore } from '../store';
import { visibleLines } from '../visible';
import { Icon } from './Icon';

const ICONS = { ok: 'check', warn: 'alert', bad: 'cross' } as const;
const TOASTS_MAX = 4;
const CONFIRMATION_MS = 5000;

interface Toast {
  id: number;
  message: string;
  tone: keyof typeof ICONS;
  subject: unknown;
}

const toasts = createStore<Toast[]>([]);
let lastId = 0;

function dismiss(id: number): void {
  toasts.set(toasts.get().filter((shown) => shown.id !== id));
}

/** Removes the toasts about a subject. */
export function dismissToasts(subject: unknown): void {
  toasts.set(toasts.get().filter((shown) => shown.subject !== subject));
}

/**
 * Reports the outcome of an action. A confirmation disappears by itself, and anything else stays until it is dismissed
 * or a toast about the same subject replaces it. The message is not capitalised, because it may start with a name.
 */
export function toast(message: string, tone: Toast['tone'] = 'ok', subject: unknown = Symbol()): void {
  const id = ++lastId;
  dismissToasts(subject);
  toasts.set([...toasts.get(), { id, message, tone, subject }].slice(-TOASTS_MAX));
  if (tone === 'ok') setTimeout(() => dismiss(id), CONFIRMATION_MS);
}

export function Toasts() {
  return (
    <div class="toasts" role="status" aria-atomic="false">
      {useStore(toasts).map(({ id, message, tone }) => (
        <div key={id} class="toast">
          <Icon name={ICONS[tone]} class={tone} />
          <p>{visibleLines(message)}</p>
          <button type="button" class="btn icon quiet tiny" aria-label="Dismiss" onClick={() => dismiss(id)}>
            <Icon name="close" />
          </button>
        </div>
      ))}
    </div>
  );
}
