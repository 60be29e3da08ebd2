import assert from 'node:assert/strict';
import type { Page } from 'playwright-core';
import { fileSink, sqliteSink } from '../support/connectors';
import { addStep, choose, control, field, save, saveButton, waitUntilValid } from '../support/form';
import { PHONE } from '../support/tab';
import { browserTest } from '../support/test';

const SECRET = 'correct-horse-battery';
const URL_SECRET = 'staple-in-a-url';
const SECRETS = { 'connection.password': SECRET, 'audit.url': `https://ann:${URL_SECRET}@127.0.0.1/a` };

function showView(page: Page, name: string): Promise<void> {
  return page.getByRole('group', { name: 'View' }).getByRole('button', { name }).click();
}

browserTest(
  'secrets survive an edit in every view, and never reach the browser',
  async ({ tab, page, api, cluster }) => {
    await api.produce('form-secrets', ['{"schema": {"type": "string"}, "payload": "a"}']);
    await api.put('form-secrets', { ...sqliteSink('form-secrets', cluster.file('secrets.db')), ...SECRETS, old: 'x' });
    const { old: _, ...kept } = await api.config('form-secrets');
    const traffic = tab.recordTraffic();
    await tab.open('#/connectors/form-secrets/edit');

    // Typing a secret and deleting it again keeps the stored one.
    await control(page, 'connection.password').fill('typed');
    await control(page, 'connection.password').fill('');
    await control(page, 'audit.url').fill('https://ann:[hidden]@127.0.0.1/b');
    await field(page, 'audit.url').getByText('Replace [hidden] with the secret').waitFor();
    await page.getByRole('button', { name: 'Undo audit.url' }).click();

    await page.getByRole('searchbox', { name: 'Find a setting' }).fill('batch.size');
    await control(page, 'batch.size').fill('2k');
    await field(page, 'batch.size').getByText('is not a 32-bit integer').waitFor();
    assert.ok(await saveButton(page).isDisabled());

    await showView(page, 'JSON');
    const json = page.getByLabel('Configuration as JSON');
    const valid = (await json.inputValue()).replace('"2k"', '2000').replace('"old": "x"', '"new": "y"');
    await json.fill(valid.replace('"auto.create": "true",', '"auto.create": "true"'));
    await page.getByText('Line 5: Expected a comma').waitFor();
    assert.ok(await saveButton(page).isDisabled());
    await json.fill(valid);
    await showView(page, 'Properties');
    const properties = page.getByLabel('Configuration as Properties');
    await properties.fill(`${await properties.inputValue()}errors.tolerence=all\n`);
    await page.getByText('did you mean `errors.tolerance`?').waitFor();
    await tab.assertAccessible();

    await page.getByRole('button', { name: 'Run', exact: true }).click();
    await page.getByText('1 of 1 recent record passed').waitFor();
    await page.getByLabel('Note for the history').fill('Größere Batches');
    await save(page, 'form-secrets');

    const changes = { 'batch.size': '2000', new: 'y', 'errors.tolerence': 'all' };
    assert.deepEqual(await api.config('form-secrets'), { ...kept, ...changes });
    const history = await api.get<{ entries: { note: string }[] }>('/connectors/form-secrets/history?action=changed');
    assert.equal(history.entries[0]?.note, 'Größere Batches');
    const sent = await traffic();
    assert.ok(sent.includes('"connection.password":"[hidden]"'), 'the traffic should have been recorded');
    assert.ok(!sent.includes(SECRET) && !sent.includes(URL_SECRET));
  },
);

browserTest(
  'a concurrent change is shown, and the edits of both sides are kept',
  async ({ tab, page, api, cluster }) => {
    tab.allowStatus(412);
    const config = { 'connection.user': 'a', 'table.name.format': 'a', 'batch.size': '1', ...SECRETS };
    await api.put('form-race', { ...sqliteSink('form-race', cluster.file('race.db')), ...config });
    await tab.open('#/connectors/form-race/edit');
    await control(page, 'connection.user').fill('mine');
    await control(page, 'table.name.format').fill('mine');
    await control(page, 'batch.size').fill('2');
    const theirs = { 'table.name.format': 'theirs', 'batch.size': '3', 'connection.password': 'rotated-secret' };
    await api.as('ci').patch('form-race', theirs, 'Rotate the password');
    const between = await api.config('form-race');

    await saveButton(page).click();
    const dialog = page.getByRole('dialog');
    await dialog.getByText(/ci saved version 2 .*Rotate the password/).waitFor();
    await dialog.getByText('table.name.format = theirs').waitFor();
    await dialog.getByText('the secret has changed').waitFor();
    assert.deepEqual(await api.config('form-race'), between);
    await tab.assertAccessible();
    await tab.screenshot('form conflict');
    await dialog.getByRole('group', { name: 'batch.size' }).getByRole('button', { name: 'Take theirs' }).click();
    await dialog.getByRole('button', { name: 'Continue editing' }).click();

    await page.getByText('2 changes to version 2').waitFor();
    await save(page, 'form-race');
    assert.deepEqual(await api.config('form-race'), {
      ...between,
      'connection.user': 'mine',
      'table.name.format': 'mine',
    });
  },
);

