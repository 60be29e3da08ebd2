import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { Button, Card, Empty, Tag } from '../components';
import { plural } from '../format';
import { visible } from '../visible';
import { ChainCard } from './ChainCard';
import { focusSetting } from './Field';
import { SettingsCard } from './SettingsCard';
import { SuggestionCard } from './SuggestionCard';
import { GENERAL_SECTION, type Section } from './sections';
import { isChanged } from './settings';
import { type Filter, shownSections } from './shown';
import type { Editor } from './use-editor';

/** A section counts as the current one once its top is this close to that of the window. */
const CURRENT_SECTION_PX = 120;

interface Props {
  sections: Section[];
  filter: Filter;
  editor: Editor;
  onShowAll(showsAll: boolean): void;
}

/** The cards of the form, and the list of links to them. */
export function SectionList({ sections: all, filter, editor, onShowAll }: Props) {
  const [opened, setOpened] = useState<string[]>([]);
  const { shown: sections, folded } = shownSections(all, filter, opened);
  const cards = useRef<HTMLDivElement>(null);
  const [current, setCurrent] = useState(0);
  useLayoutEffect(() => {
    const follow = () => {
      const tops = [...(cards.current?.children ?? [])].map((card) => card.getBoundingClientRect().top);
      setCurrent(Math.max(0, tops.filter((top) => top < CURRENT_SECTION_PX).length - 1));
    };
    addEventListener('scroll', follow, { passive: true });
    return () => removeEventListener('scroll', follow);
  }, []);
  const jump = (index: number) => {
    const card = cards.current?.children[index] as HTMLElement | undefined;
    card?.scrollIntoView();
    card?.focus({ preventScroll: true });
  };
  const open = ({ key, settings }: Section) => {
    setOpened([...opened, key]);
    requestAnimationFrame(() => focusSetting(settings.find((setting) => setting.isRelevant)?.name ?? ''));
  };
  return (
    <>
      <nav class="section-links" aria-label="Sections">
        {sections.map((section, index) => (
          <button key={section.key} type="button" aria-current={index === current} onClick={() => jump(index)}>
            <span class="clip">{visible(section.title)}</span>
            <SectionMark section={section} editor={editor} />
          </button>
        ))}
        <label class="row">
          <input type="checkbox" checked={filter.showsAll} onChange={() => onShowAll(!filter.showsAll)} />
          Show all settings
        </label>
      </nav>
      <div class="stack sections" ref={cards}>
        {sections.map((section) => (
          <div key={section.key} class="stack" tabIndex={-1}>
            {section.chain ? (
              <ChainCard {...{ section, filter, editor }} {...section.chain} />
            ) : (
              <SettingsCard {...{ section, filter, editor }} isComplete={opened.includes(section.key)} />
            )}
            {section.key === GENERAL_SECTION && editor.type === 'sink' && <SuggestionCard editor={editor} />}
          </div>
        ))}
        {editor.type === 'source' && <SuggestionCard editor={editor} />}
        {folded.length > 0 && <FoldedSections sections={folded} onOpen={open} />}
        {sections.length === 0 && (
          <Card>
            <Empty icon="search" title="No setting matches">
              To set one that the plugin does not list, clear the search and add it under Other settings.
            </Empty>
          </Card>
        )}
      </div>
    </>
  );
}

function FoldedSections({ sections, onOpen }: { sections: Section[]; onOpen(section: Section): void }) {
  return (
    <div class="row wrap" role="group" aria-label="More sections">
      <span class="muted">More sections</span>
      {sections.map((section) => (
        <Button key={section.key} small icon="plus" onClick={() => onOpen(section)}>
          {visible(section.title)}
        </Button>
      ))}
    </div>
  );
}

function SectionMark({ section, editor }: { section: Section; editor: Editor }) {
  const errors = section.settings.filter((setting) => setting.errors.length > 0);
  if (errors.length > 0) {
    const isAwaited = errors.every((setting) => setting.isAwaited);
    return (
      <Tag tone={isAwaited ? 'accent' : 'bad'} class="push">
        {isAwaited ? `${errors.length} to fill in` : plural(errors.length, 'error')}
      </Tag>
    );
  }
  const isEdited = editor.connector && section.settings.some(isChanged);
  return isEdited ? <span class="dot accent push" role="img" aria-label="changed" /> : null;
}
