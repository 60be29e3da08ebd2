import type { ComponentChildren } from 'preact';
import { useId, useLayoutEffect, useRef } from 'preact/hooks';
import { visible } from '../visible';
import { Button } from './Button';
import { classes } from './classes';

/** Opens a `<dialog>` as a modal while the component is mounted, and then returns the focus to where it was. */
export function useModal() {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const opener = document.activeElement;
    const element = dialog.current;
    element?.showModal();
    return () => {
      element?.close();
      if (opener instanceof HTMLElement) opener.focus();
    };
  }, []);
  return dialog;
}

interface DialogProps {
  title: string;
  onClose(): void;
  footer?: ComponentChildren;
  wide?: boolean;
  children: ComponentChildren;
}

/** A modal dialog. It is open as long as it is rendered. */
export function Dialog({ title, onClose, footer, wide, children }: DialogProps) {
  const dialog = useModal();
  const id = useId();
  // Unmounting also fires `close`, which must not close a dialog that replaces this one.
  const onDismissed = (event: Event) => (event.target as Element).isConnected && onClose();
  return (
    <dialog ref={dialog} class={classes('dialog', wide && 'dialog-wide')} aria-labelledby={id} onClose={onDismissed}>
      <div class="head">
        <h2 id={id}>{visible(title)}</h2>
        <Button variant="quiet" icon="close" label="Close" class="push" onClick={onClose} />
      </div>
      <div class="dialog-body">{children}</div>
      {footer && <div class="dialog-footer">{footer}</div>}
    </dialog>
  );
}
