import assert from 'node:assert/strict';
import type { Page } from 'playwright-core';
import { INJECTED, markup, prepareViews, SECRETS, type View, visit } from '../support/every-view';
import { control, waitUntilValid } from '../support/form';
import type { Tab } from '../support/tab';
import { browserTest } from '../support/test';

const WRITE_VERBS =
  /^(new|create|add|edit|save|duplicate|delete|remove|pause|resume|stop|restart|roll back|restore|replay|reset|move|change|skip the|evict|set|more actions)\b/i;

/** Returns the names of the controls that change something, including disabled ones. */
async function writeControls(page: Page): Promise<string[]> {
  // A selection reveals the bulk actions.
  for (const box of await page.getByRole('checkbox', { name: 'Select all' }).all()) await box.check();
  const names = await page
    .getByRole('main')
    .locator('button, a.btn, [role^=menuitem]')
    .evaluateAll((controls) => controls.map((each) => each.ariaLabel ?? each.textContent ?? ''));
  return names.filter((name) => WRITE_VERBS.test(name.trim()));
}

async function assertInertAndAccessible(tab: Tab, name: string): Promise<void> {
  assert.equal(await tab.page.locator(INJECTED).count(), 0, `markup was interpreted in the view ${name}`);
  await tab.screenshot(`view ${name}`);
  // axe takes seconds per view. In a quick run, the tests of the overview and the form still call it.
  if (process.env.UI_TESTS === 'full') await tab.assertAccessible();
}

function fragmentOf(views: View[], name: string): string {
  return views.find((view) => view.name === name)?.fragment ?? assert.fail(`there is no view ${name}`);
}

browserTest('every view shows markup as text and is accessible', async ({ tab, page, cluster }) => {
  const views = await prepareViews(cluster, 'markup');
  const traffic = tab.recordTraffic();
  const policy = (await page.goto(cluster.pageUrl))?.headers()['content-security-policy'] ?? '';
  assert.match(policy, /^default-src 'self'(;|$)/);
  assert.doesNotMatch(policy, /unsafe-|script-src|style-src/);

  for (const view of views) {
    await visit(tab, view.fragment, [...view.shows, ...(view.records ?? [])]);
    await assertInertAndAccessible(tab, view.name);
    // This also shows that the test of the viewer would notice these controls.
    assert.equal((await writeControls(page)).length > 0, view.hasWriteControls, view.name);
  }

  const failed = fragmentOf(views, 'failed connector');
  await visit(tab, failed, []);
  await page.getByRole('button', { name: 'Show trace' }).click();
  await page.getByRole('group', { name: 'Trace' }).getByText(markup('trace')).waitFor();
  await assertInertAndAccessible(tab, 'trace');
  await page.keyboard.press('Escape');

  await visit(tab, '#/new', ['Datagen source']);
  await assertInertAndAccessible(tab, 'plugin picker');
  await visit(tab, `${failed}/edit`, [markup('key')]);
  await waitUntilValid(page);
  await page.getByRole('button', { name: 'Run', exact: true }).click();
  await page.getByRole('group', { name: 'After converter' }).getByText('injected>field</b>').waitFor();
  await control(page, 'tasks.max').fill(markup('error'));
  await page.getByRole('button', { name: 'Fix 1 error to save' }).waitFor();
  await assertInertAndAccessible(tab, 'form');

  // The page does not fetch secrets, even for a user who may read them.
  const received = await traffic();
  assert.deepEqual(
    SECRETS.filter((secret) => received.includes(secret)),
    [],
  );
});

browserTest('a viewer sees no secret, record or write control', { user: 'viewer' }, async ({ tab, page, cluster }) => {
  const views = await prepareViews(cluster, 'viewer');
  const traffic = tab.recordTraffic();
  const methods = new Set<string>();
  page.on('request', (request) => methods.add(request.method()));
  const forms = ['#/new', '#/replicate', '#/new?class=DatagenSource', `${fragmentOf(views, 'failed connector')}/edit`];
  await tab.open();

  for (const { fragment, shows } of [...views, ...forms.map((fragment) => ({ fragment, shows: ['Not allowed'] }))]) {
    await visit(tab, fragment, shows);
    assert.deepEqual(await writeControls(page), [], fragment);
  }

  const received = await traffic();
  assert.ok(received.includes('"connection.password":"[hidden]"'), 'the traffic should have been recorded');
  assert.deepEqual(
    [...SECRETS, 'injected>record'].filter((secret) => received.includes(secret)),
    [],
  );
  assert.deepEqual([...methods], ['GET']);
});
