// Jumps to a time or an event. The URL of a list then has the parameter at, the parameter time, or both.
import {get} from './api.js';
import {fill, h, number, textbox, url} from './dom.js';
import {parseTime, time, zone} from './time.js';

// parse returns the parameters for what the user has typed, or undefined.
function parse(text, hasPositions) {
  if (hasPositions ? /^(C:\d+\/P:\d+|\d+@.+)$/s.test(text) : /^#?\d+$/.test(text)) return {at: text.replace(/^#/, '')};
  const time = parseTime(text);
  return time && {time};
}

// jumpForm returns the form of a list. view and own make its URL.
export function jumpForm(view, own, hasPositions) {
  const label = hasPositions ? 'Time, position or 7@stream' : 'Time or event number';
  const input = textbox({name: 'jump', required: true, placeholder: label, 'aria-label': label});
  const status = h('p.error', {role: 'alert'});
  const submit = event => {
    event.preventDefault();
    const to = parse(input.value.trim(), hasPositions);
    if (to) location.hash = url(view, {...own, ...to});
    fill(status, !to && [
      `Enter a time in ${zone()} such as 14:30 or 2026-01-31 14:30, an age such as 15m, `,
      hasPositions ? 'a position such as C:512/P:512, or an event such as 7@order-1.' : 'or an event number.',
    ]);
  };
  return h('form.filters.jump', {submit}, input, h('button', null, 'Jump'), status);
}

// findPosition returns the position of an event in $all.
export async function findPosition(stream, at, signal, progress) {
  await get('event', {stream, at}, signal); // a wrong name would search the whole log
  for (let from, searched = 0; ;) {
    const found = await get('position', {stream, at, from}, signal);
    if (found.position) return found.position;
    from = found.next;
    progress(`Looking for the event in $all: ${number(searched += found.searched)} events so far.`);
  }
}

// findPlace returns the number or position that the parameters name. For a time, it is that of the last event before it,
// or '' if there is none.
export async function findPlace(stream, params, signal, progress) {
  const [, eventNumber, eventStream] = params.at?.match(/^(\d+)@(.+)$/s) ?? [];
  if (eventStream) return findPosition(eventStream, eventNumber, signal, progress);
  if (params.at) return params.at;
  for (let from; ;) {
    const found = await get('time', {stream, time: params.time, from}, signal);
    if (!found.next) return found.at;
    from = found.next;
    progress(['Searching $all backward for ', time(params.time), ', now at ', time(found.reached), '.']);
  }
}
