import './sign-in.css';
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { ApiError, errorMessage } from '../api/client';
import type { OidcView, WhoAmI } from '../api/types';
import { Button, ErrorMessage, Segmented } from '../components';
import { passwordCredentials, tokenCredentials } from './credentials';
import { startOidcSignIn } from './oidc';
import { type Session, showSignIn, signIn, signOut, useSession } from './session';

type FormMethod = 'password' | 'token';

const FORM_METHODS = [
  { value: 'password', label: 'Password' },
  { value: 'token', label: 'Token' },
] as const;

const REJECTIONS: Record<FormMethod, string> = {
  password: 'The user name or password is wrong.',
  token: 'The worker does not accept this token.',
};

function failureText(error: unknown, method: FormMethod): string {
  if (!(error instanceof ApiError && error.status === 401)) return errorMessage(error);
  // The worker explains what is wrong with a token from the identity provider.
  const isExplained = method === 'token' && error.message !== 'invalid token';
  return isExplained ? error.message : REJECTIONS[method];
}

function Field({ label, name, autocomplete }: { label: string; name: string; autocomplete: string }) {
  const type = name === 'user' ? { type: 'text' as const } : { type: 'password' as const };
  return (
    <label>
      <span class="label">{label}</span>
      <span class="input">
        <input {...type} name={name} autocomplete={autocomplete} autocapitalize="off" spellcheck={false} required />
      </span>
    </label>
  );
}

function focusFirstInput(container: HTMLElement | null): void {
  container?.querySelector('input')?.focus();
}

function CredentialsForm({
  method,
  primary,
  onFailure,
}: {
  method: FormMethod;
  primary: boolean;
  onFailure(message: string | null): void;
}) {
  const form = useRef<HTMLFormElement>(null);
  const [busy, setBusy] = useState(false);
  useLayoutEffect(() => focusFirstInput(form.current), []);

  async function submit(event: SubmitEvent) {
    event.preventDefault();
    const values = new FormData(event.currentTarget as HTMLFormElement);
    const value = (name: string) => String(values.get(name));
    setBusy(true);
    onFailure(null);
    try {
      await signIn(
        method === 'token'
          ? tokenCredentials(value('token').trim())
          : passwordCredentials(value('user'), value('password')),
      );
    } catch (error) {
      onFailure(failureText(error, method));
    }
    setBusy(false);
  }

  return (
    <form ref={form} class="stack" method="post" onSubmit={submit}>
      {method === 'password' && <Field label="User name" name="user" autocomplete="username" />}
      {method === 'password' && <Field label="Password" name="password" autocomplete="current-password" />}
      {method === 'token' && <Field label="Token" name="token" autocomplete="off" />}
      <Button type="submit" variant={primary ? 'primary' : undefined} busy={busy}>
        Sign in
      </Button>
    </form>
  );
}

function SingleSignOn({ provider, onFailure }: { provider: OidcView; onFailure(message: string | null): void }) {
  const [busy, setBusy] = useState(false);

  async function start() {
    setBusy(true);
    onFailure(null);
    await startOidcSignIn(provider).catch((error) => onFailure(errorMessage(error)));
    setBusy(false);
  }

  return (
    <Button variant="primary" icon="lock" busy={busy} onClick={start}>
      Continue with single sign-on
    </Button>
  );
}

function Methods({ identity }: { identity: WhoAmI }) {
  const [failure, setFailure] = useState(useSession().failure);
  const [chosen, setChosen] = useState<FormMethod>();
  const provider = identity.oidc?.client_id ? identity.oidc : undefined;
  const accepts = (method: FormMethod) =>
    // Without a client ID, the user can still paste a token that was obtained elsewhere.
    identity.sign_in_methods.includes(method) || (method === 'token' && identity.oidc !== undefined && !provider);
  const options = FORM_METHODS.filter((option) => accepts(option.value));
  const method = chosen ?? options[0]?.value;
  return (
    <>
      {provider && <SingleSignOn provider={provider} onFailure={setFailure} />}
      {provider && method && <p class="sign-in-or">or</p>}
      {method && options.length > 1 && (
        <Segmented label="Sign-in method" value={method} options={options} onChange={setChosen} />
      )}
      {method && <CredentialsForm key={method} method={method} primary={!provider} onFailure={setFailure} />}
      {!provider && !method && (
        <p class="muted">
          This worker accepts only client certificates. Install one in your browser, and reload the page.
        </p>
      )}
      <ErrorMessage message={failure} />
    </>
  );
}

function wording({ user, prompt, identity }: Session): [title: string, text: string] {
  if (prompt === 'expired') return ['Your session has expired', 'Sign in again to continue where you were.'];
  if (prompt === 'requested' || !user) return ['Sign in to connect-node', location.host];
  const problem = identity?.groups_problem;
  const remedy = problem ? `, and ${problem}.` : '. An administrator can grant it in the access file.';
  return ['You have no access', `${user} needs at least the role view${remedy}`];
}

export function SignIn({ identity }: { identity: WhoAmI }) {
  const session = useSession();
  const [title, text] = wording(session);
  const page = useRef<HTMLElement>(null);
  // A modal dialog of the view behind this page would block it, even though that view is hidden.
  useLayoutEffect(() => {
    for (const dialog of document.querySelectorAll('dialog')) dialog.close();

    // The form could not take the focus while such a dialog was open.
    focusFirstInput(page.current);
  }, []);
  const lacksRole = session.user !== null && session.prompt === null;
  return (
    <main ref={page} class="sign-in">
      <img src="icon.svg" width={40} height={40} alt="" />
      <h1>{title}</h1>
      <p class="muted">{text}</p>
      <div class="card stack">
        {lacksRole ? <Button onClick={signOut}>Sign out</Button> : <Methods identity={identity} />}
      </div>
      {session.prompt === 'requested' && session.can('view') && (
        <Button variant="quiet" onClick={() => showSignIn(false)}>
          Continue without signing in
        </Button>
      )}
    </main>
  );
}
