import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { errorMessage } from '../api/client';
import { useLoad } from '../api/hooks';
import { Button } from './Button';
import { Dialog } from './Dialog';
import { type Effect, Effects } from './Effects';
import { ErrorMessage, Loading } from './States';

interface ConfirmDialogProps {
  title: string;
  confirmLabel: string;
  danger?: boolean;
  wide?: boolean;
  /** Makes a dry run. The action cannot be confirmed until it has succeeded. */
  preview?: (signal: AbortSignal) => Promise<Effect[]>;
  /** The effects that are known without a dry run. */
  effects?: readonly Effect[];
  /** Asks for a note for the history. */
  withNote?: boolean;
  disabled?: boolean;
  /** Carries out the action. The dialog closes if it succeeds, and shows the error otherwise. */
  onConfirm(note: string): Promise<unknown>;
  onClose(): void;
  children?: ComponentChildren;
}

/** Shows what an action will do, and asks for confirmation. */
export function ConfirmDialog(props: ConfirmDialogProps) {
  const { preview, onClose } = props;
  const previewed = useLoad(async (signal) => preview?.(signal), [], { enabled: preview !== undefined });
  const [note, setNote] = useState('');
  const [busy, setBusy] = useState(false);
  const [failure, setFailure] = useState<string>();
  const effects = [...(previewed.data ?? []), ...(props.effects ?? [])];
  const unchecked = preview !== undefined && previewed.data === undefined;

  async function confirm() {
    setBusy(true);
    setFailure(undefined);
    try {
      await props.onConfirm(note.trim());
      onClose();
    } catch (error) {
      setFailure(errorMessage(error));
      setBusy(false);
    }
  }

  const footer = (
    <>
      <Button onClick={onClose}>Cancel</Button>
      <Button
        variant={props.danger ? 'danger' : 'primary'}
        write
        busy={busy}
        disabled={props.disabled || unchecked}
        onClick={confirm}
      >
        {props.confirmLabel}
      </Button>
    </>
  );
  return (
    <Dialog title={props.title} wide={props.wide} onClose={onClose} footer={footer}>
      {unchecked && !previewed.error && <Loading rows={2} />}
      {effects.length > 0 && <Effects effects={effects} />}
      {props.children}
      {props.withNote && (
        <label class="input">
          <input
            aria-label="Note for the history"
            placeholder="Note for the history (optional)"
            maxLength={300}
            value={note}
            onInput={(event) => setNote(event.currentTarget.value)}
          />
        </label>
      )}
      <ErrorMessage message={failure ?? previewed.error?.message} />
    </Dialog>
  );
}
