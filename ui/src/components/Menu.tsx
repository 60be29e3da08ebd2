import type { ComponentChildren } from 'preact';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { useCluster } from '../cluster/cluster';
import { classes } from './classes';
import { Icon, type IconName } from './Icon';

export interface MenuItem {
  label: string;
  icon?: IconName;
  danger?: boolean;
  /** The item changes something, so it is disabled while the cluster cannot accept changes. */
  write?: boolean;
  /** Set on all items of a menu that selects one of several options. */
  checked?: boolean;
  href?: string;
  onSelect?(): void;
}

interface MenuProps {
  label: string;
  icon?: IconName;
  iconOnly?: boolean;
  small?: boolean;
  class?: string;
  items: readonly MenuItem[];
  /** Replaces the label on the button. */
  children?: ComponentChildren;
}

const GAP = 4;

/** Places the list below the button, or above it if there is no room. Fixed positioning escapes a card's clipping. */
function place(list: HTMLElement, button: HTMLElement): void {
  const anchor = button.getBoundingClientRect();
  const below = anchor.bottom + GAP;
  const top = below + list.offsetHeight > innerHeight ? anchor.top - GAP - list.offsetHeight : below;
  list.style.top = `${Math.max(top, GAP)}px`;
  list.style.left = `${Math.max(anchor.right - list.offsetWidth, GAP)}px`;
}

function MenuList({
  label,
  items,
  button,
  close,
}: Pick<MenuProps, 'label' | 'items'> & { button: HTMLElement; close(): void }) {
  const list = useRef<HTMLDivElement>(null);
  const { writesDisabled } = useCluster();
  const focusAt = (position: (current: number) => number) => {
    const buttons = [...(list.current?.querySelectorAll('button') ?? [])];
    const current = buttons.indexOf(document.activeElement as HTMLButtonElement);
    buttons.at(position(current) % buttons.length)?.focus({ preventScroll: true });
  };

  useLayoutEffect(() => {
    const follow = () => list.current && place(list.current, button);
    const closeIfOutside = (event: Event) => button.parentElement?.contains(event.target as Node) || close();
    const listeners = new AbortController();
    addEventListener('scroll', follow, { signal: listeners.signal, capture: true });
    addEventListener('resize', follow, { signal: listeners.signal });
    addEventListener('pointerdown', closeIfOutside, { signal: listeners.signal });
    follow();
    focusAt(() => 0);
    return () => listeners.abort();
  }, []);

  function onKeyDown(event: KeyboardEvent) {
    if (event.key === 'ArrowDown') focusAt((current) => current + 1);
    else if (event.key === 'ArrowUp') focusAt((current) => current - 1);
    else if (event.key === 'Home') focusAt(() => 0);
    else if (event.key === 'End') focusAt(() => -1);
    else if (event.key === 'Escape' || event.key === 'Tab') close();
    else return;
    if (event.key !== 'Tab') event.preventDefault();
  }

  function select(item: MenuItem) {
    if (item.write && writesDisabled) return;
    close();
    if (item.href) location.assign(item.href);
    item.onSelect?.();
  }

  return (
    <div ref={list} class="menu" role="menu" aria-label={label} onKeyDown={onKeyDown}>
      {items.map((item) => (
        <button
          key={item.label}
          type="button"
          tabIndex={-1}
          {...(item.checked === undefined
            ? { role: 'menuitem' }
            : { role: 'menuitemradio', 'aria-checked': item.checked })}
          aria-disabled={Boolean(item.write && writesDisabled)}
          title={(item.write && writesDisabled) || undefined}
          class={classes(item.danger && 'bad')}
          onClick={() => select(item)}
        >
          {item.icon && <Icon name={item.icon} />}
          {item.label}
          {item.checked && <Icon name="tick" class="push accent" />}
        </button>
      ))}
    </div>
  );
}

export function Menu({ label, icon, iconOnly, small, class: extra, items, children }: MenuProps) {
  const button = useRef<HTMLButtonElement>(null);
  const [open, setOpen] = useState(false);
  function close() {
    setOpen(false);
    button.current?.focus({ preventScroll: true });
  }
  return (
    <div class="menu-anchor">
      <button
        ref={button}
        type="button"
        class={classes('btn', small && 'small', iconOnly && 'icon', extra)}
        aria-label={iconOnly ? label : undefined}
        aria-haspopup="menu"
        aria-expanded={open}
        onClick={() => setOpen(!open)}
      >
        {(icon || iconOnly) && <Icon name={icon ?? 'more'} />}
        {!iconOnly && (children ?? label)}
        {!iconOnly && <Icon name="down" />}
      </button>
      {open && button.current && <MenuList label={label} items={items} button={button.current} close={close} />}
    </div>
  );
}
