/** The worker allows 1,024 bytes, and a UTF-16 code unit takes at most three. */
const NOTE_LENGTH_MAX = 340;

/** Asks for the reason for a change, which is recorded in the history. */
export function NoteInput({ value, onInput }: { value: string; onInput(value: string): void }) {
  return (
    <label class="input">
      <input
        aria-label="Note for the history"
        placeholder="Note for the history (optional)"
        maxLength={NOTE_LENGTH_MAX}
        autocomplete="off"
        value={value}
        onInput={(event) => onInput(event.currentTarget.value)}
      />
    </label>
  );
}
