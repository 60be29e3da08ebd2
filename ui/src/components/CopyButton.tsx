import { Button } from './Button';
import { toast } from './Toasts';

async function copy(text: string, button: Element): Promise<boolean> {
  if (isSecureContext)
    return navigator.clipboard.writeText(text).then(
      () => true,
      () => false,
    );
  // The clipboard API does not exist on plain HTTP. The field is put beside the button in case a modal dialog is open.
  const field = Object.assign(document.createElement('textarea'), { value: text, className: 'sr' });
  button.after(field);
  field.select();
  const copied = document.execCommand('copy');
  field.remove();
  if (button instanceof HTMLElement) button.focus();
  return copied;
}

export function CopyButton({ text, label }: { text: string; label: string }) {
  async function onClick(event: MouseEvent) {
    if (await copy(text, event.currentTarget as Element)) toast('Copied to the clipboard.');
    else toast('The browser did not allow copying. Select the text and copy it instead.', 'warn');
  }
  return <Button small variant="quiet" icon="copy" label={label} onClick={onClick} />;
}
