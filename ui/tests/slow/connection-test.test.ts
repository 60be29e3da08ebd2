// The responses of the connection test are replaced, so that these tests do not depend on the checks of a plugin.
import assert from 'node:assert/strict';
import type { Page } from 'playwright-core';
import type { ConnectionCheck, ConnectionTestResponse } from '../../src/api/types';
import type { Config } from '../support/api';
import { button, pane, region, shows } from '../support/connector-view';
import { MASK_AND_CAST, sqliteSink, templateSource } from '../support/connectors';
import {
  control,
  field,
  fill,
  saveButton,
  testResults,
  waitForConnectorView,
  waitForFocus,
  waitUntilValid,
} from '../support/form';
import { browserTest } from '../support/test';

const PASSED: ConnectionCheck = { name: 'login', outcome: 'ok', message: 'logged in', setting: null, remedy: '' };

function failed(setting: string, remedy: string): ConnectionCheck {
  return { name: 'table', outcome: 'failure', message: `${setting} is <b>wrong</b>`, setting, remedy };
}

/** Answers each test with the checks that `respond` returns. Returns the settings that were tested so far. */
async function interceptTests(page: Page, respond: () => ConnectionCheck[] | Promise<ConnectionCheck[]>) {
  const tested: Config[] = [];
  await page.route(/\/connection-test$/, async (route) => {
    tested.push(route.request().postDataJSON());
    const checks = await respond();
    const outcome = checks.some((check) => check.outcome === 'failure') ? 'failure' : 'ok';
    await route.fulfill({ json: { name: '', worker_id: 'w:1', outcome, checks } satisfies ConnectionTestResponse });
  });
  return tested;
}

browserTest('a failing test stops a save, and leads to each setting', async ({ tab, page, api, cluster }) => {
  const tested = await interceptTests(page, () => [
    PASSED,
    failed('db.timezone', 'use UTC'),
    failed('connection.sslmode', 'require TLS'),
    failed('transforms', 'add the ExtractNewRecordState transformation'),
  ]);
  await api.put('tested-source', templateSource('tested.users', 'users', 1));
  await tab.open('#/new?class=io.confluent.connect.jdbc.JdbcSinkConnector');
  await button(pane(page, 'Suggested topics'), 'tested.users').click();
  await fill(page, {
    name: 'tested',
    'connection.url': `jdbc:sqlite:${cluster.file('tested.db')}`,
    'connection.password': 'secret',
  });
  await control(page, 'name').focus();
  await waitUntilValid(page);
  await shows(region(page, 'Trial'), 'but not the target');
  assert.equal(tested.length, 0, 'only a click may start a test');

  await saveButton(page).click();
  await shows(testResults(page), /db.timezone is <b>wrong<.b>.*Use UTC.*Require TLS.*1 check passed/);
  assert.deepEqual(await api.get('/connectors'), ['tested-source']);
  await tab.assertAccessible();
  await tab.screenshot('form connection test');

  // The first is behind "Show more", and no plugin defines the second.
  await button(pane(page, 'View'), 'JSON').click();
  for (const setting of ['db.timezone', 'connection.sslmode']) {
    await button(testResults(page), `Go to ${setting}`).click();
    await waitForFocus(page, setting);
  }
  await shows(field(page, 'connection.sslmode'), 'Require TLS');

  await button(testResults(page), 'Add ExtractNewRecordState').click();
  await shows(testResults(page), 'The settings have changed since this test');
  assert.equal(await button(page, 'Save anyway').count(), 0);
  await button(page, 'Test connection').click();
  await button(page, 'Save anyway').click();
  await waitForConnectorView(page, 'tested');
  assert.equal(tested.length, 2);
  assert.deepEqual(await api.config('tested'), tested[1]);
  assert.equal(tested[1]?.transforms, 'unwrap');
});

browserTest('settings that change during the test are not saved', async ({ tab, page, api, cluster }) => {
  const tested = await interceptTests(page, async () => {
    if (tested.length === 1) await control(page, 'transforms.cast.spec').fill('price:string');
    return [PASSED];
  });
  await api.put('retyped', { ...sqliteSink('retyped', cluster.file('retyped.db')), ...MASK_AND_CAST });

  // The setting is in a collapsed transformation.
  await tab.open('#/connectors/retyped/edit?setting=transforms.cast.spec');
  await waitForFocus(page, 'transforms.cast.spec');
  await control(page, 'transforms.cast.spec').fill('price:int8');
  await saveButton(page).click();
  await shows(testResults(page), 'The settings have changed since this test');
  assert.equal((await api.config('retyped'))['transforms.cast.spec'], MASK_AND_CAST['transforms.cast.spec']);

  await saveButton(page).click();
  await waitForConnectorView(page, 'retyped');
  assert.equal((await api.config('retyped'))['transforms.cast.spec'], 'price:string');
});

browserTest('the picker and the form of the CDC source show only what is of use', async ({ tab, page }) => {
  await tab.open('#/new');
  await page.getByRole('link', { name: /^JDBC sink/ }).waitFor();
  assert.equal(await page.getByText('Verifiable').count(), 0);
  await tab.screenshot('picker');
  await page.getByRole('searchbox').fill('aiven s3');
  await page.getByRole('link', { name: /AivenKafkaConnectS3SinkConnector/ }).waitFor();

  await page.getByRole('searchbox').fill('cdc');
  await page.getByRole('link', { name: /^PostgreSQL CDC source/ }).click();
  await field(page, 'value.converter.schemas.enable').waitFor();
  await field(page, 'slot.name').waitFor();
  assert.equal(await page.getByText('Not Supported').count(), 0);
  await tab.screenshot('form cdc');
  await button(pane(page, 'More sections'), 'Signals').click();
  await waitForFocus(page, 'signal.data.collection');

  await button(page, 'Add a transformation').click();
  await page.keyboard.type('unwrap');
  await page.getByRole('radio', { name: /^ExtractNewRecordState Unwraps/, checked: true }).waitFor();
  await page.keyboard.press('Enter');
  await field(page, 'transforms.extractNewRecordState.type').waitFor();
});
