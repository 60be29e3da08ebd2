// Finds the parts of the connector form.
import type { Locator, Page, Request } from 'playwright-core';
import type { Config } from './api';
import { waitFor } from './wait';

/** The label, control and messages of a setting. */
export function field(page: Page, setting: string): Locator {
  return page.locator(`[data-setting=${JSON.stringify(setting)}]`);
}

export function control(page: Page, setting: string): Locator {
  return field(page, setting).locator('input, select, textarea');
}

/** Selects the value of a setting that has a button for each. */
export function choose(page: Page, setting: string, value: string): Promise<void> {
  return field(page, setting).getByRole('button', { name: value, exact: true }).click();
}

export async function addStep(page: Page, noun: 'transformation' | 'predicate', type: string, alias: string) {
  await page.getByRole('button', { name: `Add a ${noun}` }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByRole('radio', { name: type }).check();
  await dialog.getByRole('textbox').fill(alias);
  await dialog.getByRole('textbox').press('Enter');

  // The form moves the focus in the next frame, which would interrupt what the caller types.
  await waitForFocus(page, `${noun === 'predicate' ? 'predicates' : 'transforms'}.${alias}.type`);
}

export function saveButton(page: Page): Locator {
  return page.getByRole('button', { name: /^(Save( version \d+)?|Create connector)$/ });
}

export function waitUntilValid(page: Page): Promise<void> {
  return page.getByRole('status').getByText('No errors, but not tested').waitFor();
}

export function testResults(page: Page): Locator {
  return page.getByRole('region', { name: 'Connection test' });
}

/** Saves, whatever the connection test finds, and waits until the request has been sent. */
export async function submit(page: Page): Promise<void> {
  let isSent = false;
  const onRequest = (request: Request) => {
    isSent ||= request.method() !== 'GET' && /\/(connectors|config)$/.test(new URL(request.url()).pathname);
  };
  page.on('request', onRequest);
  await saveButton(page).click();

  const anyway = page.getByRole('button', { name: 'Save anyway', disabled: false });
  await waitFor('the connection test to end', async () => isSent || (await anyway.isVisible()));
  if (!isSent) await anyway.click();
  page.off('request', onRequest);
}

export function waitForConnectorView(page: Page, name: string): Promise<void> {
  return page.waitForURL(({ hash }) => hash === `#/connectors/${encodeURIComponent(name)}`);
}

/** Saves, and waits for the view of the connector. */
export async function save(page: Page, name: string): Promise<void> {
  await submit(page);
  await waitForConnectorView(page, name);
}

export async function fill(page: Page, settings: Config): Promise<void> {
  for (const [name, value] of Object.entries(settings)) await control(page, name).fill(value);
}

export function waitForFocus(page: Page, setting: string): Promise<void> {
  return field(page, setting).locator(':focus').waitFor();
}
