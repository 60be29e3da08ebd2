import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Page } from 'playwright-core';
import { Cluster } from '../support/cluster';
import { expire } from '../support/expire';
import { AUDIENCE, CLIENT_ID, Issuer } from '../support/issuer';
import { Tab } from '../support/tab';
import { browserTest } from '../support/test';
import { CI_TOKEN, passwordOf } from '../support/users';

const account = (page: Page, name: string) => page.getByRole('banner').getByRole('button', { name });

async function enterPassword(page: Page, user: string, password: string): Promise<void> {
  await page.getByLabel('User name').fill(user);
  await page.getByLabel('Password', { exact: true }).fill(password);
  await page.keyboard.press('Enter');
}

browserTest('users sign in with a password or a token, and sign out', { user: null }, async ({ tab, page }) => {
  tab.allowStatus(401);
  await tab.open('#/plugins');
  await enterPassword(page, 'viewer', 'wröng');
  await page.getByRole('alert').getByText('The user name or password is wrong.').waitFor();
  await tab.screenshot('sign in');
  await tab.assertAccessible();
  await enterPassword(page, 'viewer', passwordOf('viewer'));
  await account(page, 'viewer view').waitFor();
  await page.reload();
  await page.getByRole('table', { name: 'Plugins' }).waitFor();
  assert.equal(await page.getByRole('link', { name: /New connector/ }).count(), 0);
  assert.deepEqual(await page.evaluate(() => [localStorage.length, document.cookie, location.search]), [0, '', '']);

  await account(page, 'viewer view').click();
  await page.getByRole('menuitem', { name: 'Sign out' }).click();
  await page.getByRole('button', { name: 'Token' }).click();
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);
  await page.getByLabel('Token').fill(` ${CI_TOKEN} `);
  await page.keyboard.press('Enter');
  await account(page, 'ci edit').waitFor();
});

browserTest('each sign-in form has the focus as soon as it is shown', { user: null }, async ({ tab, page }) => {
  await page.addInitScript(() => {
    const seen = new WeakSet<Element>();

    new MutationObserver(() => {
      const form = document.querySelector('form');
      if (!form || seen.has(form)) return;

      seen.add(form);
      if (document.activeElement instanceof HTMLInputElement) document.activeElement.value = 'typed at once';
    }).observe(document, { childList: true, subtree: true });
  });

  await tab.open();

  assert.equal(await page.getByLabel('User name').inputValue(), 'typed at once');

  await page.getByRole('button', { name: 'Token' }).click();

  assert.equal(await page.getByLabel('Token').inputValue(), 'typed at once');
});

browserTest('an expired session asks again, and keeps what was typed', { user: null }, async ({ tab, page }) => {
  tab.allowStatus(401);
  await tab.open('#/workers');
  await enterPassword(page, 'ops', passwordOf('ops'));
  await page.getByLabel('Logger', { exact: true }).fill('half typed');
  await page.getByRole('button', { name: 'Go to a connector' }).click();
  await page.getByRole('dialog').waitFor();
  await expire(page, `Basic ${btoa('ops:changed')}`);
  await page.getByRole('heading', { name: 'Your session has expired' }).waitFor();
  assert.ok(await page.getByRole('heading', { name: 'Workers' }).isHidden());
  await page.unrouteAll();
  await page.getByLabel('User name').and(page.locator(':focus')).waitFor();
  await enterPassword(page, 'ops', passwordOf('ops'));
  await page.getByText('Live', { exact: true }).waitFor();
  assert.equal(await page.getByLabel('Logger', { exact: true }).inputValue(), 'half typed');
});

test('users sign in through OpenID Connect, and their token is renewed', async (context) => {
  const issuer = await Issuer.start();
  context.after(() => issuer.close());
  const settings = {
    'access.oidc.issuer': issuer.url,
    'access.oidc.audience': AUDIENCE,
    'access.oidc.client.id': CLIENT_ID,
  };
  const cluster = await Cluster.start({ roles: true, grants: { 'group.shop': 'operate *' }, settings });
  context.after(() => cluster.stop());
  const tab = await Tab.create(cluster, { user: null });
  context.after(() => tab.close());
  const { page } = tab;
  tab.allow(new RegExp(`^request to ${issuer.url}/`));
  tab.allowStatus(400, 401);

  await tab.open('#/activity?kind=changes');
  issuer.refusal = 'the account is locked';
  const start = page.getByRole('button', { name: 'Continue with single sign-on' });
  await start.click();
  await page.getByRole('alert').getByText('the account is locked').waitFor();
  await tab.screenshot('sign in oidc');
  await start.click();
  await account(page, 'oidc-user operate').waitFor();
  assert.equal(page.url(), `${cluster.pageUrl}#/activity?kind=changes`);

  const expired = `Bearer ${issuer.token(AUDIENCE, -3600)}`;
  await expire(page, expired);
  await page.waitForResponse((response) => response.url().endsWith('/whoami') && response.ok());
  await page.waitForResponse((response) => response.url().includes('/overview') && response.ok());
  assert.deepEqual(issuer.grants, ['authorization_code', 'refresh_token']);

  issuer.refreshTokens.clear();
  await expire(page, expired);
  await page.getByRole('heading', { name: 'Your session has expired' }).waitFor();
  assert.deepEqual(tab.unexpectedProblems(), []);
});
