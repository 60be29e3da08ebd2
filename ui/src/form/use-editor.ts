import { useMemo, useState } from 'preact/hooks';
import type { ConnectorType, CopyPlugins, PluginInfo, SettingChange } from '../api/types';
import { useSession } from '../session/session';
import { changesBetween, type Draft, withSetting, withSettingsFrom } from './draft';
import { findLocalErrors } from './local-errors';
import type { FormSource, StoredConnector } from './requests';
import { buildSettings, isPartOfLogin, type Setting } from './settings';
import { type ConnectionTest, useConnectionTest } from './use-connection-test';
import { useValidation, type Validation } from './use-validation';

const NOTHING: Draft = new Map();

/** The focus of the text views, in which the user may be typing any setting. */
export const ANY_SETTING = Symbol();

type Focus = string | typeof ANY_SETTING | undefined;

/** The state of the form, which all its parts share. */
export interface Editor {
  /** Absent for a new connector. */
  connector: StoredConnector | undefined;
  type: ConnectorType;
  plugins: PluginInfo[];
  copies: CopyPlugins;
  draft: Draft;
  /** The draft without the values that must not be sent, for validations and trials. */
  sendable: Draft;
  changes: SettingChange[];
  /** Whether leaving the form would lose anything. */
  isDirty: boolean;
  settings: Setting[];
  validation: Validation;
  test: ConnectionTest;
  /** The settings that links have led to, the latest last. */
  revealed: readonly string[];
  /** Whether it is certain that the worker would reject the draft. */
  isInvalid: boolean;
  /** Changes a setting, or removes it if `value` is undefined. */
  change(name: string, value: string | undefined): void;
  replace(draft: Draft): void;
  /** Puts a setting on the screen, even if it is hidden or not set, and moves the focus there. */
  reveal(name: string): void;
  /** Continues with a newer version of the connector. */
  moveTo(connector: StoredConnector, draft: Draft): void;
  /** Says which setting the user is typing in, if any. */
  setFocus(focus: Focus): void;
}

export function useEditor(source: FormSource): Editor {
  const { type, plugins, copies, definitions, existingNames } = source;
  const { can } = useSession();
  const [connector, setConnector] = useState(source.connector);
  const [draft, setDraft] = useState(source.config);
  const [touched, setTouched] = useState<ReadonlySet<string>>(new Set());
  const [revealed, setRevealed] = useState<readonly string[]>([]);
  const [focus, setFocus] = useState<Focus>();
  const stored = connector?.config ?? NOTHING;
  const loaded = connector?.config ?? source.config;
  const isNameAllowed = can('edit', draft.get('name'));

  const [localErrors, sendable] = useMemo(() => {
    const errors = findLocalErrors({ stored, loaded, draft, existingNames, isNameAllowed });
    return [errors, withSettingsFrom(draft, connector ? stored : classOf(loaded), [...errors.keys()])] as const;
  }, [connector, draft, isNameAllowed]);
  // A plugin may log in during a validation. Half a password could lock the account, and half a host name could send
  // the password to someone else.
  const isIncomplete = (name: string) => (focus === name || focus === ANY_SETTING) && isPartOfLogin(name, definitions);
  const validation = useValidation(connector, sendable, isIncomplete);
  const { response, failure, isCurrent } = validation;
  const test = useConnectionTest(connector, draft);

  return {
    connector,
    type,
    plugins,
    copies,
    draft,
    sendable,
    changes: changesBetween(stored, draft),
    isDirty: changesBetween(loaded, draft).length > 0,
    settings: buildSettings({ type, definitions, validation: response, localErrors, stored, draft, touched, revealed }),
    validation,
    test,
    revealed,
    isInvalid: localErrors.size > 0 || (isCurrent && !failure && (response?.error_count ?? 0) > 0),
    change(name, value) {
      setDraft((current) => withSetting(current, name, value));
      setTouched((current) => new Set(current).add(name));
    },
    replace: setDraft,
    reveal: (name) => setRevealed((current) => [...current.filter((other) => other !== name), name]),
    moveTo(newer, rebased) {
      setConnector(newer);
      setDraft(rebased);
    },
    setFocus,
  };
}

/** A validation needs a class, even while that setting is being retyped. */
function classOf(config: Draft): Draft {
  return withSettingsFrom(NOTHING, config, ['connector.class']);
}
