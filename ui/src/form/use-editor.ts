import { useMemo, useState } from 'preact/hooks';
import type { ConnectorType, PluginInfo, SettingChange } from '../api/types';
import { useSession } from '../session/session';
import { changesBetween, type Draft, withSetting, withSettingsFrom } from './draft';
import { findLocalErrors } from './local-errors';
import type { FormSource, StoredConnector } from './requests';
import { buildSettings, type Setting } from './settings';
import { useValidation, type Validation } from './use-validation';

const NOTHING: Draft = new Map();

/** The state of the form, which all its parts share. */
export interface Editor {
  /** Absent for a new connector. */
  connector: StoredConnector | undefined;
  type: ConnectorType;
  plugins: PluginInfo[];
  draft: Draft;
  /** The draft without the values that must not be sent, for validations and dry runs. */
  sendable: Draft;
  changes: SettingChange[];
  /** Whether leaving the form would lose anything. */
  isDirty: boolean;
  settings: Setting[];
  validation: Validation;
  /** Whether it is certain that the worker would reject the draft. */
  isInvalid: boolean;
  /** Changes a setting, or removes it if `value` is undefined. */
  change(name: string, value: string | undefined): void;
  replace(draft: Draft): void;
  /** Continues with a newer version of the connector. */
  moveTo(connector: StoredConnector, draft: Draft): void;
  /** Suspends validation, in which a plugin may log in, so that an incomplete password does not lock an account. */
  setTypingSecret(isTyping: boolean): void;
}

export function useEditor(source: FormSource): Editor {
  const { type, plugins, definitions, existingNames } = source;
  const { can } = useSession();
  const [connector, setConnector] = useState(source.connector);
  const [draft, setDraft] = useState(source.config);
  const [touched, setTouched] = useState<ReadonlySet<string>>(new Set());
  const [isTypingSecret, setTypingSecret] = useState(false);
  const stored = connector?.config ?? NOTHING;
  const loaded = connector?.config ?? source.config;

  const [localErrors, sendable] = useMemo(() => {
    const errors = findLocalErrors({ stored, loaded, draft, existingNames, canEdit: (name) => can('edit', name) });
    return [errors, withSettingsFrom(draft, connector ? stored : classOf(loaded), [...errors.keys()])] as const;
  }, [connector, draft, can]);
  const validation = useValidation(connector, sendable, isTypingSecret);
  const { response, failure, isCurrent } = validation;

  return {
    connector,
    type,
    plugins,
    draft,
    sendable,
    changes: changesBetween(stored, draft),
    isDirty: changesBetween(loaded, draft).length > 0,
    settings: buildSettings({ type, definitions, validation: response, localErrors, stored, draft, touched }),
    validation,
    isInvalid: localErrors.size > 0 || (isCurrent && !failure && (response?.error_count ?? 0) > 0),
    change(name, value) {
      setDraft((current) => withSetting(current, name, value));
      setTouched((current) => new Set(current).add(name));
    },
    replace: setDraft,
    moveTo(newer, rebased) {
      setConnector(newer);
      setDraft(rebased);
    },
    setTypingSecret,
  };
}

/** A validation needs a class, even while that setting is being retyped. */
function classOf(config: Draft): Draft {
  return withSettingsFrom(NOTHING, config, ['connector.class']);
}
