// src/components/config-diff.test.ts
import assert from 'node:assert/strict';
import { test } from 'node:test';

// src/components/config-diff.ts
var byName = (a, b) => (a.name < b.name ? -1 : Number(a.name > b.name));
function diffConfigs(before, after) {
  const [old, current] = [new Map(Object.entries(before)), new Map(Object.entries(after))];
  return [.../* @__PURE__ */ new Set([...old.keys(), ...current.keys()])]
    .map((name) => ({ name, before: old.get(name) ?? null, after: current.get(name) ?? null }))
    .filter((change) => change.before !== change.after)
    .sort(byName);
}
function splitAtChange(value, other) {
  const wordsOf = (text) => text.match(/[\p{L}\p{N}]+|./gsu) ?? [];
  const [words, others] = [wordsOf(value), wordsOf(other)];
  const shared = Math.min(words.length, others.length);
  let [head, tail] = [0, 0];
  while (head < shared && words[head] === others[head]) head++;
  while (head + tail < shared && words.at(-1 - tail) === others.at(-1 - tail)) tail++;
  const end = words.length - tail;
  return [words.slice(0, head).join(''), words.slice(head, end).join(''), words.slice(end).join('')];
}
function linesOf({ name, before, after }) {
  if (before === after) return [{ kind: 'secret', name, parts: [after ?? '', '', ''] }];
  const line = (kind, value, other) =>
    value === null ? [] : [{ kind, name, parts: other === null ? [value, '', ''] : splitAtChange(value, other) }];
  return [...line('removed', before, after), ...line('added', after, before)];
}
function contextOf(name) {
  const [prefix, list] = name.match(/^(transforms|predicates)\.[^.]+\./) ?? [];
  return list ? [list, `${prefix}type`] : [];
}
function diffLines(changes, config, showsAll) {
  const changed = new Set(changes.map((change) => change.name));
  const context = new Set(changes.flatMap((change) => contextOf(change.name)));
  const unchanged = Object.entries(config)
    .filter(([name]) => !changed.has(name) && (showsAll || context.has(name)))
    .map(([name, value]) => ({ kind: 'same', name, parts: [value, '', ''] }));
  return [...changes.flatMap(linesOf), ...unchanged].sort(byName);
}

