// Follows the system's light or dark theme, unless the user has chosen the other one.

import { readStored, writeStored } from '../storage';

const STORAGE_KEY = 'connect-node.theme';

type Theme = 'light' | 'dark';

const prefersDark = () => matchMedia('(prefers-color-scheme: dark)');
const systemTheme = (): Theme => (prefersDark().matches ? 'dark' : 'light');

export function startTheme(): void {
  const apply = () => {
    document.documentElement.dataset.theme = readStored<Theme>('localStorage', STORAGE_KEY) ?? systemTheme();
  };
  prefersDark().addEventListener('change', apply);
  apply();
}

export function switchTheme(): void {
  const theme = document.documentElement.dataset.theme === 'dark' ? 'light' : 'dark';
  document.documentElement.dataset.theme = theme;
  writeStored('localStorage', STORAGE_KEY, theme === systemTheme() ? null : theme);
}
