import assert from 'node:assert/strict';
import { fileSink } from '../support/connectors';
import { addStep, choose, control, field, fill, save, submit, waitUntilValid } from '../support/form';
import { PHONE } from '../support/tab';
import { browserTest } from '../support/test';

const SECRET = 'correct-horse-battery';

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
  await submit(page);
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

browserTest('an expression is validated and tried', async ({ tab, page, cluster }) => {
  await tab.open('#/new?class=FileStreamSource');
  await fill(page, { name: 'form-expression', topic: 'form-expression', file: cluster.file('in') });
  await addStep(page, 'transformation', 'ExpressionTransformation', 'edit');
  await control(page, 'transforms.edit.filter').fill("value.contains('a') &&");
  await field(page, 'transforms.edit.filter').getByText('column 23: syntax error').waitFor();

  await control(page, 'transforms.edit.filter').fill("value.contains('a')");
  await field(page, 'transforms.edit.set').locator('textarea').fill("key = value;\nvalue = value.upper() + '!'");
  await waitUntilValid(page);

  await page.getByLabel('Records to try').fill('apple\nplum');
  await page.getByRole('button', { name: 'Run', exact: true }).click();
  await page.getByText('1 of 2 pasted records filtered out').waitFor();
  await page.getByRole('region', { name: 'Trial' }).getByText('APPLE!').waitFor();
  await tab.screenshot('form expression');
});

browserTest('the form keeps the settings of a CDC source if a proxy forbids the copy plugins', async (fixture) => {
  const { tab, page } = fixture;
  tab.allowStatus(403);
  await page.route(/replications\/plugins/, (route) => route.fulfill({ status: 403 }));

  await tab.open('#/new?class=io.debezium.connector.postgresql.PostgresConnector');
  await page.getByRole('group', { name: 'View' }).getByRole('button', { name: 'Properties' }).click();

  const properties = await page.getByLabel('Configuration as Properties').inputValue();
  assert.match(properties, /^publication\.skip\.keyless\.tables=true$/m);
});
