import type { ComponentChildren } from 'preact';
import { useLoad } from '../api/hooks';
import { Card, Empty, ErrorState, Loading, PageHeader } from '../components';
import { href, useQuery, useTitle } from '../router';
import { useSession } from '../session/session';
import { EditorView } from './EditorView';
import { PluginPicker } from './PluginPicker';
import { type FormSource, loadForCopy, loadForCreate, loadForEdit } from './requests';
import './form.css';

/** Edits the connector `name`. Without a name it creates one, from the `class` or the `copy` in the route's query. */
export function ConnectorForm({ name }: { name?: string }) {
  const [query] = useQuery();
  const { can } = useSession();
  const [plugin, original] = [query.get('class'), query.get('copy')];
  const title = name === undefined ? 'New connector' : 'Edit configuration';
  useTitle(name === undefined ? title : `Edit ${name}`);

  if (!can('edit', name)) {
    return (
      <Placeholder title={title}>
        <Empty icon="lock" title="Not allowed">
          {name === undefined ? 'Creating a connector' : 'Changing this connector'} needs the role edit.
        </Empty>
      </Placeholder>
    );
  }
  if (name !== undefined) return <Loader title={title} subject={name} load={loadForEdit} />;
  if (original) return <Loader key={`copy ${original}`} title={title} subject={original} load={loadForCopy} />;
  if (plugin) return <Loader key={`class ${plugin}`} title={title} subject={plugin} load={loadForCreate} />;
  return <PluginPicker />;
}

interface LoaderProps {
  title: string;
  subject: string;
  load(subject: string, signal: AbortSignal): Promise<FormSource>;
}

function Loader({ title, subject, load }: LoaderProps) {
  const { data, error, reload } = useLoad((signal) => load(subject, signal), []);
  if (data) return <EditorView source={data} />;
  return <Placeholder title={title}>{error ? <ErrorState error={error} onRetry={reload} /> : <Loading />}</Placeholder>;
}

function Placeholder({ title, children }: { title: string; children: ComponentChildren }) {
  return (
    <>
      <PageHeader title={title} crumbs={[{ label: 'Connectors', href: href.overview() }]} />
      <Card>{children}</Card>
    </>
  );
}
