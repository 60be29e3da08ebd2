// Finds the parts of the connector view, and prepares the sink that its tests share.
import type { Locator, Page } from 'playwright-core';
import type { Config } from './api';
import { fileSink } from './connectors';

export const button = (scope: Page | Locator, name: string | RegExp) =>
  scope.getByRole('button', { name, exact: true });
export const region = (page: Page, name: string) => page.getByRole('region', { name, exact: true });
export const pane = (page: Page, name: string) => page.getByRole('group', { name, exact: true });

/** Waits until the element contains the text. */
export function shows(element: Locator, text: string | RegExp): Promise<void> {
  return element.filter({ hasText: text }).first().waitFor();
}

export function showsHealth(page: Page, health: string): Promise<void> {
  return shows(page.getByRole('status', { name: 'Health' }), health);
}

export function openTab(page: Page, name: string): Promise<void> {
  return page.getByRole('navigation', { name: 'Connector', exact: true }).getByRole('link', { name }).click();
}

/** Confirms the open dialog, and waits until its action has succeeded. */
export async function confirm(page: Page, label: string): Promise<void> {
  await button(page.getByRole('dialog'), label).click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}

/** Writes schemaless JSON to a file, and rejects records whose field `n` is not a number. */
export function castingSink(topic: string, file: string): Config {
  return {
    ...fileSink(topic, file),
    'value.converter': 'org.apache.kafka.connect.json.JsonConverter',
    'value.converter.schemas.enable': 'false',
    transforms: 'cast',
    'transforms.cast.type': 'org.apache.kafka.connect.transforms.Cast$Value',
    'transforms.cast.spec': 'n:int64',
  };
}

/** Enters the date and time that `timeMs` has in UTC. */
export function fillTime(input: Locator, timeMs: number): Promise<void> {
  // The browser omits zero seconds, and Playwright rejects a value that the browser has changed.
  return input.fill(new Date(timeMs).toISOString().slice(0, 19).replace(/:00$/, ''));
}