// src/components/config-diff.test.ts
test('added, removed and changed settings are listed by name', () => {
  assert.deepEqual(diffConfigs({ c: '1', b: '', same: 'x' }, { constructor: '', c: '2', same: 'x' }), [
    { name: 'b', before: '', after: null },
    { name: 'c', before: '1', after: '2' },
    { name: 'constructor', before: null, after: '' },
  ]);
});
test('whole words are highlighted', () => {
  assert.deepEqual(splitAtChange('1000', '500'), ['', '1000', '']);
  assert.deepEqual(splitAtChange('a:int32,b:int64,c', 'a:int32,b:int8,c'), ['a:int32,b:', 'int64', ',c']);
  assert.deepEqual(splitAtChange('a,a', 'a'), ['a', ',a', '']);
});
test("a transformation's change is shown with its class, and a changed secret is shown once", () => {
  const config = {
    password: '[hidden]',
    topics: 't',
    transforms: 'a',
    'transforms.a.spec': 'y',
    'transforms.a.type': 'Cast',
  };
  const changes = [
    { name: 'password', before: '[hidden]', after: '[hidden]' },
    { name: 'transforms.a.spec', before: 'x', after: 'y' },
  ];
  assert.deepEqual(
    diffLines(changes, config, false).map((line) => `${line.kind} ${line.name}`),
    [
      'secret password',
      'same transforms',
      'removed transforms.a.spec',
      'added transforms.a.spec',
      'same transforms.a.type',
    ],
  );
  assert.equal(diffLines(changes, config, true).length, 6);
});
//# sourceMappingURL=data:application/json;base64,ewogICJ2ZXJzaW9uIjogMywKICAic291cmNlcyI6IFsiLi4vLi4vLi4vc3JjL2NvbXBvbmVudHMvY29uZmlnLWRpZmYudGVzdC50cyIsICIuLi8uLi8uLi9zcmMvY29tcG9uZW50cy9jb25maWctZGlmZi50cyJdLAogICJzb3VyY2VzQ29udGVudCI6IFsiaW1wb3J0IGFzc2VydCBmcm9tICdub2RlOmFzc2VydC9zdHJpY3QnO1xuaW1wb3J0IHsgdGVzdCB9IGZyb20gJ25vZGU6dGVzdCc7XG5pbXBvcnQgeyBkaWZmQ29uZmlncywgZGlmZkxpbmVzLCBzcGxpdEF0Q2hhbmdlIH0gZnJvbSAnLi9jb25maWctZGlmZic7XG5cbnRlc3QoJ2FkZGVkLCByZW1vdmVkIGFuZCBjaGFuZ2VkIHNldHRpbmdzIGFyZSBsaXN0ZWQgYnkgbmFtZScsICgpID0+IHtcbiAgYXNzZXJ0LmRlZXBFcXVhbChkaWZmQ29uZmlncyh7IGM6ICcxJywgYjogJycsIHNhbWU6ICd4JyB9LCB7IGNvbnN0cnVjdG9yOiAnJywgYzogJzInLCBzYW1lOiAneCcgfSksIFtcbiAgICB7IG5hbWU6ICdiJywgYmVmb3JlOiAnJywgYWZ0ZXI6IG51bGwgfSxcbiAgICB7IG5hbWU6ICdjJywgYmVmb3JlOiAnMScsIGFmdGVyOiAnMicgfSxcbiAgICB7IG5hbWU6ICdjb25zdHJ1Y3RvcicsIGJlZm9yZTogbnVsbCwgYWZ0ZXI6ICcnIH0sXG4gIF0pO1xufSk7XG5cbnRlc3QoJ3dob2xlIHdvcmRzIGFyZSBoaWdobGlnaHRlZCcsICgpID0+IHtcbiAgYXNzZXJ0LmRlZXBFcXVhbChzcGxpdEF0Q2hhbmdlKCcxMDAwJywgJzUwMCcpLCBbJycsICcxMDAwJywgJyddKTtcbiAgYXNzZXJ0LmRlZXBFcXVhbChzcGxpdEF0Q2hhbmdlKCdhOmludDMyLGI6aW50NjQsYycsICdhOmludDMyLGI6aW50OCxjJyksIFsnYTppbnQzMixiOicsICdpbnQ2NCcsICcsYyddKTtcbiAgYXNzZXJ0LmRlZXBFcXVhbChzcGxpdEF0Q2hhbmdlKCdhLGEnLCAnYScpLCBbJ2EnLCAnLGEnLCAnJ10pO1xufSk7XG5cbnRlc3QoXCJhIHRyYW5zZm9ybWF0aW9uJ3MgY2hhbmdlIGlzIHNob3duIHdpdGggaXRzIGNsYXNzLCBhbmQgYSBjaGFuZ2VkIHNlY3JldCBpcyBzaG93biBvbmNlXCIsICgpID0+IHtcbiAgY29uc3QgY29uZmlnID0ge1xuICAgIHBhc3N3b3JkOiAnW2hpZGRlbl0nLFxuICAgIHRvcGljczogJ3QnLFxuICAgIHRyYW5zZm9ybXM6ICdhJyxcbiAgICAndHJhbnNmb3Jtcy5hLnNwZWMnOiAneScsXG4gICAgJ3RyYW5zZm9ybXMuYS50eXBlJzogJ0Nhc3QnLFxuICB9O1xuICBjb25zdCBjaGFuZ2VzID0gW1xuICAgIHsgbmFtZTogJ3Bhc3N3b3JkJywgYmVmb3JlOiAnW2hpZGRlbl0nLCBhZnRlcjogJ1toaWRkZW5dJyB9LFxuICAgIHsgbmFtZTogJ3RyYW5zZm9ybXMuYS5zcGVjJywgYmVmb3JlOiAneCcsIGFmdGVyOiAneScgfSxcbiAgXTtcbiAgYXNzZXJ0LmRlZXBFcXVhbChcbiAgICBkaWZmTGluZXMoY2hhbmdlcywgY29uZmlnLCBmYWxzZSkubWFwKChsaW5lKSA9PiBgJHtsaW5lLmtpbmR9ICR7bGluZS5uYW1lfWApLFxuICAgIFtcbiAgICAgICdzZWNyZXQgcGFzc3dvcmQnLFxuICAgICAgJ3NhbWUgdHJhbnNmb3JtcycsXG4gICAgICAncmVtb3ZlZCB0cmFuc2Zvcm1zLmEuc3BlYycsXG4gICAgICAnYWRkZWQgdHJhbnNmb3Jtcy5hLnNwZWMnLFxuICAgICAgJ3NhbWUgdHJhbnNmb3Jtcy5hLnR5cGUnLFxuICAgIF0sXG4gICk7XG4gIGFzc2VydC5lcXVhbChkaWZmTGluZXMoY2hhbmdlcywgY29uZmlnLCB0cnVlKS5sZW5ndGgsIDYpO1xufSk7XG4iLCAiLy8gQ29tcGFyZXMgY29uZmlndXJhdGlvbnMuXG5cbmltcG9ydCB0eXBlIHsgQ29uZmlnLCBTZXR0aW5nQ2hhbmdlIH0gZnJvbSAnLi4vYXBpL3R5cGVzJztcblxuZXhwb3J0IGludGVyZmFjZSBEaWZmTGluZSB7XG4gIC8qKiBgc2VjcmV0YCBpcyBhIGhpZGRlbiB2YWx1ZSB0aGF0IGhhcyBjaGFuZ2VkLiAqL1xuICBraW5kOiAnc2FtZScgfCAncmVtb3ZlZCcgfCAnYWRkZWQnIHwgJ3NlY3JldCc7XG4gIG5hbWU6IHN0cmluZztcbiAgLyoqIFRoZSB2YWx1ZSwgc3BsaXQgaW50byB0aGUgcGFydHMgYmVmb3JlLCBpbiBhbmQgYWZ0ZXIgdGhlIGNoYW5nZS4gKi9cbiAgcGFydHM6IFtzdHJpbmcsIHN0cmluZywgc3RyaW5nXTtcbn1cblxuY29uc3QgYnlOYW1lID0gKGE6IHsgbmFtZTogc3RyaW5nIH0sIGI6IHsgbmFtZTogc3RyaW5nIH0pID0+IChhLm5hbWUgPCBiLm5hbWUgPyAtMSA6IE51bWJlcihhLm5hbWUgPiBiLm5hbWUpKTtcblxuLyoqIFJldHVybnMgdGhlIHNldHRpbmdzIHRoYXQgZGlmZmVyLCBvcmRlcmVkIGJ5IG5hbWUuICovXG5leHBvcnQgZnVuY3Rpb24gZGlmZkNvbmZpZ3MoYmVmb3JlOiBDb25maWcsIGFmdGVyOiBDb25maWcpOiBTZXR0aW5nQ2hhbmdlW10ge1xuICBjb25zdCBbb2xkLCBjdXJyZW50XSA9IFtuZXcgTWFwKE9iamVjdC5lbnRyaWVzKGJlZm9yZSkpLCBuZXcgTWFwKE9iamVjdC5lbnRyaWVzKGFmdGVyKSldO1xuICByZXR1cm4gWy4uLm5ldyBTZXQoWy4uLm9sZC5rZXlzKCksIC4uLmN1cnJlbnQua2V5cygpXSldXG4gICAgLm1hcCgobmFtZSkgPT4gKHsgbmFtZSwgYmVmb3JlOiBvbGQuZ2V0KG5hbWUpID8/IG51bGwsIGFmdGVyOiBjdXJyZW50LmdldChuYW1lKSA/PyBudWxsIH0pKVxuICAgIC5maWx0ZXIoKGNoYW5nZSkgPT4gY2hhbmdlLmJlZm9yZSAhPT0gY2hhbmdlLmFmdGVyKVxuICAgIC5zb3J0KGJ5TmFtZSk7XG59XG5cbi8qKiBTcGxpdHMgYHZhbHVlYCBhcm91bmQgdGhlIHdvcmRzIGluIHdoaWNoIGl0IGRpZmZlcnMgZnJvbSBgb3RoZXJgLiAqL1xuZXhwb3J0IGZ1bmN0aW9uIHNwbGl0QXRDaGFuZ2UodmFsdWU6IHN0cmluZywgb3RoZXI6IHN0cmluZyk6IERpZmZMaW5lWydwYXJ0cyddIHtcbiAgY29uc3Qgd29yZHNPZiA9ICh0ZXh0OiBzdHJpbmcpOiBzdHJpbmdbXSA9PiB0ZXh0Lm1hdGNoKC9bXFxwe0x9XFxwe059XSt8Li9nc3UpID8/IFtdO1xuICBjb25zdCBbd29yZHMsIG90aGVyc10gPSBbd29yZHNPZih2YWx1ZSksIHdvcmRzT2Yob3RoZXIpXTtcbiAgY29uc3Qgc2hhcmVkID0gTWF0aC5taW4od29yZHMubGVuZ3RoLCBvdGhlcnMubGVuZ3RoKTtcbiAgbGV0IFtoZWFkLCB0YWlsXSA9IFswLCAwXTtcbiAgd2hpbGUgKGhlYWQgPCBzaGFyZWQgJiYgd29yZHNbaGVhZF0gPT09IG90aGVyc1toZWFkXSkgaGVhZCsrO1xuICB3aGlsZSAoaGVhZCArIHRhaWwgPCBzaGFyZWQgJiYgd29yZHMuYXQoLTEgLSB0YWlsKSA9PT0gb3RoZXJzLmF0KC0xIC0gdGFpbCkpIHRhaWwrKztcbiAgY29uc3QgZW5kID0gd29yZHMubGVuZ3RoIC0gdGFpbDtcbiAgcmV0dXJuIFt3b3Jkcy5zbGljZSgwLCBoZWFkKS5qb2luKCcnKSwgd29yZHMuc2xpY2UoaGVhZCwgZW5kKS5qb2luKCcnKSwgd29yZHMuc2xpY2UoZW5kKS5qb2luKCcnKV07XG59XG5cbmZ1bmN0aW9uIGxpbmVzT2YoeyBuYW1lLCBiZWZvcmUsIGFmdGVyIH06IFNldHRpbmdDaGFuZ2UpOiBEaWZmTGluZVtdIHtcbiAgaWYgKGJlZm9yZSA9PT0gYWZ0ZXIpIHJldHVybiBbeyBraW5kOiAnc2VjcmV0JywgbmFtZSwgcGFydHM6IFthZnRlciA/PyAnJywgJycsICcnXSB9XTtcbiAgY29uc3QgbGluZSA9IChraW5kOiBEaWZmTGluZVsna2luZCddLCB2YWx1ZTogc3RyaW5nIHwgbnVsbCwgb3RoZXI6IHN0cmluZyB8IG51bGwpOiBEaWZmTGluZVtdID0+XG4gICAgdmFsdWUgPT09IG51bGwgPyBbXSA6IFt7IGtpbmQsIG5hbWUsIHBhcnRzOiBvdGhlciA9PT0gbnVsbCA/IFt2YWx1ZSwgJycsICcnXSA6IHNwbGl0QXRDaGFuZ2UodmFsdWUsIG90aGVyKSB9XTtcbiAgcmV0dXJuIFsuLi5saW5lKCdyZW1vdmVkJywgYmVmb3JlLCBhZnRlciksIC4uLmxpbmUoJ2FkZGVkJywgYWZ0ZXIsIGJlZm9yZSldO1xufVxuXG4vKiogVGhlIHNldHRpbmdzIHRoYXQgZXhwbGFpbiBhIGNoYW5nZSB0byBhIHRyYW5zZm9ybWF0aW9uIG9yIHByZWRpY2F0ZTogdGhlIGxpc3Qgb2YgYWxpYXNlcywgYW5kIHRoZSBjbGFzcy4gKi9cbmZ1bmN0aW9uIGNvbnRleHRPZihuYW1lOiBzdHJpbmcpOiBzdHJpbmdbXSB7XG4gIGNvbnN0IFtwcmVmaXgsIGxpc3RdID0gbmFtZS5tYXRjaCgvXih0cmFuc2Zvcm1zfHByZWRpY2F0ZXMpXFwuW14uXStcXC4vKSA/PyBbXTtcbiAgcmV0dXJuIGxpc3QgPyBbbGlzdCwgYCR7cHJlZml4fXR5cGVgXSA6IFtdO1xufVxuXG4vKiogUmV0dXJucyB0aGUgY2hhbmdlcyB0b2dldGhlciB3aXRoIGFsbCBvdGhlciBzZXR0aW5ncyBvZiBgY29uZmlnYCwgb3Igb25seSB3aXRoIHRob3NlIHRoYXQgZXhwbGFpbiB0aGVtLiAqL1xuZXhwb3J0IGZ1bmN0aW9uIGRpZmZMaW5lcyhjaGFuZ2VzOiBTZXR0aW5nQ2hhbmdlW10sIGNvbmZpZzogQ29uZmlnLCBzaG93c0FsbDogYm9vbGVhbik6IERpZmZMaW5lW10ge1xuICBjb25zdCBjaGFuZ2VkID0gbmV3IFNldChjaGFuZ2VzLm1hcCgoY2hhbmdlKSA9PiBjaGFuZ2UubmFtZSkpO1xuICBjb25zdCBjb250ZXh0ID0gbmV3IFNldChjaGFuZ2VzLmZsYXRNYXAoKGNoYW5nZSkgPT4gY29udGV4dE9mKGNoYW5nZS5uYW1lKSkpO1xuICBjb25zdCB1bmNoYW5nZWQgPSBPYmplY3QuZW50cmllcyhjb25maWcpXG4gICAgLmZpbHRlcigoW25hbWVdKSA9PiAhY2hhbmdlZC5oYXMobmFtZSkgJiYgKHNob3dzQWxsIHx8IGNvbnRleHQuaGFzKG5hbWUpKSlcbiAgICAubWFwKChbbmFtZSwgdmFsdWVdKTogRGlmZkxpbmUgPT4gKHsga2luZDogJ3NhbWUnLCBuYW1lLCBwYXJ0czogW3ZhbHVlLCAnJywgJyddIH0pKTtcbiAgcmV0dXJuIFsuLi5jaGFuZ2VzLmZsYXRNYXAobGluZXNPZiksIC4uLnVuY2hhbmdlZF0uc29ydChieU5hbWUpO1xufVxuIl0sCiAgIm1hcHBpbmdzIjogIjtBQUFBLE9BQU8sWUFBWTtBQUNuQixTQUFTLFlBQVk7OztBQ1dyQixJQUFNLFNBQVMsQ0FBQyxHQUFxQixNQUF5QixFQUFFLE9BQU8sRUFBRSxPQUFPLEtBQUssT0FBTyxFQUFFLE9BQU8sRUFBRSxJQUFJO0FBR3BHLFNBQVMsWUFBWSxRQUFnQixPQUFnQztBQUMxRSxRQUFNLENBQUMsS0FBSyxPQUFPLElBQUksQ0FBQyxJQUFJLElBQUksT0FBTyxRQUFRLE1BQU0sQ0FBQyxHQUFHLElBQUksSUFBSSxPQUFPLFFBQVEsS0FBSyxDQUFDLENBQUM7QUFDdkYsU0FBTyxDQUFDLEdBQUcsb0JBQUksSUFBSSxDQUFDLEdBQUcsSUFBSSxLQUFLLEdBQUcsR0FBRyxRQUFRLEtBQUssQ0FBQyxDQUFDLENBQUMsRUFDbkQsSUFBSSxDQUFDLFVBQVUsRUFBRSxNQUFNLFFBQVEsSUFBSSxJQUFJLElBQUksS0FBSyxNQUFNLE9BQU8sUUFBUSxJQUFJLElBQUksS0FBSyxLQUFLLEVBQUUsRUFDekYsT0FBTyxDQUFDLFdBQVcsT0FBTyxXQUFXLE9BQU8sS0FBSyxFQUNqRCxLQUFLLE1BQU07QUFDaEI7QUFHTyxTQUFTLGNBQWMsT0FBZSxPQUFrQztBQUM3RSxRQUFNLFVBQVUsQ0FBQyxTQUEyQixLQUFLLE1BQU0sb0JBQW9CLEtBQUssQ0FBQztBQUNqRixRQUFNLENBQUMsT0FBTyxNQUFNLElBQUksQ0FBQyxRQUFRLEtBQUssR0FBRyxRQUFRLEtBQUssQ0FBQztBQUN2RCxRQUFNLFNBQVMsS0FBSyxJQUFJLE1BQU0sUUFBUSxPQUFPLE1BQU07QUFDbkQsTUFBSSxDQUFDLE1BQU0sSUFBSSxJQUFJLENBQUMsR0FBRyxDQUFDO0FBQ3hCLFNBQU8sT0FBTyxVQUFVLE1BQU0sSUFBSSxNQUFNLE9BQU8sSUFBSSxFQUFHO0FBQ3RELFNBQU8sT0FBTyxPQUFPLFVBQVUsTUFBTSxHQUFHLEtBQUssSUFBSSxNQUFNLE9BQU8sR0FBRyxLQUFLLElBQUksRUFBRztBQUM3RSxRQUFNLE1BQU0sTUFBTSxTQUFTO0FBQzNCLFNBQU8sQ0FBQyxNQUFNLE1BQU0sR0FBRyxJQUFJLEVBQUUsS0FBSyxFQUFFLEdBQUcsTUFBTSxNQUFNLE1BQU0sR0FBRyxFQUFFLEtBQUssRUFBRSxHQUFHLE1BQU0sTUFBTSxHQUFHLEVBQUUsS0FBSyxFQUFFLENBQUM7QUFDbkc7QUFFQSxTQUFTLFFBQVEsRUFBRSxNQUFNLFFBQVEsTUFBTSxHQUE4QjtBQUNuRSxNQUFJLFdBQVcsTUFBTyxRQUFPLENBQUMsRUFBRSxNQUFNLFVBQVUsTUFBTSxPQUFPLENBQUMsU0FBUyxJQUFJLElBQUksRUFBRSxFQUFFLENBQUM7QUFDcEYsUUFBTSxPQUFPLENBQUMsTUFBd0IsT0FBc0IsVUFDMUQsVUFBVSxPQUFPLENBQUMsSUFBSSxDQUFDLEVBQUUsTUFBTSxNQUFNLE9BQU8sVUFBVSxPQUFPLENBQUMsT0FBTyxJQUFJLEVBQUUsSUFBSSxjQUFjLE9BQU8sS0FBSyxFQUFFLENBQUM7QUFDOUcsU0FBTyxDQUFDLEdBQUcsS0FBSyxXQUFXLFFBQVEsS0FBSyxHQUFHLEdBQUcsS0FBSyxTQUFTLE9BQU8sTUFBTSxDQUFDO0FBQzVFO0FBR0EsU0FBUyxVQUFVLE1BQXdCO0FBQ3pDLFFBQU0sQ0FBQyxRQUFRLElBQUksSUFBSSxLQUFLLE1BQU0sbUNBQW1DLEtBQUssQ0FBQztBQUMzRSxTQUFPLE9BQU8sQ0FBQyxNQUFNLEdBQUcsTUFBTSxNQUFNLElBQUksQ0FBQztBQUMzQztBQUdPLFNBQVMsVUFBVSxTQUEwQixRQUFnQixVQUErQjtBQUNqRyxRQUFNLFVBQVUsSUFBSSxJQUFJLFFBQVEsSUFBSSxDQUFDLFdBQVcsT0FBTyxJQUFJLENBQUM7QUFDNUQsUUFBTSxVQUFVLElBQUksSUFBSSxRQUFRLFFBQVEsQ0FBQyxXQUFXLFVBQVUsT0FBTyxJQUFJLENBQUMsQ0FBQztBQUMzRSxRQUFNLFlBQVksT0FBTyxRQUFRLE1BQU0sRUFDcEMsT0FBTyxDQUFDLENBQUMsSUFBSSxNQUFNLENBQUMsUUFBUSxJQUFJLElBQUksTUFBTSxZQUFZLFFBQVEsSUFBSSxJQUFJLEVBQUUsRUFDeEUsSUFBSSxDQUFDLENBQUMsTUFBTSxLQUFLLE9BQWlCLEVBQUUsTUFBTSxRQUFRLE1BQU0sT0FBTyxDQUFDLE9BQU8sSUFBSSxFQUFFLEVBQUUsRUFBRTtBQUNwRixTQUFPLENBQUMsR0FBRyxRQUFRLFFBQVEsT0FBTyxHQUFHLEdBQUcsU0FBUyxFQUFFLEtBQUssTUFBTTtBQUNoRTs7O0FEcERBLEtBQUssMERBQTBELE1BQU07QUFDbkUsU0FBTyxVQUFVLFlBQVksRUFBRSxHQUFHLEtBQUssR0FBRyxJQUFJLE1BQU0sSUFBSSxHQUFHLEVBQUUsYUFBYSxJQUFJLEdBQUcsS0FBSyxNQUFNLElBQUksQ0FBQyxHQUFHO0FBQUEsSUFDbEcsRUFBRSxNQUFNLEtBQUssUUFBUSxJQUFJLE9BQU8sS0FBSztBQUFBLElBQ3JDLEVBQUUsTUFBTSxLQUFLLFFBQVEsS0FBSyxPQUFPLElBQUk7QUFBQSxJQUNyQyxFQUFFLE1BQU0sZUFBZSxRQUFRLE1BQU0sT0FBTyxHQUFHO0FBQUEsRUFDakQsQ0FBQztBQUNILENBQUM7QUFFRCxLQUFLLCtCQUErQixNQUFNO0FBQ3hDLFNBQU8sVUFBVSxjQUFjLFFBQVEsS0FBSyxHQUFHLENBQUMsSUFBSSxRQUFRLEVBQUUsQ0FBQztBQUMvRCxTQUFPLFVBQVUsY0FBYyxxQkFBcUIsa0JBQWtCLEdBQUcsQ0FBQyxjQUFjLFNBQVMsSUFBSSxDQUFDO0FBQ3RHLFNBQU8sVUFBVSxjQUFjLE9BQU8sR0FBRyxHQUFHLENBQUMsS0FBSyxNQUFNLEVBQUUsQ0FBQztBQUM3RCxDQUFDO0FBRUQsS0FBSyx5RkFBeUYsTUFBTTtBQUNsRyxRQUFNLFNBQVM7QUFBQSxJQUNiLFVBQVU7QUFBQSxJQUNWLFFBQVE7QUFBQSxJQUNSLFlBQVk7QUFBQSxJQUNaLHFCQUFxQjtBQUFBLElBQ3JCLHFCQUFxQjtBQUFBLEVBQ3ZCO0FBQ0EsUUFBTSxVQUFVO0FBQUEsSUFDZCxFQUFFLE1BQU0sWUFBWSxRQUFRLFlBQVksT0FBTyxXQUFXO0FBQUEsSUFDMUQsRUFBRSxNQUFNLHFCQUFxQixRQUFRLEtBQUssT0FBTyxJQUFJO0FBQUEsRUFDdkQ7QUFDQSxTQUFPO0FBQUEsSUFDTCxVQUFVLFNBQVMsUUFBUSxLQUFLLEVBQUUsSUFBSSxDQUFDLFNBQVMsR0FBRyxLQUFLLElBQUksSUFBSSxLQUFLLElBQUksRUFBRTtBQUFBLElBQzNFO0FBQUEsTUFDRTtBQUFBLE1BQ0E7QUFBQSxNQUNBO0FBQUEsTUFDQTtBQUFBLE1BQ0E7QUFBQSxJQUNGO0FBQUEsRUFDRjtBQUNBLFNBQU8sTUFBTSxVQUFVLFNBQVMsUUFBUSxJQUFJLEVBQUUsUUFBUSxDQUFDO0FBQ3pELENBQUM7IiwKICAibmFtZXMiOiBbXQp9Cg==
