import type { ComponentChildren } from 'preact';
import { useCluster } from '../cluster/cluster';
import { classes } from './classes';
import { Icon, type IconName } from './Icon';

interface ButtonProps {
  variant?: 'primary' | 'danger' | 'quiet';
  small?: boolean;
  icon?: IconName;
  /** The accessible name. A button that shows only an icon needs one. */
  label?: string;
  title?: string;
  /** Shows a spinner and ignores clicks. The button keeps the focus. */
  busy?: boolean;
  /** The button changes something, so it is disabled while the cluster cannot accept changes. */
  write?: boolean;
  /** Renders a link. */
  href?: string;
  disabled?: boolean;
  pressed?: boolean;
  type?: 'button' | 'submit';
  class?: string;
  onClick?: (event: MouseEvent) => void;
  children?: ComponentChildren;
}

export function Button(props: ButtonProps) {
  const { variant, small, icon, label, busy, write, href, children, onClick } = props;
  const { writesDisabled } = useCluster();
  const obstacle = write ? writesDisabled : null;
  const disabled = props.disabled || obstacle !== null;
  const shared = {
    class: classes('btn', variant, small && 'small', children === undefined && 'icon', props.class),
    'aria-label': label,
    title: obstacle ?? props.title ?? (children === undefined ? label : undefined),
  };
  const content = (
    <>
      {busy ? <Icon name="spinner" class="spin" /> : icon && <Icon name={icon} />}
      {children}
    </>
  );
  if (href !== undefined && !disabled) {
    return (
      <a {...shared} href={href} onClick={onClick}>
        {content}
      </a>
    );
  }
  return (
    <button
      {...shared}
      type={props.type ?? 'button'}
      disabled={disabled}
      aria-disabled={busy || undefined}
      aria-pressed={props.pressed}
      onClick={busy ? (event) => event.preventDefault() : onClick}
    >
      {content}
    </button>
  );
}
