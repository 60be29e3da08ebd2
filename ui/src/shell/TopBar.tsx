import { useCluster } from '../cluster/cluster';
import { Button, Icon, Menu, Tag } from '../components';
import { href, type Route } from '../router';
import { showSignIn, signOut, useSession } from '../session/session';
import { visible } from '../visible';
import { switchTheme } from './theme';

const SECTIONS: { label: string; href: string; views: Route['view'][] }[] = [
  {
    label: 'Connectors',
    href: href.overview(),
    views: ['overview', 'connector', 'edit', 'create', 'replicate', 'copy'],
  },
  { label: 'Workers', href: href.workers(), views: ['workers'] },
  { label: 'Activity', href: href.activity(), views: ['activity'] },
  { label: 'Plugins', href: href.plugins(), views: ['plugins'] },
];

export function Brand() {
  return (
    <a class="row brand" href={href.overview()}>
      <img src="icon.svg" width={22} height={22} alt="" />
      <span>connect-node</span>
    </a>
  );
}

function LiveIndicator() {
  const { overview, error } = useCluster();
  const [tone, label] = error
    ? ['bad', 'Offline']
    : !overview
      ? ['muted', 'Connecting']
      : overview.kafka_outage
        ? ['warn', 'No Kafka']
        : ['ok', 'Live'];
  return (
    <span class="live" title={overview && `Served by ${overview.worker_id}`}>
      <span class={`dot ${tone}`} />
      {label}
    </span>
  );
}

function Account() {
  const { user, role, identity } = useSession();
  if (!user) {
    const canSignIn = identity?.sign_in_methods.some((method) => method !== 'certificate');
    return canSignIn ? <Button onClick={() => showSignIn(true)}>Sign in</Button> : null;
  }
  const name = (
    <>
      <b class="clip">{visible(user)}</b> <Tag>{role}</Tag>
    </>
  );
  // The browser decides when it presents a certificate.
  if (identity?.method === 'certificate') return <span class="row account">{name}</span>;
  return (
    <Menu label="Account" class="quiet account" items={[{ label: 'Sign out', icon: 'lock', onSelect: signOut }]}>
      {name}
    </Menu>
  );
}

interface TopBarProps {
  route: Route;
  onSearch(): void;
  onSkip(): void;
}

export function TopBar({ route, onSearch, onSkip }: TopBarProps) {
  const { overview } = useCluster();
  return (
    <header class="top">
      <Button class="skip" onClick={onSkip}>
        Skip to the content
      </Button>
      <Brand />
      {overview && <span class="cluster-name clip">{overview.cluster}</span>}
      <nav aria-label="Main">
        {SECTIONS.map((section) => (
          <a
            key={section.href}
            href={section.href}
            aria-current={section.views.includes(route.view) ? 'page' : undefined}
          >
            {section.label}
          </a>
        ))}
      </nav>
      <button type="button" class="btn jump" aria-keyshortcuts="Control+K Meta+K" onClick={onSearch}>
        <Icon name="search" />
        <span>Go to a connector</span>
        <kbd class="push">{navigator.userAgent.includes('Mac') ? '⌘ K' : 'Ctrl K'}</kbd>
      </button>
      <LiveIndicator />
      <Button variant="quiet" icon="theme" label="Switch between light and dark" onClick={switchTheme} />
      <Account />
    </header>
  );
}
