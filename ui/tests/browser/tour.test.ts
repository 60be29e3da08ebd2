import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { Page } from 'playwright-core';
import { ordersSource } from '../support/connectors';
import { addStep, choose, control, save, waitUntilValid } from '../support/form';
import { browserTest } from '../support/test';
import { passwordOf } from '../support/users';
import { waitFor } from '../support/wait';

const [NAME, TOPIC] = ['shop-tour', 'tour.orders'];

function waitForHealth(page: Page, label: string): Promise<void> {
  return page.getByRole('status', { name: 'Health' }).getByText(label).waitFor();
}

async function createSink(page: Page, file: string): Promise<void> {
  await page.getByRole('link', { name: 'New connector' }).click();
  await page.getByRole('link', { name: /^File sink/ }).click();
  await control(page, 'name').fill(NAME);
  await control(page, 'topics').fill(TOPIC);
  await control(page, 'file').fill(file);
  await addStep(page, 'transformation', 'Cast$Value', 'cast');
  await control(page, 'transforms.cast.spec').fill('quantity:string');
  await choose(page, 'errors.tolerance', 'all');
  await control(page, 'errors.deadletterqueue.topic.name').fill(`${TOPIC}.rejected`);
  await control(page, 'errors.deadletterqueue.topic.replication.factor').fill('1');
  await choose(page, 'errors.deadletterqueue.context.headers.enable', 'true');
  await waitUntilValid(page);
  await save(page, NAME);
}

/** The gaps in the consecutive IDs of the orders that the sink has written. */
function missingOrders(file: string): number[] {
  const written = new Set([...readFileSync(file, 'utf8').matchAll(/order_id=(\d+),/g)].map(([, id]) => Number(id)));
  return Array.from({ length: Math.max(...written) }, (_, index) => index + 1).filter((id) => !written.has(id));
}

browserTest('create, watch, break, roll back and replay', { user: null }, async ({ tab, page, api, cluster }) => {
  const file = cluster.file('tour.txt');
  await api.put('tour-source', ordersSource(TOPIC, 10, 3));
  await tab.open();
  await page.getByLabel('User').fill('shop-team');
  await page.getByLabel('Password', { exact: true }).fill(passwordOf('shop-team'));
  await page.keyboard.press('Enter');
  await createSink(page, file);

  // Records flow, and the tap shows what the transformation does to them.
  await waitForHealth(page, 'Healthy');
  await page.getByRole('group', { name: 'Steps' }).getByRole('button', { name: /Cast/ }).click();
  await page
    .getByRole('group', { name: 'Before cast' })
    .getByText(/"quantity": \d/)
    .waitFor();
  await page
    .getByRole('group', { name: 'After cast' })
    .getByText(/"quantity": "\d/)
    .waitFor();

  // The dry run predicts that the change will reject records. Save it anyway.
  await page.getByRole('link', { name: 'Edit', exact: true }).click();
  await page.getByRole('button', { name: /cast Cast/ }).click();
  await control(page, 'transforms.cast.spec').fill('quantity:string,coupon:int32');
  await page.getByRole('button', { name: 'Run', exact: true }).click();
  await page.getByText(/recent records rejected/).waitFor();
  await page.getByLabel('Note for the history').fill('Store coupons as numbers');
  await save(page, NAME);

  // The page names the step, the cause and the change.
  await waitForHealth(page, 'Dead letters');
  const problem = page.getByRole('region', { name: 'Problem' });
  await problem.getByText(/cast.* rejects/i).waitFor();
  await problem.getByText('shop-team saved version 2').waitFor();
  await page
    .getByRole('table', { name: 'Errors by cause' })
    .getByText(/coupon.*INT32/)
    .waitFor();
  await tab.screenshot('tour problem');

  await problem.getByRole('link', { name: 'Roll back to version 1' }).click();
  await page.getByRole('region', { name: 'Version 2' }).getByText('Store coupons as numbers').waitFor();
  await page.getByRole('button', { name: 'Roll back', exact: true }).click();
  await page.getByText('1 of 1 task running · version 3').waitFor();
  await waitForHealth(page, 'Healthy');
  assert.equal((await api.config(NAME))['transforms.cast.spec'], 'quantity:string');

  // The rejected orders are missing from the file until they are replayed.
  await waitFor('a gap in the file', () => missingOrders(file).length > 0);
  await page.getByRole('navigation', { name: 'Connector' }).getByRole('link', { name: 'Dead letters' }).click();
  await page.getByRole('button', { name: 'Replay…' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Replay', exact: true }).click();
  const replay = page.getByRole('region', { name: 'Replay' });
  await replay.getByText('The replay is complete').waitFor();
  await replay.getByText(/\b0 rejected again/).waitFor();
  assert.deepEqual(missingOrders(file), []);
});