browserTest('a copy asks for its secrets, and never replaces a connector', async ({ tab, page, api, cluster }) => {
  tab.allowStatus(409);
  const original = { ...fileSink('form-copy', cluster.file('copy.txt')), 'api.password': SECRET };
  await api.put('form-copy', original);
  await tab.open('#/new?copy=form-copy');
  await page.getByRole('button', { name: 'Fix 1 error to save' }).click();
  await page.locator('[data-setting="api.password"] input:focus').fill('another-secret');
  await control(page, 'name').fill('form-copy');
  await field(page, 'name').getByText('already exists').waitFor();

  // This name is taken only after the form has been opened.
  await control(page, 'name').fill('form-late');
  await api.put('form-late', original);
  await saveButton(page).click();
  await page.getByRole('alert').getByText('already exists').waitFor();
  assert.equal((await api.config('form-late'))['api.password'], SECRET);

  page.once('dialog', (dialog) => dialog.dismiss());
  await Promise.all([page.waitForEvent('dialog'), page.getByRole('link', { name: 'Choose a plugin' }).click()]);
  await control(page, 'name').fill('form-free');
  await save(page, 'form-free');
  assert.deepEqual(await api.config('form-free'), { ...original, name: 'form-free', 'api.password': 'another-secret' });
});

browserTest('validation waits for a whole login, and ignores late responses', async ({ tab, page }) => {
  const held = new Promise<() => Promise<void>>((resolve) => {
    void page.route(/config\/validate/, async (route) => {
      if (!route.request().postData()?.includes('"fast"')) return route.continue();
      const response = await route.fetch();
      resolve(() => route.fulfill({ response }));
    });
  });
  await tab.open('#/new?class=DatagenSource');
  await field(page, 'template').locator('select').selectOption('orders');
  for (const [name, value] of Object.entries({ name: 'n', topic: 't', rate: 'fast' })) {
    await control(page, name).fill(value);
  }
  const deliver = await held;
  await control(page, 'rate').fill('5');
  await waitUntilValid(page);
  await deliver();
  await page.getByLabel('Name of another setting').fill('audit.password');
  await page.keyboard.press('Enter');
  assert.equal(await control(page, 'rate').getAttribute('aria-invalid'), 'false');

  const traffic = tab.recordTraffic();
  await page.clock.install();
  await control(page, 'audit.password').fill('incomplete');
  await page.getByText('Not validated yet').waitFor();
  await page.clock.runFor(1000);
  await control(page, 'audit.password').fill('whole');
  await control(page, 'rate').focus();
  await waitUntilValid(page);
  assert.deepEqual((await traffic()).match(/"audit.password":"\w+"/g), ['"audit.password":"whole"']);
});

browserTest(
  'steps are added, reordered and tried on a phone',
  { viewport: PHONE },
  async ({ tab, page, api, cluster }) => {
    await tab.open('#/new?class=FileStreamSource');
    for (const [name, value] of Object.entries({ name: 'form-steps', topic: 'form-steps', file: cluster.file('in') })) {
      await control(page, name).fill(value);
    }
    await addStep(page, 'transformation', 'MaskField$Value', 'mask');
    await control(page, 'transforms.mask.fields').fill('line');
    await addStep(page, 'transformation', 'HoistField$Value', 'wrap');
    await control(page, 'transforms.wrap.field').fill('line');
    await addStep(page, 'predicate', 'RecordIsTombstone', 'deleted');
    await control(page, 'transforms.mask.predicate').selectOption('deleted');
    await choose(page, 'transforms.mask.negate', 'true');

    await page.getByRole('button', { name: 'Add a predicate' }).click();
    await tab.assertAccessible();
    await tab.screenshot('form phone dialog');
    await page.keyboard.press('Escape');

    await page.getByLabel('Records to try').fill('hello');
    await page.getByRole('button', { name: 'Run', exact: true }).click();
    await page.getByText('1 of 1 pasted record rejected').waitFor();
    await page.getByRole('button', { name: 'Move wrap up' }).press('Enter');
    await page.locator('[aria-label="Move wrap down"]:focus').waitFor();
    await page.getByText('The settings have changed since this run').waitFor();
    await page.getByRole('button', { name: 'Run', exact: true }).click();
    await page.getByText('1 of 1 pasted record passed').waitFor();
    await tab.assertFitsWidth();
    await tab.screenshot('form phone');

    await save(page, 'form-steps');
    const config = await api.config('form-steps');
    assert.deepEqual(
      [config.transforms, config.predicates, config['transforms.mask.negate']],
      ['wrap,mask', 'deleted', 'true'],
    );
  },
);
