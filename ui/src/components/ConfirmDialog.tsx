import type { ComponentChildren } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { errorMessage } from '../api/client';
import { useLoad } from '../api/hooks';
import { sentence } from '../format';
import { Button } from './Button';
import { Dialog } from './Dialog';
import { type Effect, Effects } from './Effects';
import { NoteInput } from './NoteInput';
import { ErrorMessage, Loading } from './States';
import { toast } from './Toasts';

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
  const isOpen = useRef(true);
  useEffect(
    () => () => {
      isOpen.current = false;
    },
    [],
  );

  async function confirm() {
    setBusy(true);
    setFailure(undefined);
    try {
      await props.onConfirm(note.trim());
      if (isOpen.current) onClose();
    } catch (error) {
      // Closing the dialog does not take back a request that has been sent.
      if (!isOpen.current) toast(sentence(errorMessage(error)), 'bad');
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
      {props.withNote && <NoteInput value={note} onInput={setNote} />}
      <ErrorMessage message={failure ?? previewed.error?.message} />
    </Dialog>
  );
}
