/** Returns the time that a `TimeInput` holds, or `undefined` while it is incomplete. */
export function timeOf(value: string): number | undefined {
  const time = new Date(value).getTime();
  return Number.isNaN(time) ? undefined : Math.max(0, time);
}

/** Returns the value for a `TimeInput`, which is in the browser's time zone. */
export function timeValue(timeMs: number): string {
  return new Date(timeMs - new Date(timeMs).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);
}

export function TimeInput({ label, value, onInput }: { label: string; value: string; onInput(value: string): void }) {
  return (
    <label>
      <span class="label">
        {label}
        <code>{Intl.DateTimeFormat().resolvedOptions().timeZone}</code>
      </span>
      <span class="input">
        <input type="datetime-local" step={1} value={value} onInput={(event) => onInput(event.currentTarget.value)} />
      </span>
    </label>
  );
}
