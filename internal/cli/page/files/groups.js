// The views of groups.
import {get, repeat} from './api.js';
import {count, h, heading, lag, link, note, number, parkedCount, refill, streamLink, table} from './dom.js';
import {parkedPart} from './parked.js';
import {verdict} from './status.js';
import {age} from './time.js';

const chartTime = 5 * 60_000;
const maxGroups = 500; // rows of the list

// The lag and the rate of each group, from the times when a view of groups was open. Servers keep no history.
const samples = new Map();

// record adds the present state of a group to its samples, and returns them.
function record(g) {
  const now = Date.now();
  const kept = (samples.get(g.parkedStream) ?? []).filter(s => s.time > now - chartTime);
  const last = kept.at(-1);
  if (!last || now - last.time >= 1000) {
    const rate = last && Math.max(0, (g.processed - last.processed) * 1000 / (now - last.time));
    kept.push({time: now, lag: Number(g.lag), processed: g.processed, rate});
  }
  samples.set(g.parkedStream, kept);
  return kept;
}

const rateText = rate => rate === undefined ? '–' : rate.toLocaleString('en', {maximumFractionDigits: rate < 10 ? 1 : 0});

// chart draws one value of the samples. The newest is at the right edge.
function chart(all, key) {
  const known = all.filter(s => s[key] !== undefined);
  const end = all.at(-1).time;
  const span = Math.max(end - all[0].time, 30_000);
  const top = Math.max(0, ...known.map(s => s[key]));
  const points = known.map(s => [100 - (end - s.time) * 100 / span, 39 - s[key] * 37 / (top || 1)]);
  const period = span < 90_000 ? `${Math.round(span / 1000)} s` : `${Math.round(span / 60_000)} min`;
  return [
    h('svg', {viewBox: '0 0 100 40', preserveAspectRatio: 'none', role: 'img', 'aria-label': `Chart of the ${key}`},
      points.length > 0 && [
        h('polygon', {points: [[points[0][0], 40], ...points, [100, 40]].join(' ')}),
        h('polyline', {points: [points[0], ...points].join(' ')}),
      ]),
    h('p.axis', null, h('span', null, `last ${period}`), h('span', null, `peak ${rateText(top)}`)),
  ];
}

export async function groups(_, signal) {
  const list = h('div.groups');
  const status = h('p.error', {role: 'alert'});
  const update = async () => {
    const {groups} = await get('groups', {}, signal);
    refill(list,
      groups.length === 0 ? note('The server has no groups.') : table(['Group', 'Stream', ' Lag', ' Oldest waiting', ' Deliveries/s', ' Consumers', ' Parked'],
        groups.slice(0, maxGroups).map(g => [
          link(g.name, 'group', {stream: g.stream, name: g.name}), g.stream,
          lag(g), age(g.oldestWaiting, Date.now()), rateText(record(g).at(-1).rate), g.consumers, parkedCount(g.parked),
        ])),
      groups.length > maxGroups && h('p.foot', null, `Showing the first ${maxGroups} of ${count(groups.length, 'group')}.`));
  };
  await update();
  repeat(5000, signal, status, update);
  return [heading('', 'Groups'), status, list];
}

const filterWarning = g => h('p.warning', null, h('strong', null, 'This group can lose events. '),
  'It has the server-side filter ', h('code', null, g.filter), `: ${g.filterRisk}.`);

function facts(g) {
  const fact = (title, ...value) => h('div', null, h('dt', null, title), h('dd', null, value));
  return h('dl.card.facts', null,
    fact('Stream', streamLink(g.stream)),
    fact('State', g.status),
    fact('Checkpoint', g.checkpoint ? link(g.checkpoint, 'stream', {name: g.stream, at: g.checkpoint, system: g.stream === '$all' && 1}) : 'none'),
    fact('Oldest waiting', g.oldestWaiting ? age(g.oldestWaiting, Date.now()) : '–'));
}

function consumers({consumers, connections = []}) {
  return [
    h('h2.part', null, 'Consumers'),
    consumers === 0 ? note('No consumer is connected.') : table(['Name', 'Address', 'User', ' In flight', ' Free slots', ' Deliveries'],
      connections.map(c => [c.name || '–', c.from, c.user, number(c.inFlight), number(c.slots), number(c.processed)])),
    connections.length < consumers && h('p.foot', null, `Showing ${number(connections.length)} of ${count(consumers, 'consumer')}.`),
  ];
}

// verdictLine shows what the status view says about a group. The check can take seconds, so the view does not wait for it.
function verdictLine({stream, name}, signal) {
  const line = h('p.note.judged', null, 'Checking the group…');
  const update = async () => {
    const report = await get('status', {}, signal).catch(() => ({items: []})); // the view itself reports failures
    const item = report.items.find(item => item.kind === 'group' && item.stream === stream && item.name === name);
    refill(line, item ? [verdict(item), ' ', item.detail] : 'The status view has no verdict for this group.');
  };
  update().then(() => repeat(10_000, signal, h('p'), update));
  return {line, update};
}

export async function group(params, signal) {
  const {stream, name} = params;
  const [warning, state] = [h('div'), h('div')];
  const status = h('p.error', {role: 'alert'});
  const judged = verdictLine(params, signal);
  const parked = parkedPart(params, signal, () => {
    judged.update();
    return update();
  });

  async function update() {
    const g = await get('group', {stream, name}, signal);
    const all = record(g);
    const tile = (title, value, key) => h('div.card', null, h('p.kind', null, title), h('p.value', null, value), chart(all, key));
    refill(warning, g.filter && filterWarning(g));
    refill(state, h('h2.part', null, 'Progress'), facts(g),
      h('div.tiles', null, tile('Lag', lag(g), 'lag'), tile('Deliveries per second', rateText(all.at(-1).rate), 'rate')), consumers(g));
    await parked.update(g);
  }

  await update();
  repeat(2000, signal, status, update);
  return [heading('Group', name), status, judged.line, warning, parked.elements, state];
}
