import './shell.css';
import { usePoll } from '../api/hooks';
import { Card, ErrorState, Loading, Toasts } from '../components';
import { SignIn } from '../session/SignIn';
import { refreshIdentity, useSession } from '../session/session';
import { Shell } from './Shell';
import { Brand } from './TopBar';

const IDENTITY_POLL_MS = 60_000;

/** Shows the sign-in page or the views, depending on what the user may see. */
export function App() {
  const { identity, user, prompt, can } = useSession();
  const { error, reload } = usePoll(refreshIdentity, IDENTITY_POLL_MS, []);
  const signingIn = prompt !== null || !can('view');
  if (!identity) {
    return (
      <>
        <header class="top">
          <Brand />
        </header>
        <main>
          <Card>{error ? <ErrorState error={error} onRetry={reload} /> : <Loading rows={6} />}</Card>
        </main>
      </>
    );
  }
  return (
    <>
      {signingIn && <SignIn identity={identity} />}
      {/* The view stays mounted behind the sign-in page, so that an expired session does not discard a form. */}
      {can('view') && (
        <div key={user} hidden={signingIn}>
          <Shell />
        </div>
      )}
      <Toasts />
    </>
  );
}
