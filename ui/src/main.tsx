import './styles/index.css';
import { render } from 'preact';
import { pollingAllowed } from './api/poller';
import { startRouter } from './router';
import { restoreSession, session } from './session/session';
import { App } from './shell/App';
import { startTheme } from './shell/theme';

function updatePolling(): void {
  pollingAllowed.set(!document.hidden && session.get().prompt === null);
}

startTheme();
document.addEventListener('visibilitychange', updatePolling);
session.subscribe(updatePolling);
updatePolling();
await restoreSession();
startRouter();
render(<App />, document.getElementById('app') as HTMLElement);
