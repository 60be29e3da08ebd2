// The building blocks of a view.

import { type ComponentChildren, Fragment } from 'preact';
import { useId } from 'preact/hooks';
import { visible } from '../visible';
import { classes } from './classes';
import { Icon, type IconName } from './Icon';

interface CardProps {
  title?: ComponentChildren;
  subtitle?: ComponentChildren;
  actions?: ComponentChildren;
  footer?: ComponentChildren;
  class?: string;
  children?: ComponentChildren;
}

export function Card({ title, subtitle, actions, footer, class: extra, children }: CardProps) {
  const id = useId();
  return (
    <section class={classes('card', extra)} aria-labelledby={title ? id : undefined}>
      {(title || actions) && (
        <div class="head">
          {title && <h2 id={id}>{title}</h2>}
          {subtitle && <span class="muted">{subtitle}</span>}
          {actions && <div class="row wrap push">{actions}</div>}
        </div>
      )}
      {children}
      {footer && <div class="foot">{footer}</div>}
    </section>
  );
}

interface PageHeaderProps {
  title: string;
  crumbs?: { label: string; href: string }[];
  actions?: ComponentChildren;
  /** Shown beside the title. */
  children?: ComponentChildren;
}

export function PageHeader({ title, crumbs, actions, children }: PageHeaderProps) {
  return (
    <div class="page-header">
      <div>
        {crumbs && (
          <p class="crumbs">
            {crumbs.map((crumb) => (
              <Fragment key={crumb.href}>
                <a href={crumb.href}>{visible(crumb.label)}</a>
                {' / '}
              </Fragment>
            ))}
          </p>
        )}
        <div class="page-title">
          <h1>{visible(title)}</h1>
          {children}
        </div>
      </div>
      {actions && <div class="row wrap">{actions}</div>}
    </div>
  );
}

interface TabsProps {
  label: string;
  tabs: { label: string; href: string; current: boolean; badge?: ComponentChildren }[];
}

export function Tabs({ label, tabs }: TabsProps) {
  return (
    <nav class="tabs" aria-label={label}>
      {tabs.map((tab) => (
        <a key={tab.href} href={tab.href} aria-current={tab.current ? 'page' : undefined}>
          {tab.label}
          {tab.badge}
        </a>
      ))}
    </nav>
  );
}

const BANNER_ICONS = { ok: 'check', bad: 'cross', warn: 'alert', accent: 'info', muted: 'info' } as const;

interface BannerProps {
  tone: keyof typeof BANNER_ICONS;
  icon?: IconName;
  title: ComponentChildren;
  actions?: ComponentChildren;
  children?: ComponentChildren;
}

export function Banner({ tone, icon, title, actions, children }: BannerProps) {
  return (
    <div class={`banner banner-${tone}`}>
      <Icon name={icon ?? BANNER_ICONS[tone]} class={tone} />
      <div class="banner-text">
        <b>{title}</b>
        {children && <div class="muted">{children}</div>}
      </div>
      {actions && <div class="row wrap">{actions}</div>}
    </div>
  );
}
