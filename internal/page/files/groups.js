// The views of groups.
import {get, post, repeat} from './api.js';
import {count, fill, h, heading, link, note, number, streamLink, table, url} from './dom.js';
import {rows} from './event.js';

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
const parkedText = g => g.parked ? h(g.parked === '0' ? 'span' : 'span.warn', null, number(g.parked)) : '–';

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
    const focused = list.contains(document.activeElement) && document.activeElement.href;
    fill(list,
      groups.length === 0 ? note('The server has no groups.') : table(['Group', 'Stream', ' Lag', ' Per second', ' Consumers', ' Parked'],
        groups.slice(0, maxGroups).map(g => [
          link(g.name, 'group', {stream: g.stream, name: g.name}), g.stream,
          number(g.lag), rateText(record(g).at(-1).rate), g.consumers, parkedText(g),
        ])),
      groups.length > maxGroups && h('p.foot', null, `The first ${maxGroups} of ${count(groups.length, 'group')} are shown.`));
    [...list.querySelectorAll('a')].find(a => a.href === focused)?.focus({preventScroll: true});
  };
  await update();
  repeat(5000, signal, status, update);
  return [heading('', 'Groups'), status, list];
}

// ask shows a question, and resolves to whether the user agrees.
function ask(title, text, yes) {
  const answer = value => ({click: () => dialog.close(value)});
  const dialog = h('dialog.card', {'aria-labelledby': 'question'}, h('h2', {id: 'question'}, title), h('p', null, text),
    h('div.tools', null, h('button', answer(''), 'Cancel'), h('button.primary', answer('yes'), yes)));
  document.querySelector('main').append(dialog);
  dialog.showModal();
  return new Promise(resolve => dialog.addEventListener('close', () => {
    dialog.remove();
    resolve(dialog.returnValue === 'yes');
  }));
}

export async function group({stream, name}, signal) {
  const facts = h('span');
  const tiles = h('div.tiles');
  const parked = h('div');
  const status = h('p.error', {role: 'alert'});
  const outcome = h('p.note', {role: 'status'});
  const button = h('button.primary', {click: replay}, 'Replay…');
  let shown; // the group whose parked messages are in the list

  async function update() {
    const g = await get('group', {stream, name}, signal);
    const all = record(g);
    const tile = (title, value, key) => h('div.card', null, h('p.kind', null, title), h('p.value', null, value), chart(all, key));
    fill(facts, ` · ${g.status} · ${count(g.consumers, 'consumer')}`);
    fill(tiles, tile('Lag', number(g.lag), 'lag'), tile('Rate per second', rateText(all.at(-1).rate), 'rate'));
    button.hidden = !Number(g.parked);
    if (g.parked !== shown?.parked || g.processed !== shown.processed && !parked.querySelector('[open], :focus')) {
      fill(parked, await parkedList(g, signal));
      shown = g;
    }
  }

  async function replay() {
    try {
      const g = await get('group', {stream, name}, signal);
      const messages = count(g.parked, 'message');
      if (!await ask(`Replay ${messages}?`, `The server sends them to the consumers of ${name} again. You cannot undo this.`, `Replay ${messages}`)) return;
      await post('replay', {stream, name, count: g.parked});
      fill(outcome, `The server replays ${messages}.`);
      await update();
    } catch (error) {
      fill(outcome, error.message);
    }
  }

  await update();
  repeat(2000, signal, status, update);
  return [
    heading('Group', name), h('p.facts', null, streamLink(stream), facts), status, tiles,
    h('div.heading', null, h('h2', null, 'Parked messages'), button), outcome, parked,
  ];
}

async function parkedList(g, signal) {
  if (!g.parked) return note('You may not read the parked messages.');
  if (g.parked === '0') return note('No message is parked.');
  const {events} = await get('events', {stream: g.parkedStream}, signal);
  return [
    rows(g.parkedStream, events),
    h('p.foot', null, `${count(g.parked, 'message')}, the newest first. `,
      events.length < g.parked && h('a', {href: url('stream', {name: g.parkedStream})}, 'Show all')),
  ];
}
