import { createHash } from 'node:crypto';
import { join } from 'node:path';
import { writeProperties } from './process';

/** The users of a cluster with roles, and their grants. */
const GRANTS = {
  ops: 'admin+records',
  ci: 'edit+records *',
  oncall: 'operate *',
  viewer: 'view *',
  'shop-team': 'edit+records shop-*, view *',
};

export type User = keyof typeof GRANTS;

/** `ci` signs in with this token, and all other users with a password. */
export const CI_TOKEN = `cn_${'0123456789'.repeat(4)}abc`;

export function passwordOf(user: User): string {
  return user === 'ci' ? CI_TOKEN : `${user}-password`;
}

export function authorization(user: User): string {
  return user === 'ci' ? `Bearer ${CI_TOKEN}` : `Basic ${btoa(`${user}:${passwordOf(user)}`)}`;
}

/** Writes the users file and the access file, and returns the worker settings that name them. */
export function writeAccessFiles(directory: string, extraGrants: Record<string, string>): Record<string, string> {
  const passwords = Object.fromEntries((Object.keys(GRANTS) as User[]).map((user) => [user, passwordOf(user)]));
  const ci = `sha256:${createHash('sha256').update(CI_TOKEN).digest('hex')}`;
  return {
    'access.users.file': writeProperties(join(directory, 'users.properties'), { ...passwords, ci }),
    'access.file': writeProperties(join(directory, 'access.properties'), { ...GRANTS, ...extraGrants }),
  };
}
