import type { ComponentChildren } from 'preact';
import { Icon, type IconName } from './Icon';

const KINDS = {
  ok: { icon: 'check', tone: 'ok' },
  info: { icon: 'info', tone: 'muted' },
  warn: { icon: 'alert', tone: 'warn' },
  bad: { icon: 'cross', tone: 'bad' },
} as const;

/** One consequence of an action. */
export interface Effect {
  kind: keyof typeof KINDS;
  icon?: IconName;
  text: ComponentChildren;
}

export function Effects({ effects }: { effects: readonly Effect[] }) {
  return (
    <ul class="effects">
      {effects.map(({ kind, icon, text }, index) => (
        <li key={index}>
          <Icon name={icon ?? KINDS[kind].icon} class={KINDS[kind].tone} />
          <span>{text}</span>
        </li>
      ))}
    </ul>
  );
}
