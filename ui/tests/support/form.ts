// Finds the parts of the connector form.
import type { Locator, Page } from 'playwright-core';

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
  await dialog.getByRole('combobox').selectOption({ label: type });
  await dialog.getByRole('textbox').fill(alias);
  await dialog.getByRole('textbox').press('Enter');
}

export function saveButton(page: Page): Locator {
  return page.getByRole('button', { name: /^(Save|Create connector)/ });
}

export function waitUntilValid(page: Page): Promise<void> {
  return page.getByRole('status').getByText('Valid', { exact: true }).waitFor();
}

/** Saves, and waits for the view of the connector. */
export async function save(page: Page, name: string): Promise<void> {
  await saveButton(page).click();
  await page.waitForURL(({ hash }) => hash === `#/connectors/${encodeURIComponent(name)}`);
}
